//go:build e2e && linux

package cluster

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
)

// This file builds and sends the input of TestInputPastLimits.

// oversized is an input that can be endless. It contains its beginning, and then repeats a piece.
type oversized struct{ start, piece string }

// whole returns an input that ends.
func whole(parts ...string) oversized { return oversized{start: strings.Join(parts, "")} }

// unending returns an input that repeats a piece after its start.
func unending(start, piece string) oversized { return oversized{start, filled(piece, 64<<10)} }

// filled repeats a piece until it has about size bytes.
func filled(piece string, size int) string { return strings.Repeat(piece, max(1, size/len(piece))) }

// distinctFields returns about size bytes of JSON fields with different names, each with a comma after it.
func distinctFields(size int) string {
	var b strings.Builder
	for i := 0; b.Len() < size; i++ {
		fmt.Fprintf(&b, `"%x":0,`, i)
	}
	return b.String()
}

func gzipped(text string) string {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	io.WriteString(z, text)
	z.Close()
	return b.String()
}

// writeTo writes the input until it ends or w fails.
func (in oversized) writeTo(w io.Writer) error {
	_, err := io.WriteString(w, in.start)
	for piece := []byte(in.piece); err == nil && len(piece) > 0; {
		_, err = w.Write(piece)
	}
	return err
}

// reader returns the input. Closing it ends an endless one.
func (in oversized) reader() io.ReadCloser {
	r, w := io.Pipe()
	go func() { w.CloseWithError(in.writeTo(w)) }()
	return r
}

// attempt sends an input, and returns the response or the error as text.
type attempt func() string

// overTCP reads a response while it writes, because a server that refuses an input does not wait for its end.
func overTCP(addr string, write func(io.Writer) error, read func(*bufio.Reader) string) attempt {
	return func() string {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			return err.Error()
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(rig.Timeout))
		go write(c)
		return read(bufio.NewReader(c))
	}
}

// overRedis returns the first line of the reply.
func overRedis(addr string, in oversized) attempt {
	return overTCP(addr, in.writeTo, func(r *bufio.Reader) string {
		line, err := r.ReadString('\n')
		return fmt.Sprint(line, err)
	})
}

// redisCommand returns a command in the Redis protocol.
func redisCommand(args ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(args))
	for _, arg := range args {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(arg), arg)
	}
	return b.String()
}

// requestHead returns the start of a request, such as "POST /v1/batch", without the empty line that ends its headers.
func requestHead(request string, headers ...string) string {
	return request + " HTTP/1.1\r\n" + strings.Join(append(headers, "Host: 127.0.0.1"), "\r\n") + "\r\n"
}

// overHTTP sends the input as it is.
func overHTTP(addr string, in oversized) attempt { return overTCP(addr, in.writeTo, readHTTPResponse) }

// chunkedHTTP sends a body without a length.
func chunkedHTTP(addr, head string, body oversized) attempt {
	return overTCP(addr, func(w io.Writer) error {
		io.WriteString(w, head+"Transfer-Encoding: chunked\r\n\r\n")
		if err := body.writeTo(httputil.NewChunkedWriter(w)); err != nil {
			return err
		}
		_, err := io.WriteString(w, "0\r\n\r\n")
		return err
	}, readHTTPResponse)
}

func readHTTPResponse(r *bufio.Reader) string {
	return describeHTTP(http.ReadResponse(r, nil))
}

// describeHTTP returns the status, the start of the body, and its length.
func describeHTTP(response *http.Response, err error) string {
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	start, _ := io.ReadAll(io.LimitReader(response.Body, 1<<10))
	rest, _ := io.Copy(io.Discard, response.Body)
	return fmt.Sprintf("%d %s%s (%d bytes)", response.StatusCode, response.Header.Get("Grpc-Message"), start, int64(len(start))+rest)
}

// overGRPC sends the body of a gRPC call.
func overGRPC(url string, body oversized) attempt {
	return func() string {
		transport := &http.Transport{Protocols: new(http.Protocols)}
		transport.Protocols.SetUnencryptedHTTP2(true)
		defer transport.CloseIdleConnections()
		r, err := http.NewRequest(http.MethodPost, url, body.reader())
		if err != nil {
			return err.Error()
		}
		r.Header = http.Header{"Content-Type": {"application/grpc"}, "Idempotency-Key": {"grpc"}}
		return describeHTTP((&http.Client{Transport: transport, Timeout: rig.Timeout}).Do(r))
	}
}

// overStdin runs a command, and returns its exit code and the start of its output.
func overStdin(program string, in oversized, args ...string) attempt {
	return func() string {
		ctx, cancel := context.WithTimeout(context.Background(), rig.Timeout)
		defer cancel()
		stdin := in.reader()
		defer stdin.Close()
		command := exec.CommandContext(ctx, program, args...)
		command.Stdin, command.Env = stdin, []string{"PATH=" + os.Getenv("PATH")}
		out, _ := command.CombinedOutput()
		return fmt.Sprintf("exit code %d: %.4000s", command.ProcessState.ExitCode(), out)
	}
}
