package cli

import (
	"bytes"
	"fmt"
	"mime"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/usertext"
)

// ReadBodyFile returns the body in a file for a message with the given headers.
//
// JSON and forms are text, which editors and shells save in ways that clients and services cannot parse. The result is
// UTF-8 without a byte order mark or a last line ending. All other bodies are bytes, and are kept exactly.
func ReadBodyFile(path string, h http.Header) ([]byte, error) {
	content, err := usertext.ReadBytes(path, usertext.MaxSize)
	if err != nil {
		return nil, err
	}
	mediaType, params, _ := mime.ParseMediaType(h.Get("Content-Type"))
	if charset := params["charset"]; h.Get("Content-Encoding") != "" || charset != "" && !strings.EqualFold(charset, "utf-8") {
		return content, nil
	}
	text, err := usertext.Decode(content)
	text = bytes.TrimRight(text, "\n")
	start := bytes.TrimSpace(text)
	isForm := mediaType == "application/x-www-form-urlencoded"
	isJSON := mediaType != "" && coding.IsJSON(h) || mediaType == "" && utf8.Valid(text) && len(start) > 0 && (start[0] == '{' || start[0] == '[')
	switch {
	case !isForm && !isJSON:
		isText := mediaType == "" || strings.HasPrefix(mediaType, "text/")
		if isText && usertext.IsUTF16(content) {
			return nil, fmt.Errorf("%s is in UTF-16; save it as UTF-8, or set a Content-Type with charset=utf-16", path)
		}
		return content, nil
	case err != nil:
		return nil, fmt.Errorf("%s: %w", path, err)
	case !utf8.Valid(text):
		return nil, fmt.Errorf("%s is not valid UTF-8; save it as UTF-8", path)
	case isForm:
		return bytes.ReplaceAll(text, []byte("\n"), nil), nil // as in curl
	}
	return text, nil
}
