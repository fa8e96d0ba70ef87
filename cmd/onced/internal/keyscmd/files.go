package keyscmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/usertext"
	"github.com/onced/onced/internal/wire"
)

// This file reads the files of onced keys resolve.

// Limits of --from.
const (
	maxListRecords = 100_000
	maxListBytes   = 64 << 20 // in UTF-8
)

// readResponse reads the file of --response.
func readResponse(path string) (*onced.Response, error) {
	text, err := usertext.Read(path)
	if err != nil {
		return nil, err
	}
	response, err := wire.DecodeResponse(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %s", path, aboutFile(onced.AsProblem(err).Detail))
	}
	return response, nil
}

// aboutFile rewords an error of package wire, which is about the body of a call.
func aboutFile(detail string) string {
	return strings.NewReplacer("the body ", "the file ", "the response is not a record", "a record is empty or has no tenant",
		"the response is not a list of records", `the field "next_cursor" is missing`).Replace(detail)
}

// body returns the body that --body or --body-file sets for a response with these headers. Retries receive it until the
// key expires, so a text that was probably meant to be a file's content is an error.
func (c *keysResolve) body(headers []onced.Header) ([]byte, error) {
	h := http.Header{}
	for _, line := range headers {
		h.Add(line.Name, line.Value)
	}
	if c.BodyFile != "" {
		body, err := cli.ReadBodyFile(c.BodyFile, h)
		switch {
		case err != nil:
			return nil, fmt.Errorf("--body-file: %w", err)
		case len(body) == 0:
			return nil, fmt.Errorf("--body-file: %s is empty; for a response without a body, leave out the flag", c.BodyFile)
		}
		return body, checkJSON("--body-file", c.BodyFile, c.sampleBody(body), h)
	}
	if path, ok := strings.CutPrefix(c.Body, "@"); ok {
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			return nil, fmt.Errorf("--body: the text is not read as the name of a file; use --body-file %s", cli.ShellQuote(path))
		}
	}
	if strings.Contains(c.Body, "\ufffd") { // The parser of the flags has replaced them.
		return nil, errors.New("--body: the text has bytes that are not UTF-8; for the content of a file, use --body-file")
	}
	if strings.HasPrefix(c.Body, usertext.Mark) && coding.IsJSON(h) {
		return nil, errors.New("--body: the text begins with a byte order mark, which clients cannot parse; for the content of a file, use --body-file")
	}
	return []byte(c.Body), checkJSON("--body", "the text, whose quotes a shell may have removed,", c.sampleBody([]byte(c.Body)), h)
}

// checkJSON returns an error if the headers announce JSON, and the body is another text.
func checkJSON(flag, source string, body []byte, h http.Header) error {
	if len(body) == 0 || h["Content-Type"] == nil || h["Content-Encoding"] != nil || !coding.IsJSON(h) || !utf8.Valid(body) {
		return nil
	}
	if err := json.Unmarshal(body, new(json.RawMessage)); err != nil {
		return fmt.Errorf("%s: the Content-Type is that of JSON, but %s is not valid JSON: %w", flag, source, err)
	}
	return nil
}

// lastComma matches the comma that remains if the last record of a list was deleted.
var lastComma = regexp.MustCompile(`,\s*\]\s*,\s*"next_cursor"`)

// readList reads the JSON output of keysList. Lines may have been deleted by hand.
func readList(stdin io.Reader, name string) (onced.ListResult, error) {
	source := stdin
	if name == "-" {
		name = "the standard input"
	} else {
		file, err := os.Open(name)
		if err != nil {
			return onced.ListResult{}, err
		}
		defer file.Close()
		source = file
	}
	text, err := io.ReadAll(io.LimitReader(usertext.NewReader(source), maxListBytes+1))
	switch {
	case err != nil:
		return onced.ListResult{}, fmt.Errorf("%s: %w", name, err)
	case len(text) > maxListBytes:
		return onced.ListResult{}, fmt.Errorf("%s is larger than the limit of %d bytes; split the list, or select the keys without --from", name, maxListBytes)
	}
	end := text[max(0, len(text)-64<<10):]
	if at := lastComma.FindIndex(end); at != nil {
		end[at[0]] = ' '
	}
	page, err := wire.DecodeSavedList(text, maxListRecords)
	if err != nil {
		return page, fmt.Errorf("%s is not the output of onced keys list --output json: %s", name, aboutFile(err.Error()))
	}
	for _, r := range page.Records {
		if r.Token == 0 {
			return page, fmt.Errorf("the record of key %.300q in %s has no token", r.Key, name)
		}
	}
	return page, nil
}
