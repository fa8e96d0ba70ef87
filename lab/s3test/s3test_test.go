package s3test

import (
	"net/http"
	"testing"
)

// TestServerVerifiesSignatures verifies that the fake server rejects a request that does not match its
// signature.
func TestServerVerifiesSignatures(t *testing.T) {
	request := func(change func(*http.Request)) error {
		r, err := http.NewRequest("GET", "http://examplebucket.s3.amazonaws.com/test.txt", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Range", "bytes=0-9")
		r.Header.Set("X-Amz-Content-Sha256", digest(nil))
		r.Header.Set("X-Amz-Date", "20130524T000000Z")
		r.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential="+testAccess+"/20130524/"+testRegion+"/s3/aws4_request,SignedHeaders=host;range;x-amz-content-sha256;x-amz-date,Signature="+expectedSignature)
		change(r)
		_, err = checkSigned(r, nil, testSecret)
		return err
	}
	if err := request(func(*http.Request) {}); err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(*http.Request){
		"path":   func(r *http.Request) { r.URL.Path = "/test2.txt" },
		"verb":   func(r *http.Request) { r.Method = "PUT" },
		"header": func(r *http.Request) { r.Header.Set("Range", "bytes=0-10") },
		"query":  func(r *http.Request) { r.URL.RawQuery = "a=b" },
		"date":   func(r *http.Request) { r.Header.Set("X-Amz-Date", "20130525T000000Z") },
	} {
		if request(change) == nil {
			t.Errorf("a request with another %s was accepted", name)
		}
	}
}

// signature of the request in TestServerVerifiesSignatures, computed with openssl dgst -hmac.
const expectedSignature = "fcc5bac7ad9b82e8504140b598b7a6663582297290bd72a1803a1b8881251fa2"
