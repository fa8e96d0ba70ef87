package blob

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"time"
)

// maxCalls limits the goroutines that wait for a store. Otherwise, they would pile up while a store hangs.
const maxCalls = 256

// Client is a Store with a size limit and timeouts.
type Client struct {
	Store
	MaxSize int64         // of a blob, in bytes
	Timeout time.Duration // how long a caller waits for the store

	calls chan struct{} // one element for each goroutine that waits for the store
}

// NewClient returns a Client for a store.
func NewClient(s Store, maxSize int64, timeout time.Duration) *Client {
	return &Client{Store: s, MaxSize: maxSize, Timeout: timeout, calls: make(chan struct{}, maxCalls)}
}

// Errors of Upload.Commit, besides those of the store.
var (
	errTooLarge = errors.New("the response is larger than max_blob")
	errBusy     = errors.New("too many calls are waiting for the store")
	errTimeout  = errors.New("the store did not accept the response in time")
)

// begin starts call in a goroutine. It returns errBusy if too many calls are waiting for the store.
func (c *Client) begin(call func()) error {
	select {
	case c.calls <- struct{}{}:
	default:
		return errBusy
	}
	go func() {
		defer func() { <-c.calls }()
		call()
	}()
	return nil
}

// ReadTimeout returns the time limit for reading a blob.
func (c *Client) ReadTimeout(r Reference) time.Duration {
	return c.Timeout + time.Duration(r.Length>>20)*time.Second
}

// OpenVerified verifies that a blob matches its reference, and opens its body. The error can be ErrNotFound or
// ErrDamaged. OpenVerified returns when ctx ends, even if the store hangs.
func (c *Client) OpenVerified(ctx context.Context, r Reference) (io.ReadCloser, error) {
	type result struct {
		body io.ReadCloser
		err  error
	}
	opened := make(chan result, 1)
	if err := c.begin(func() {
		body, err := c.openVerified(ctx, r)
		opened <- result{body, err}
	}); err != nil {
		return nil, err
	}
	select {
	case o := <-opened:
		return o.body, o.err
	case <-ctx.Done():
		go func() {
			if o := <-opened; o.err == nil {
				o.body.Close()
			}
		}()
		return nil, fmt.Errorf("reading a blob: %w", context.Cause(ctx))
	}
}

func (c *Client) openVerified(ctx context.Context, r Reference) (io.ReadCloser, error) {
	content, err := c.Open(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	body, err := r.decrypt(content)
	if err == nil {
		err = r.Copy(body, func([]byte) error { return nil })
	}
	if err == nil {
		_, err = content.Seek(0, io.SeekStart)
	}
	if err == nil {
		body, err = r.decrypt(content)
	}
	if err != nil {
		content.Close()
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{body, content}, nil
}

// Upload writes a blob while its body is sent to a client. A separate goroutine calls the store. If the
// store fails or does not accept data within the timeout, the upload fails, but its caller can continue. A
// nil Upload ignores all calls. An Upload is not safe for concurrent use.
type Upload struct {
	client *Client
	ctx    context.Context // ends if the upload is canceled
	cancel context.CancelFunc
	body   *io.PipeWriter
	done   chan struct{} // closed when the store is no longer used
	ref    Reference     // valid after done
	err    error         // valid after done
}

// UploadEncrypted starts a blob that can be deleted after due. length is the length of the body, or -1 if it is not
// known.
func (c *Client) UploadEncrypted(ctx context.Context, due time.Time, length int64) *Upload {
	ref := Reference{Name: NewName(due), key: newKey()}
	in, out := io.Pipe()
	u := &Upload{client: c, body: out, done: make(chan struct{}), ref: ref}
	u.ctx, u.cancel = context.WithCancel(ctx)
	err := errTooLarge
	if length <= c.MaxSize {
		err = c.begin(func() {
			defer close(u.done)
			u.err = u.store(in)
			in.Close() // further writes fail
		})
	}
	if err != nil {
		u.err = err
		in.Close()
		close(u.done)
	}
	return u
}

// store writes the body to the store and commits the blob.
func (u *Upload) store(body io.Reader) error {
	w, err := u.client.Create(u.ctx, u.ref.Name)
	if err != nil {
		return err
	}
	defer w.Abort()
	sum, limited := sha256.New(), &io.LimitedReader{R: body, N: u.client.MaxSize + 1}
	content, err := u.ref.encrypt(io.TeeReader(limited, sum))
	if err == nil {
		_, err = io.Copy(w, content)
	}
	if err != nil {
		return err
	}
	if u.ref.Length = u.client.MaxSize + 1 - limited.N; u.ref.Length > u.client.MaxSize {
		return errTooLarge
	}
	u.ref.Sum = [sha256.Size]byte(sum.Sum(nil))
	return w.Commit(u.ctx)
}

// Write adds a piece to the blob. If it fails, Commit returns the error.
func (u *Upload) Write(piece []byte) {
	if u != nil {
		timer := time.AfterFunc(u.client.Timeout, u.Cancel)
		defer timer.Stop()
		u.body.Write(piece)
	}
}

// Cancel discards the blob unless it is committed.
func (u *Upload) Cancel() {
	if u != nil {
		u.cancel()
		u.body.CloseWithError(errTimeout)
	}
}

// Commit completes the blob and returns its reference. After an error, the blob does not exist.
func (u *Upload) Commit() (Reference, error) {
	u.body.Close()
	timer := time.AfterFunc(u.client.Timeout, u.Cancel)
	defer timer.Stop()
	select {
	case <-u.done:
		return u.ref, u.err
	case <-u.ctx.Done():
		return Reference{}, errTimeout
	}
}
