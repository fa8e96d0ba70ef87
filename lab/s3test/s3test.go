// Package s3test provides an S3 server for tests.
package s3test

import (
	"bufio"
	"bytes"
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"sort"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/internal/s3"
)

const (
	testAccess = "AKIDEXAMPLE"
	testSecret = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"
	testRegion = "eu-test-1"
)

// Server is an S3 server with one bucket. It verifies the signature of every request, and of every chunk of a
// streamed body. Tests can use its fields in Fail, and while no request is in flight.
type Server struct {
	T      testing.TB // fails if a signature is invalid
	Config s3.Config  // for the folder onced/ in the bucket

	mu      sync.Mutex
	Objects map[string][]byte
	Parts   map[string]map[int][]byte // by upload
	Verbs   map[string]int            // number of requests by kind
	Fail    func(r *http.Request) int // returns a status to respond with, or 0
	uploads map[string]string         // the object of each upload that was ever started
}

// New starts a server that runs until the end of the test.
func New(t testing.TB) *Server {
	t.Helper()
	s := &Server{T: t, Objects: map[string][]byte{}, Parts: map[string]map[int][]byte{}, Verbs: map[string]int{}, uploads: map[string]string{}}
	server := httptest.NewServer(http.HandlerFunc(s.serve))
	t.Cleanup(server.Close)
	s.Config = s3.Config{
		Endpoint: server.URL, Region: testRegion, Bucket: "example", Prefix: "onced/", PathStyle: true,
		AccessKeyFile: keyFile(t, testAccess), SecretKeyFile: keyFile(t, testSecret),
	}
	return s
}

// Uploads returns the number of incomplete uploads, even while a canceled request is in flight.
func (s *Server) Uploads() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.Parts)
}

