package importer

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/usertext"
)

// File is the text of a source, from a file or a pipe. A position is the number of a line with the digest of the text up
// to it, so that an import from a pipe can resume too.
type File struct {
	text    *bufio.Reader
	close   func() error
	version string
	done    func() float64

	number int // of the last line that was read
	line   []byte
	digest hash.Hash
}

// ErrOtherInput means that the text before a position has changed.
var ErrOtherInput = errors.New("the input differs from that of the interrupted import")

// OpenFile opens a file. The path - stands for stdin.
func OpenFile(ctx context.Context, path string, stdin io.Reader) (*File, error) {
	if path == "-" {
		return newStream(ctx, io.NopCloser(stdin)), nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() { // Reading reports any error.
		return newStream(ctx, file), nil
	}
	return newFile(file, fmt.Sprintln(path, info.Size(), info.ModTime().UnixNano()), func() float64 {
		offset, _ := file.Seek(0, io.SeekCurrent) // It is only for the progress.
		return float64(offset) / float64(max(info.Size(), offset, 1))
	}), nil
}

// newStream returns a File whose reads end with ctx, even if the source is waiting for input.
func newStream(ctx context.Context, source io.ReadCloser) *File {
	r, w := io.Pipe()
	go func() {
		defer source.Close()
		defer context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })()
		_, err := io.Copy(w, source)
		w.CloseWithError(err)
	}()
	return newFile(r, "a stream", func() float64 { return 0 })
}

func newFile(source io.ReadCloser, version string, done func() float64) *File {
	return &File{text: bufio.NewReaderSize(usertext.NewReader(source), 64<<10), close: source.Close, version: version, done: done, digest: sha256.New()}
}

// Version implements Source.
func (f *File) Version() string { return f.version }

// Close implements Source.
func (f *File) Close() error { return f.close() }

var errTooLong = errors.New("the line is too long")

// readLine returns the next line with its ending, which is \n, \r\n, or \r. The line is valid until the next call. The
// error is io.EOF after the last line, and errTooLong as soon as a line exceeds the limit.
func (f *File) readLine(limit config.Bytes) ([]byte, error) {
	f.line = f.line[:0]
	for {
		_, err := f.text.Peek(1)
		if err == io.EOF && len(f.line) > 0 {
			break
		} else if err != nil {
			return nil, err
		}
		chunk, _ := f.text.Peek(f.text.Buffered())
		if bytes.HasSuffix(f.line, []byte("\r")) && chunk[0] != '\n' {
			break
		}
		if end := bytes.IndexAny(chunk, "\r\n"); end >= 0 {
			chunk = chunk[:end+1]
		}
		if size := len(f.line) + len(chunk); config.Bytes(size) > limit {
			return nil, errTooLong
		} else if size > cap(f.line) { // append would leave four times the line as garbage.
			f.line = append(make([]byte, 0, min(4*size, int(limit))), f.line...)
		}
		f.line = append(f.line, chunk...)
		if _, err := f.text.Discard(len(chunk)); err != nil {
			return nil, err
		}
		if chunk[len(chunk)-1] == '\n' {
			break
		}
	}
	f.number++
	f.digest.Write(f.line)
	return f.line, nil
}

func (f *File) position() string {
	return strconv.Itoa(f.number) + " " + hex.EncodeToString(f.digest.Sum(nil))
}

// readPages implements Source.Read. next reads up to the end of the next entry, and returns a function that converts it.
// Its error is io.EOF at the end.
func (f *File) readPages(position string, handle func(Page) error, next func() (convert func() Entry, err error)) error {
	number, digest, _ := strings.Cut(position, " ") // Earlier releases saved no digest.
	skip, err := strconv.Atoi(cmp.Or(number, "0"))
	if err != nil {
		return fmt.Errorf("invalid position: %w", err)
	}
	for f.number < skip && err == nil {
		_, err = next()
	}
	switch {
	case err != nil && err != io.EOF:
		return err
	case digest != "" && f.position() != position:
		return ErrOtherInput
	}
	for page := (Page{}); ; {
		convert, err := next()
		if err == io.EOF {
			page.Done = 1
			return handle(page)
		} else if err != nil {
			return err
		}
		if page.add(convert()); !page.full() {
			continue
		}
		page.Next, page.Done = f.position(), f.done()
		if err := handle(page); err != nil {
			return err
		}
		page = Page{}
	}
}

func lineName(number int) string { return "line " + strconv.Itoa(number) }

// mark is the byte order mark. Files that were joined have it at the start of later lines.
const mark = usertext.Mark

// content returns a line without a mark and outer spaces. It is empty for a comment.
func content(line []byte) []byte {
	line = bytes.TrimSpace(bytes.TrimPrefix(line, []byte(mark)))
	if bytes.HasPrefix(line, []byte("#")) || bytes.HasPrefix(line, []byte("//")) {
		return nil
	}
	return line
}

// checkPacked returns an error if the first line of a file shows that it is compressed.
func checkPacked(line []byte) error {
	for _, signature := range []string{"\x1f\x8b", "\x28\xb5\x2f\xfd", "PK\x03\x04"} { // gzip, Zstandard, and ZIP
		if bytes.HasPrefix(line, []byte(signature)) {
			return errors.New("the file is compressed, or is a spreadsheet; unpack it, or save it as CSV")
		}
	}
	return nil
}
