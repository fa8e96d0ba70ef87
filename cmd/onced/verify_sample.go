package main

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/verify"
	"github.com/onced/onced/internal/usertext"
)

// sample returns the request that the flags describe.
func (c *verifyCommand) sample() (s verify.Sample, err error) {
	s = verify.Sample{Method: strings.ToUpper(strings.TrimSpace(c.Request)), URL: c.URL}
	if s.Header, err = readHeaders(c.Header); err != nil {
		return s, fmt.Errorf("--header: %w", err)
	}
	parts, contentType := c.Data, "application/x-www-form-urlencoded"
	if c.JSON != "" {
		parts, contentType = []string{c.JSON}, "application/json"
	}
	if len(parts) > 0 && s.Header["Content-Type"] == nil {
		s.Header.Set("Content-Type", contentType)
	}
	for i, part := range parts {
		if path, ok := strings.CutPrefix(part, "@"); ok {
			body, err := cli.ReadBodyFile(path, s.Header)
			if err != nil {
				return s, fmt.Errorf("the sample's body: %w", err)
			}
			parts[i] = string(body)
		}
	}
	s.Body = strings.Join(parts, "&")
	return s, nil
}

// readHeaders parses headers as curl takes them. Its errors do not contain values, which can be credentials.
func readHeaders(flags []string) (http.Header, error) {
	h := http.Header{}
	for _, flag := range flags {
		lines := strings.Split(strings.TrimSpace(flag), "\n")
		path, isFile := strings.CutPrefix(flag, "@")
		if isFile {
			text, err := usertext.Read(path)
			if err != nil {
				return nil, err
			}
			if len(text) > maxHeaderFile {
				return nil, fmt.Errorf("%s is larger than the limit of %d bytes", path, maxHeaderFile)
			}
			lines = usertext.Lines(text)
		}
		for i, line := range lines {
			name, value, ok := strings.Cut(line, ":")
			switch value = strings.TrimSpace(value); {
			case line == "":
			case ok && httpguts.ValidHeaderFieldName(name) && httpguts.ValidHeaderFieldValue(value):
				h.Add(name, value)
			case isFile:
				return nil, fmt.Errorf("%s:%d: %w", path, i+1, errInvalidHeader)
			default:
				return nil, errInvalidHeader
			}
		}
	}
	return h, nil
}

// maxHeaderFile is far more than a gateway accepts, in bytes.
const maxHeaderFile = 1 << 20

var errInvalidHeader = errors.New("invalid header: expected NAME: VALUE, such as 'X-Account: test-1'")