func keyFile(t testing.TB, key string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(path, []byte(key+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	raw, err := io.ReadAll(r.Body)
	if err != nil {
		reject(w, http.StatusBadRequest, "IncompleteBody")
		return
	}
	body, err := checkSigned(r, raw, testSecret)
	if err != nil {
		s.T.Errorf("%s %s: %v", r.Method, r.URL, err)
		reject(w, http.StatusForbidden, "SignatureDoesNotMatch")
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Fail != nil {
		if status := s.Fail(r); status != 0 {
			reject(w, status, "Scripted")
			return
		}
	}
	name, ok := strings.CutPrefix(r.URL.Path, "/example")
	if !ok {
		reject(w, http.StatusNotFound, "NoSuchBucket")
		return
	}
	name = strings.TrimPrefix(name, "/")
	q := r.URL.Query()
	switch sum := md5.Sum(body); {
	case r.Header.Get("Content-Md5") != "" && r.Header.Get("Content-Md5") != base64.StdEncoding.EncodeToString(sum[:]):
		reject(w, http.StatusBadRequest, "BadDigest")
	case r.Method == "GET" && q.Has("uploads"):
		s.listUploads(w, q.Get("prefix"))
	case r.Method == "GET" && name == "":
		s.list(w, q)
	case r.Method == "PUT" && q.Has("uploadId"):
		s.part(w, q, body)
	case r.Method == "PUT":
		s.Objects[name] = body
		w.Header().Set("ETag", etag(body))
		s.Verbs["put"]++
	case r.Method == "POST" && q.Has("uploads"):
		id := strconv.Itoa(len(s.uploads) + 1)
		s.Parts[id], s.uploads[id] = map[int][]byte{}, name
		fmt.Fprintf(w, "<InitiateMultipartUploadResult><Bucket>example</Bucket><Key>%s</Key><UploadId>%s</UploadId></InitiateMultipartUploadResult>", name, id)
	case r.Method == "POST" && q.Has("uploadId"):
		s.join(w, name, q.Get("uploadId"))
	case r.Method == "DELETE" && q.Has("uploadId"):
		delete(s.Parts, q.Get("uploadId"))
		w.WriteHeader(http.StatusNoContent)
	case r.Method == "DELETE":
		delete(s.Objects, name)
		s.Verbs["delete"]++
		w.WriteHeader(http.StatusNoContent)
	default:
		s.get(w, r, name)
	}
}

func reject(w http.ResponseWriter, status int, code string) {
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>rejected by the test</Message></Error>", code)
}

func etag(b []byte) string {
	sum := md5.Sum(b)
	return `"` + hex.EncodeToString(sum[:]) + `"`
}

func (s *Server) part(w http.ResponseWriter, q url.Values, body []byte) {
	n, err := strconv.Atoi(q.Get("partNumber"))
	if err != nil || s.Parts[q.Get("uploadId")] == nil {
		reject(w, http.StatusNotFound, "NoSuchUpload")
		return
	}
	s.Parts[q.Get("uploadId")][n] = body
	w.Header().Set("ETag", etag(body))
	s.Verbs["part"]++
}

func (s *Server) join(w http.ResponseWriter, name, id string) {
	var body []byte
	for n := 1; n <= len(s.Parts[id]); n++ {
		body = append(body, s.Parts[id][n]...)
	}
	delete(s.Parts, id)
	s.Objects[name] = body
	fmt.Fprintf(w, "<CompleteMultipartUploadResult><Bucket>example</Bucket><Key>%s</Key><ETag>%s</ETag></CompleteMultipartUploadResult>", name, etag(body))
}

func (s *Server) get(w http.ResponseWriter, r *http.Request, name string) {
	body, ok := s.Objects[name]
	if !ok {
		reject(w, http.StatusNotFound, "NoSuchKey")
		return
	}
	s.Verbs["get"]++
	w.Header().Set("ETag", etag(body))
	http.ServeContent(w, r, "", time.Unix(1_000_000_000, 0), bytes.NewReader(body))
}

func (s *Server) listUploads(w io.Writer, prefix string) {
	fmt.Fprint(w, "<ListMultipartUploadsResult>")
	for id := range s.Parts {
		if strings.HasPrefix(s.uploads[id], prefix) {
			fmt.Fprintf(w, "<Upload><Key>%s</Key><UploadId>%s</UploadId></Upload>", s.uploads[id], id)
		}
	}
	fmt.Fprint(w, "</ListMultipartUploadsResult>")
}

// list returns pages with two entries, so that clients have to send several requests.
func (s *Server) list(w http.ResponseWriter, q url.Values) {
	type entry struct{ Key string }
	type common struct{ Prefix string }
	var result struct {
		XMLName               xml.Name `xml:"ListBucketResult"`
		IsTruncated           bool
		NextContinuationToken string
		Contents              []entry
		CommonPrefixes        []common
	}
	seen := map[string]bool{}
	var names []string
	for name := range s.Objects {
		if rest, ok := strings.CutPrefix(name, q.Get("prefix")); ok {
			if head, _, cut := strings.Cut(rest, "/"); cut && q.Get("delimiter") == "/" {
				name = q.Get("prefix") + head + "/"
			}
			if !seen[name] && name > q.Get("continuation-token") {
				seen[name] = true
				names = append(names, name)
			}
		}
	}
	sort.Strings(names)
	if len(names) > 2 {
		names, result.IsTruncated, result.NextContinuationToken = names[:2], true, names[1]
	}
	for _, name := range names {
		if strings.HasSuffix(name, "/") {
			result.CommonPrefixes = append(result.CommonPrefixes, common{name})
		} else {
			result.Contents = append(result.Contents, entry{name})
		}
	}
	s.Verbs["list"]++
	xml.NewEncoder(w).Encode(result)
}

// sign returns an HMAC, from which signatures of version 4 are computed.
func sign(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}

func digest(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

// signed is the signature of a request.
type signed struct {
	scope, names, signature, date string
	key                           []byte
}

// checkSigned verifies the signature of a request and returns its body. It decodes a chunked body.
func checkSigned(r *http.Request, raw []byte, secret string) ([]byte, error) {
	s, err := parseSigned(r.Header, secret)
	if err != nil {
		return nil, err
	}
	payload := r.Header.Get("X-Amz-Content-Sha256")
	canonical := []string{r.Method, r.URL.EscapedPath(), strings.ReplaceAll(r.URL.Query().Encode(), "+", "%20")}
	for _, name := range strings.Split(s.names, ";") {
		value := strings.Join(r.Header.Values(name), ",")
		switch name {
		case "host":
			value = r.Host
		case "content-length":
			value = strconv.FormatInt(r.ContentLength, 10)
		}
		canonical = append(canonical, name+":"+strings.TrimSpace(value))
	}
	canonical = append(canonical, "", s.names, payload)
	toSign := strings.Join([]string{"AWS4-HMAC-SHA256", s.date, s.scope, digest([]byte(strings.Join(canonical, "\n")))}, "\n")
	if want := hex.EncodeToString(sign(s.key, toSign)); s.signature != want {
		return nil, fmt.Errorf("the signature is %s, want %s for\n%s", s.signature, want, strings.Join(canonical, "\n"))
	}
	switch {
	case strings.HasPrefix(payload, "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"):
		return s.chunks(raw)
	case payload == "UNSIGNED-PAYLOAD" && len(raw) == 0:
		return raw, nil
	case strings.HasPrefix(payload, "STREAMING-"):
		return nil, fmt.Errorf("the body is not signed: %s", payload)
	case payload != digest(raw):
		return nil, fmt.Errorf("the body's digest is %s, but the header has %s", digest(raw), payload)
	}
	return raw, nil
}

func parseSigned(h http.Header, secret string) (signed, error) {
	s := signed{date: h.Get("X-Amz-Date")}
	rest, ok := strings.CutPrefix(h.Get("Authorization"), "AWS4-HMAC-SHA256 ")
	if !ok {
		return s, fmt.Errorf("invalid signature %q", h.Get("Authorization"))
	}
	for _, field := range strings.Split(rest, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(field), "=")
		switch name {
		case "Credential":
			access, scope, _ := strings.Cut(value, "/")
			if access != testAccess || !strings.Contains(scope, "/"+testRegion+"/s3/aws4_request") {
				return s, fmt.Errorf("invalid credential %s", value)
			}
			s.scope = scope
		case "SignedHeaders":
			s.names = value
		case "Signature":
			s.signature = value
		}
	}
	s.key = []byte("AWS4" + secret)
	for _, part := range strings.Split(s.scope, "/") {
		s.key = sign(s.key, part)
	}
	return s, nil
}

// chunks decodes a streamed body and verifies the signature of each chunk.
func (s signed) chunks(raw []byte) ([]byte, error) {
	in := bufio.NewReader(bytes.NewReader(raw))
	var body []byte
	for before := s.signature; ; {
		line, err := in.ReadString('\n')
		if err != nil {
			return nil, err
		}
		size, signature, _ := strings.Cut(strings.TrimRight(line, "\r\n"), ";chunk-signature=")
		n, err := strconv.ParseInt(size, 16, 64)
		if err != nil {
			return nil, err
		}
		chunk := make([]byte, n)
		if _, err := io.ReadFull(in, chunk); err != nil {
			return nil, err
		}
		toSign := strings.Join([]string{"AWS4-HMAC-SHA256-PAYLOAD", s.date, s.scope, before, digest(nil), digest(chunk)}, "\n")
		if want := hex.EncodeToString(sign(s.key, toSign)); signature != want {
			return nil, fmt.Errorf("the signature of a chunk is %s, want %s", signature, want)
		}
		if n == 0 {
			return body, nil
		}
		in.Discard(len("\r\n"))
		body, before = append(body, chunk...), signature
	}
}
