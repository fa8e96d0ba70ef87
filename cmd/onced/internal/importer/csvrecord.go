package importer

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/onced/onced/cmd/onced/internal/config"
)

// This file splits CSV into records. It does not use encoding/csv, which changes \r\n in a field to \n, reads records of
// any size, and cannot tell the empty text "" from NULL.

// maxFields limits the fields of a record. Spreadsheets add empty ones.
const maxFields = 1024

type field struct {
	value  []byte
	quoted bool
}

type record struct {
	line   int // where it begins
	fields []field
	// comment is set if the record is one line that begins with #. It can still be a row whose key begins that way.
	comment bool
	err     error // why the fields are not certain
}

// empty reports whether the record is a blank line, or an empty row of a spreadsheet.
func (r *record) empty() bool {
	for _, f := range r.fields {
		if len(bytes.TrimSpace(f.value)) > 0 {
			return false
		}
	}
	return true
}

// readRecord returns the next record, or io.EOF. After any other error, the start of the next record is not known.
func (f *File) readRecord(separator byte) (record, error) {
	r := recordReader{file: f, separator: separator, left: maxStoredBytes, record: record{line: f.number + 1}}
	if err := r.nextLine(); err != nil {
		return record{}, err
	}
	r.rest = bytes.TrimPrefix(r.rest, []byte(mark))
	r.comment = len(content(r.rest)) == 0
	for {
		next, err := r.readField()
		if err != nil {
			return record{}, err
		}
		if r.fields = append(r.fields, next); len(r.fields) > maxFields {
			return record{}, fmt.Errorf("line %d has more than %d fields", r.line, maxFields)
		}
		if len(r.rest) == 0 || r.rest[0] != separator {
			r.comment = r.comment && r.line == f.number
			return r.record, nil
		}
		r.rest = r.rest[1:]
	}
}

type recordReader struct {
	record
	file      *File
	separator byte
	rest      []byte       // of the current line
	left      config.Bytes // what the record can still grow by
}

func (r *recordReader) nextLine() (err error) {
	r.rest, err = r.file.readLine(r.left)
	if r.left -= config.Bytes(len(r.rest)); err == errTooLong {
		return fmt.Errorf("the row in line %d is longer than the limit of %s, or has a quote that is not closed", r.line, maxStoredBytes)
	}
	return err
}

// readField reads up to the next separator or the end of the record.
func (r *recordReader) readField() (field, error) {
	inside, quoted := bytes.CutPrefix(bytes.TrimLeft(r.rest, " "), []byte(`"`))
	if !quoted {
		return field{value: bytes.Clone(r.readPlain())}, nil
	}
	r.rest = inside
	value, err := r.readQuoted()
	if err == nil && len(bytes.Trim(r.readPlain(), " ")) > 0 {
		r.err = errors.New(`a field continues after its closing quote; in CSV, a quote inside a field is written as ""`)
	}
	return field{value, true}, err
}

func (r *recordReader) readPlain() (text []byte) {
	end := bytes.IndexByte(r.rest, r.separator)
	if end < 0 {
		end = len(bytes.TrimRight(r.rest, "\r\n"))
	}
	text, r.rest = r.rest[:end], r.rest[end:]
	return text
}

// readQuoted reads up to the closing quote, and keeps all line endings before it.
func (r *recordReader) readQuoted() ([]byte, error) {
	value := []byte{}
	for {
		text, rest, found := bytes.Cut(r.rest, []byte(`"`))
		value, r.rest = append(value, text...), rest
		switch {
		case !found:
			if err := r.nextLine(); err == io.EOF {
				return nil, fmt.Errorf("the row in line %d has a quote that is not closed; the file may be cut off", r.line)
			} else if err != nil {
				return nil, err
			}
		case bytes.HasPrefix(rest, []byte(`"`)):
			value, r.rest = append(value, '"'), rest[1:]
		default:
			return value, nil
		}
	}
}
