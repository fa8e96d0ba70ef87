package importer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/wire"
)

// maxLineBytes is enough for every line of an export, in which each byte of a body can be an escape such as \u0000.
const maxLineBytes = 6*config.MaxBodyBytes + 2*wire.MaxResponseOverhead

// JSONL is the Source for a file with one item in each line.
type JSONL struct {
	*File
	Tenant string // for lines that have none
	// Service is for the lines that name none, unless they are from an export, which keeps its services. It can be "".
	Service      string
	NeedsService bool // the cluster has several, so such a line fails

	Routes []routelist.RouteState // receives those of an export

	begun bool // the first line with content has been read
}

// Read implements Source.
func (j *JSONL) Read(_ context.Context, position string, handle func(Page) error) error {
	return j.readPages(position, handle, func() (func() Entry, error) {
		line, err := j.nextLine()
		return func() Entry {
			item, err := j.item(line)
			return Entry{Name: lineName(j.number), Item: item, Err: err}
		}, err
	})
}

// nextLine returns the next line that is neither empty nor a comment.
func (j *JSONL) nextLine() (line []byte, err error) {
	for len(line) == 0 && err == nil {
		line, err = j.readLine(maxLineBytes)
		line = content(line)
	}
	switch {
	case err == errTooLong:
		return nil, fmt.Errorf("line %d is longer than the limit of %s; expected one JSON object in each line", j.number+1, maxLineBytes)
	case err == nil && !j.begun:
		j.begun, err = true, checkFirstLine(line)
	}
	return line, err
}

// checkFirstLine returns an error if a file has another format, in which every line would fail.
func checkFirstLine(line []byte) error {
	switch {
	case line[0] == '[':
		return errors.New("the file is a JSON array; expected one object in each line, as jq -c '.[]' writes them")
	case string(line) == "{":
		return errors.New("the objects in the file have several lines; expected one in each line, as jq -c . writes them")
	case line[0] != '{' && (separatorLine.Match(line) || isHeader(line)):
		return errors.New("the file is CSV; import it with onced import csv")
	}
	return checkPacked(line)
}

func (j *JSONL) item(line []byte) (admin.Item, error) {
	if line[0] != '{' {
		return admin.Item{}, errors.New("the line is not a JSON object; for a row of a table, use onced import csv")
	}
	// Decoding copies a text several times, so only escapes may make a line longer than other entries.
	if size := len(line) - 5*bytes.Count(line, []byte(`\u`)); config.Bytes(size) > maxStoredBytes {
		return admin.Item{}, fmt.Errorf("it has about %d bytes; no node accepts more than %s", size, config.MaxBodyBytes)
	}
	item, routes, err := wire.DecodeLine(withoutComment(line))
	j.Routes = append(j.Routes, routes...)
	if err != nil {
		detail := strings.Replace(onced.AsProblem(err).Detail, "the body is not valid JSON", "the line is not valid JSON", 1)
		if strings.HasPrefix(detail, "the line") && bytes.Contains(line, []byte(`\\"`)) {
			detail += `; \copy doubles the backslashes in JSON, so write it with psql -At instead`
		}
		return item, errors.New(detail)
	}
	if item.Tenant = cmp.Or(item.Tenant, j.Tenant); item.Tenant == "" {
		return item, errors.New(`the line has no "tenant"; add it, or set --tenant`)
	}
	isExported := item.CreatedAt != 0 && (item.Attempt != 0 || item.Value != nil)
	if isExported || onced.ServiceOf(item.Tenant) != "" {
		return item, nil
	}
	if j.NeedsService {
		return item, errors.New("the cluster has several services, and the line names none; add --service")
	}
	item.Tenant = onced.FullTenant(j.Service, item.Tenant)
	return item, nil
}

// withoutComment removes a comment that follows the JSON in a line.
func withoutComment(line []byte) []byte {
	if !bytes.Contains(line, []byte("#")) && !bytes.Contains(line, []byte("//")) {
		return line
	}
	dec := jsontext.NewDecoder(bytes.NewBuffer(line), jsontext.AllowDuplicateNames(true))
	if dec.SkipValue() == nil && len(content(line[dec.InputOffset():])) == 0 {
		return line[:dec.InputOffset()]
	}
	return line
}
