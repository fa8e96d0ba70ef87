package importer

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"strconv"

	"github.com/onced/onced/internal/wire"
)

// JSONL is the Source for a file with one item in each line. Its positions are line numbers.
type JSONL struct {
	file   *os.File
	info   os.FileInfo
	tenant string
}

// OpenJSONL opens a file. tenant is for lines that have none.
func OpenJSONL(path, tenant string) (*JSONL, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	file, err := os.Open(path)
	return &JSONL{file, info, tenant}, err
}

// Version implements Source.
func (j *JSONL) Version() string {
	if !j.info.Mode().IsRegular() { // A pipe can have other lines each time.
		return rand.Text()
	}
	return fmt.Sprintln(j.file.Name(), j.info.Size(), j.info.ModTime().UnixNano())
}

// Close implements Source.
func (j *JSONL) Close() error { return j.file.Close() }

// Read implements Source.
func (j *JSONL) Read(_ context.Context, position string, handle func(Page) error) error {
	skip, err := strconv.Atoi(cmp.Or(position, "0"))
	if err != nil {
		return fmt.Errorf("invalid position: %w", err)
	}
	var page Page
	lines, offset := bufio.NewReader(j.file), 0
	for number := 1; ; number++ {
		line, err := lines.ReadBytes('\n')
		if err != nil && err != io.EOF {
			return err
		}
		if offset += len(line); number > skip && len(bytes.TrimSpace(line)) > 0 {
			item, err := wire.DecodeItem(line)
			item.Tenant = cmp.Or(item.Tenant, j.tenant)
			page.add(Entry{Name: "line " + strconv.Itoa(number), Item: item, Err: err})
		}
		if err == io.EOF {
			page.Done = 1
			return handle(page)
		}
		if !page.full() {
			continue
		}
		if page.Next = strconv.Itoa(number); j.info.Size() > 0 {
			page.Done = float64(offset) / float64(j.info.Size())
		}
		if err := handle(page); err != nil {
			return err
		}
		page = Page{}
	}
}
