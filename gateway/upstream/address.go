package upstream

import (
	"crypto/x509"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/onced/onced/internal/certificate"
)

// schemeH2C is the URL scheme of an upstream that speaks HTTP/2 without TLS.
const schemeH2C = "h2c"

// ParseURL parses the address of an upstream, which has a scheme and a host but no path.
func ParseURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" && u.Scheme != schemeH2C || u.Hostname() == "" {
		return nil, fmt.Errorf("invalid URL %q: expected http://host:port, https://host:port, or h2c://host:port", text)
	}
	if strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.Fragment != "" || u.User != nil {
		return nil, fmt.Errorf("invalid URL %q: expected only scheme, host, and port; the path of each request stays the same", text)
	}
	if port := u.Port(); port != "" {
		if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
			return nil, fmt.Errorf("invalid URL %q: the port must be between 1 and 65535", text)
		}
	}
	return &url.URL{Scheme: u.Scheme, Host: u.Host}, nil
}

// ReadRoots reads the certificate authorities for an https upstream from a PEM file. It returns nil if file
// is "".
func ReadRoots(file string, u *url.URL) (*x509.CertPool, error) {
	if file == "" {
		return nil, nil
	}
	if u.Scheme != "https" {
		return nil, fmt.Errorf("the option requires an https upstream, but the upstream is %s", u)
	}
	return certificate.Roots(file)
}
