// Package leaks searches files for text that must not be in them, as someone with a stolen disk or backup would.
//
// It looks at the raw bytes, at the files inside a backup, and at every entry in the compressed blocks of Pebble's tables,
// including entries that newer ones have replaced. It does not use package store, so that a bug there cannot hide anything.
package leaks

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Found maps each text that was found to the files that have it.
type Found map[string][]string

// Texts returns the sorted texts.
func (f Found) Texts() (texts []string) {
	for text := range f {
		texts = append(texts, text)
	}
	slices.Sort(texts)
	return texts
}

// Search searches the files below the roots for texts of at least 12 bytes, also in hexadecimal and Base64. It returns an error for a
// plain table that it cannot decode, unless that is still being written.
func Search(texts []string, roots ...string) (Found, error) {
	s := search{found: Found{}, forms: map[string][][]byte{}}
	for _, text := range texts {
		s.forms[text] = forms(text)
	}
	for _, root := range roots {
		err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Type().IsRegular() {
				var data []byte
				if data, err = os.ReadFile(path); err == nil {
					err = s.file(path, data)
				}
			}
			if errors.Is(err, fs.ErrNotExist) && path != root { // A running node has removed it.
				return nil
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return s.found, nil
}

// forms returns the ways in which a text can appear.
func forms(text string) [][]byte {
	all := [][]byte{[]byte(text), []byte(hex.EncodeToString([]byte(text)))}
	for skip := range 3 { // Base64 depends on where the text begins.
		whole := text[skip:][:(len(text)-skip)/3*3]
		all = append(all, []byte(base64.StdEncoding.EncodeToString([]byte(whole))))
	}
	return all
}

type search struct {
	forms map[string][][]byte
	found Found
}

func (s search) bytes(path string, data []byte) {
	for text, forms := range s.forms {
		if !slices.Contains(s.found[text], path) && slices.ContainsFunc(forms, func(form []byte) bool { return bytes.Contains(data, form) }) {
			s.found[text] = append(s.found[text], path)
		}
	}
}

const (
	backupMagic = "ONCEDTB1"
	tableMagic  = "\xf0\x9f\xaa\xb3\xf0\x9f\xaa\xb3" // the end of a table of Pebble
)

func (s search) file(path string, data []byte) error {
	s.bytes(path, bytes.TrimRight(data, "\x00")) // Most of a new segment of the log is empty.
	switch {
	case bytes.HasPrefix(data, []byte(backupMagic)) && !strings.HasSuffix(path, ".partial"):
		return s.backup(path, data)
	case bytes.HasSuffix(data, []byte(tableMagic)):
		if err := s.table(path, data); err != nil {
			return fmt.Errorf("decoding the table %s: %w", path, err)
		}
	}
	return nil
}

// backup searches the files in a backup; see store/stream.go for its format.
func (s search) backup(path string, data []byte) (err error) {
	defer func() {
		if recover() != nil {
			err = fmt.Errorf("the backup %s is incomplete", path)
		}
	}()
	take := func(n uint64) []byte {
		part := data[:n:len(data)]
		data = data[n:]
		return part
	}
	const labelBytes = 33
	take(labelBytes)
	var names []string
	var sizes []uint64
	for range binary.BigEndian.Uint32(take(4)) {
		names = append(names, string(take(uint64(binary.BigEndian.Uint16(take(2))))))
		sizes = append(sizes, binary.BigEndian.Uint64(take(8)))
	}
	for i, name := range names {
		if err := s.file(path+":"+name, take(sizes[i])); err != nil {
			return err
		}
	}
	return nil
}

func (s search) table(path string, data []byte) (err error) {
	readable, err := sstable.NewSimpleReadable(vfs.NewMemFile(data))
	if err != nil {
		return err
	}
	options := &pebble.Options{}
	options.EnsureDefaults()
	reader, err := sstable.NewReader(context.Background(), readable, options.MakeReaderOptions())
	if err != nil {
		return errors.Join(err, readable.Close())
	}
	defer func() { err = errors.Join(err, reader.Close()) }()
	iter, err := reader.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return err
	}
	var plain []byte
	for entry := iter.First(); entry != nil && err == nil; entry = iter.Next() {
		var value []byte
		value, _, err = entry.Value(nil)
		plain = append(append(append(append(plain, entry.K.UserKey...), 0), value...), 0)
	}
	s.bytes(path, plain)
	return errors.Join(err, iter.Close())
}
