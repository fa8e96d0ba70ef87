package verify

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/onced/onced/gateway"
	"github.com/onced/onced/gateway/contract"
)

// maxBody limits the part of a response that is compared, in bytes.
const maxBody = 8 << 20

// reply is the response to an operation.
type reply struct {
	status int
	header http.Header
	body   []byte
	took   time.Duration
	at     time.Time // when it was complete
}

// receive calls send and reads its response.
func receive(send func() (*http.Response, error)) (reply, error) {
	start := time.Now()
	resp, err := send()
	if err != nil {
		return reply{}, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxBody))
	if err == nil {
		_, err = io.Copy(io.Discard, resp.Body)
	}
	return reply{resp.StatusCode, resp.Header, body, time.Since(start), time.Now()}, err
}

// send sends an operation with the given body through the gateway.
func (r *run) send(ctx context.Context, t *gateway.Trial, body []byte) (reply, error) {
	ctx, cancel := context.WithTimeout(ctx, r.policy.Timeout+r.policy.Wait+4*gateway.DefaultRequestTimeout)
	defer cancel()
	out := t.Request.Clone(ctx)
	if len(body) > 0 {
		out.Body, out.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	}
	return receive(func() (*http.Response, error) { return r.client.Send(out, false, nil) })
}

// succeeded reports whether the status means success.
func (y reply) succeeded() bool { return y.status >= 200 && y.status < 400 }

// marked reports whether a gateway has protected the request.
func (y reply) marked(c *contract.Contract) bool {
	return y.header[contract.ExpiresHeader] != nil || y.header[c.ReplayedHeader] != nil
}

func (y reply) replayed(c *contract.Contract) bool { return y.header.Get(c.ReplayedHeader) == "true" }

// problem reports whether the response is a gateway's error whose code starts with code. In all contracts, such an error
// links to its explanation.
func (y reply) problem(code string) bool {
	link := contract.ProblemPath + code
	return y.status >= 400 && (bytes.Contains(y.body, []byte(link)) || strings.Contains(y.header.Get("Link"), link))
}

// String returns the status and the start of the body, or the explanation in it.
func (y reply) String() string {
	var problem struct{ Detail string }
	if json.Unmarshal(y.body, &problem) == nil && problem.Detail != "" {
		return fmt.Sprintf("%d (%.200s)", y.status, problem.Detail)
	}
	if text := strings.Join(strings.Fields(string(y.body[:min(len(y.body), 1000)])), " "); text != "" {
		return fmt.Sprintf("%d (%.120s)", y.status, text)
	}
	return fmt.Sprint(y.status)
}
