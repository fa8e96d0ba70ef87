//go:build e2e && linux

package frameworks

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"strings"

	"github.com/andybalholm/brotli"
)

// browser opens a connection for each request, so that net/http never repeats one.
var browser = &http.Client{
	Timeout:   timeout,
	Transport: &http.Transport{DisableKeepAlives: true, DisableCompression: true},
}

const (
	secret   = "the secret of the tokens in the tests"
	nobody   = "nobody" // an account that sends no token
	payment  = `{"amount":1299,"currency":"eur"}`
	compress = "gzip, br"
)

// request is a request to a service. The zero value is a payment of Alice.
type request struct {
	path    string // "" = /json
	then    string
	account string // "" = alice
	body    string // "" = payment
	receipt string // the content of an uploaded file; replaces body
	accept  string // the value of Accept-Encoding; "" = compress
}

// build returns the request with a key, for the service at an address.
func (r request) build(ctx context.Context, addr, key string) *http.Request {
	url := "http://" + addr + cmp.Or(r.path, "/json")
	if r.then != "" {
		url += "?then=" + r.then
	}
	body, contentType := cmp.Or(r.body, payment), "application/json"
	if r.receipt != "" {
		body, contentType = form(r.receipt)
	}
	built, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		panic(err)
	}
	built.Header.Set("Content-Type", contentType)
	built.Header.Set("Accept-Encoding", cmp.Or(r.accept, compress))
	if key != "" {
		built.Header.Set("Idempotency-Key", key)
	}
	if r.account != nobody {
		built.Header.Set("Authorization", "Bearer "+token(cmp.Or(r.account, "alice")))
	}
	return built
}

// form returns a multipart form with a new boundary. Writes to a strings.Builder do not fail.
func form(receipt string) (body, contentType string) {
	var text strings.Builder
	w := multipart.NewWriter(&text)
	_ = w.WriteField("amount", "1299")
	file, _ := w.CreateFormFile("receipt", "receipt.txt")
	_, _ = io.WriteString(file, receipt)
	_ = w.Close()
	return text.String(), w.FormDataContentType()
}

// token returns a JWT with the claims that the frameworks' plugins require.
func token(account string) string {
	encode := base64.RawURLEncoding.EncodeToString
	claims := fmt.Appendf(nil, `{"sub":%q,"user_id":%[1]q,"jti":"1","type":"access","token_type":"access","exp":4102444800}`, account)
	text := encode([]byte(`{"alg":"HS256","typ":"JWT"}`)) + "." + encode(claims)
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(text))
	return text + "." + encode(mac.Sum(nil))
}

// reply is a response, or the error that the client got instead.
type reply struct {
	err    error
	status int
	header http.Header
	body   string // decompressed
	fields struct {
		Code, Retry, Charge string
		Size                int
	}
}

func (r reply) String() string {
	if r.err != nil {
		return r.err.Error()
	}
	return fmt.Sprintf("%d (replayed: %q) %.300q", r.status, r.header.Get("Idempotency-Replayed"), r.body)
}

// do sends a request once. It is an error if the response has a coding that the request does not accept.
func do(request *http.Request) reply {
	response, err := browser.Do(request)
	if err != nil {
		return reply{err: err}
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if coding := response.Header.Get("Content-Encoding"); err == nil && coding != "" && coding != "identity" {
		body, err = decompress(body, coding, request.Header.Get("Accept-Encoding"))
	}
	r := reply{err: err, status: response.StatusCode, header: response.Header, body: string(body)}
	_ = json.Unmarshal(body, &r.fields) // Other bodies have no fields.
	return r
}

func decompress(body []byte, coding, accepted string) ([]byte, error) {
	switch {
	case !strings.Contains(accepted, coding):
		return nil, fmt.Errorf("the response has the coding %s, but the client accepts %s", coding, accepted)
	case coding == "br":
		return io.ReadAll(brotli.NewReader(bytes.NewReader(body)))
	}
	reader, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(reader)
}
