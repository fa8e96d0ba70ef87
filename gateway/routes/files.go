package routes

import (
	"fmt"
	"maps"
	"net/textproto"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced/gateway/internal/jwks"
	"github.com/onced/onced/internal/usertext"
)

// Files returns the paths of the files that a configuration names, by their options. It omits the listener's certificate.
func (c Config) Files() map[string]string {
	files := map[string]string{"jwt_secret_file": c.JWTSecretFile, "upstream_ca": c.UpstreamCA, "lookup_headers_file": c.LookupHeadersFile}
	if !jwks.IsURL(c.JWTKeys) {
		files["jwt_keys"] = c.JWTKeys
	}
	if c.Blobs != nil && c.Blobs.S3 != nil {
		b := c.Blobs.S3
		files["access_key_file"], files["secret_key_file"], files["credentials_file"] = b.AccessKeyFile, b.SecretKeyFile, b.CredentialsFile
	}
	maps.DeleteFunc(files, func(_, path string) bool { return path == "" })
	return files
}

// WithoutFiles returns a configuration with the same routes that compiles on any machine. It is not for a running gateway.
func (c Config) WithoutFiles() Config {
	if (c.JWTSecretFile == "") != (c.JWTKeys == "") && !jwks.IsURL(c.JWTKeys) {
		c.JWTSecretFile, c.JWTKeys = "", "https://keys.invalid/"
	}
	if c.LookupHeadersFile != "" && c.ProbeHeaders == nil {
		c.ProbeHeaders = map[string]string{}
	}
	c.TLSCert, c.TLSKey, c.UpstreamCA, c.LookupHeadersFile = "", "", "", ""
	return c
}

// readHeaders returns the headers in a file. Its errors do not quote the file.
func readHeaders(path string) (map[string]string, error) {
	text, err := usertext.Read(path)
	if err != nil {
		return nil, err
	}
	headers := map[string]string{}
	for i, line := range usertext.Lines(text) {
		name, value, _ := strings.Cut(line, ":")
		name, value = textproto.CanonicalMIMEHeaderKey(strings.TrimSpace(name)), strings.TrimSpace(value)
		switch {
		case line == "":
		case value == "" || !httpguts.ValidHeaderFieldName(name) || strings.ContainsAny(value[:1], `"'`):
			return nil, fmt.Errorf("%s:%d: expected a header without quotes, such as Authorization: Bearer TOKEN", path, i+1)
		case headers[name] != "":
			return nil, fmt.Errorf("%s:%d: the header is there twice; remove the old one", path, i+1)
		default:
			headers[name] = value
		}
	}
	if len(headers) == 0 {
		return nil, fmt.Errorf("%s has no header", path)
	}
	return headers, nil
}
