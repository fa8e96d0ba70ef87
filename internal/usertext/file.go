package usertext

import (
	"bytes"
	"fmt"
	"io"
	"os"
)

// This file reads text as people save it: in UTF-8, or in UTF-16 with a byte order mark, and with the line
// endings of any system. Every text file that onced reads passes through it.

// MaxSize is the size of the largest file that Read accepts, in bytes. It is enough for about 100,000 tokens.
const MaxSize = 16 << 20

// Read returns the text of a file, as [Decode] does.
func Read(path string) ([]byte, error) {
	content, err := ReadBytes(path, MaxSize)
	if err != nil {
		return nil, err
	}
	text, err := Decode(content)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}

// ReadBytes returns the content of a file unchanged. It stops with an error after limit bytes.
func ReadBytes(path string, limit int64) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, limit+1))
	if err == nil && int64(len(content)) > limit {
		return nil, fmt.Errorf("%s is larger than the limit of %d bytes", path, limit)
	}
	return content, err
}

// Decode returns content as [NewReader] does, and with lines that end in \n.
func Decode(content []byte) ([]byte, error) {
	text, err := io.ReadAll(NewReader(bytes.NewReader(content)))
	if err != nil {
		return nil, err
	}
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	return bytes.ReplaceAll(text, []byte("\n"+Mark), []byte("\n")), nil // as in files that were joined
}
