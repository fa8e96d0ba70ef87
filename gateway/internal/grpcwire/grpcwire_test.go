package grpcwire

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/http/httpguts"
)

func frame(flag byte, message []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{flag}, uint32(len(message))), message...)
}

func compressed(message []byte) []byte {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	z.Write(message)
	z.Close()
	return frame(1, b.Bytes())
}

func TestIs(t *testing.T) {
	for contentType, want := range map[string]bool{
		"application/grpc": true, "application/grpc+proto": true, "Application/GRPC+json": true, "application/grpc ; a=b": true,
		"application/grpc-web": false, "application/grpc-web+proto": false, "application/grpcx": false, "application/json": false, "": false,
	} {
		if got := Is(http.Header{"Content-Type": {contentType}}); got != want {
			t.Errorf("%q: got %v", contentType, got)
		}
	}
}

func TestParseStatus(t *testing.T) {
	for lines, want := range map[string]struct {
		code Code
		ok   bool
	}{
		"0": {OK, true}, "16": {Unauthenticated, true}, "17": {Unknown, true}, "256": {Unknown, true},
		"": {Unknown, false}, "+0": {Unknown, false}, "OK": {Unknown, false}, "0,0": {Unknown, false}, "4294967296": {Unknown, false},
	} {
		if code, ok := ParseStatus(strings.Split(lines, ",")); code != want.code || ok != want.ok {
			t.Errorf("%q: got %v, %v", lines, code, ok)
		}
	}
}

// FuzzUnary compares Scan, in pieces of any size, with a parser that has the whole body.
func FuzzUnary(f *testing.F) {
	one := frame(0, []byte("charge"))
	for _, body := range [][]byte{nil, one, one[:3], one[:7], frame(1, nil), frame(2, nil), slices.Concat(one, one), {0, 255, 255, 255, 255}} {
		f.Add(body, uint8(0))
		f.Add(body, uint8(200))
	}
	f.Fuzz(func(t *testing.T, body []byte, size uint8) {
		wantN, wantErr, complete := len(body), error(nil), false
		if len(body) > 0 && body[0] > 1 {
			wantN, wantErr = 0, ErrFlag
		} else if len(body) >= 5 {
			end := 5 + int64(binary.BigEndian.Uint32(body[1:]))
			if complete = end <= int64(len(body)); end < int64(len(body)) {
				wantN, wantErr = int(end), ErrStream
			}
		}
		var u Unary
		var err error
		total := 0
		for piece := range slices.Chunk(body, int(size)+1) {
			var n int
			n, err = u.Scan(piece)
			if total += n; err != nil {
				break
			}
		}
		if total != wantN || err != wantErr || u.Complete() != complete || IsUnary(body) != (complete && wantErr == nil) {
			t.Fatalf("got %d, %v, complete: %v; want %d, %v, %v", total, err, u.Complete(), wantN, wantErr, complete)
		}
	})
}

func FuzzDecompress(f *testing.F) {
	const max = 100
	f.Add(compressed([]byte("charge")))
	f.Add(compressed(make([]byte, max+1)))
	f.Add(make([]byte, max))
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, encoding := range []string{"gzip", "deflate"} {
			if plain, ok := Decompress(data, encoding, max); ok && (!IsUnary(plain) || plain[0] != 0 || len(plain) > max+5) {
				t.Fatalf("%s: got %q", encoding, plain)
			}
		}
		if plain, ok := Decompress(compressed(data), "gzip", max); ok != (len(data) <= max) || ok && !bytes.Equal(plain, frame(0, data)) {
			t.Fatalf("got %q, %v", plain, ok)
		}
	})
}

func FuzzStatus(f *testing.F) {
	f.Add("100% \"über\"\r\nx: y")
	f.Fuzz(func(t *testing.T, message string) {
		encoded := Status(Internal, message).Get(MessageHeader)
		if decoded, err := url.PathUnescape(encoded); err != nil || decoded != strings.Trim(message, " ") || !httpguts.ValidHeaderFieldValue(encoded) {
			t.Fatalf("%q is sent as %q", message, encoded)
		}
	})
}
