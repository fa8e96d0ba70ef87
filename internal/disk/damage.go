package disk

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"io"
	"os"
	"runtime/debug"
)

// This file detects damage in the files of a data directory that have no checks of their own: small JSON files,
// and bbolt databases.

// ErrDamaged means that stored data is incomplete or has changed.
var ErrDamaged = errors.New("damaged")

// sealed is the format of small files: a JSON value and the checksum of its bytes.
type sealed struct {
	Body   json.RawMessage `json:"body"`
	CRC32C string          `json:"crc32c"`
}

func checksum(body []byte) string {
	return fmt.Sprintf("%08x", crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)))
}

// Seal encodes v with a checksum.
func Seal(v any) ([]byte, error) {
	body, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	data, err := json.Marshal(sealed{body, checksum(body)})
	return append(data, '\n'), err
}

// Unseal decodes the result of Seal into v. It returns ErrDamaged if the data is incomplete or has changed.
func Unseal(data []byte, v any) error {
	var s sealed
	if err := json.Unmarshal(data, &s); err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if sum := checksum(s.Body); sum != s.CRC32C {
		return fmt.Errorf("%w: its checksum is %s, expected %q", ErrDamaged, sum, s.CRC32C)
	}
	if err := json.Unmarshal(s.Body, v); err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return nil
}

// ReadBolt verifies the meta pages of the bbolt file at path, and then calls read, which opens and reads the file. A
// damaged file makes bbolt panic or read beyond the file's end. ReadBolt returns ErrDamaged in both cases.
func ReadBolt(path string, read func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", ErrDamaged, p)
		}
	}()
	if err := checkMetaPages(path); err != nil {
		return err
	}
	return read()
}

// checkMetaPages returns ErrDamaged unless both meta pages of a bbolt file are valid. If one is damaged, bbolt
// silently returns to the state before the last commit, although that commit was acknowledged. A crash cannot damage
// one, because it is written within a single sector.
//
// Each page has a 16-byte header, followed by 64 bytes that end with their FNV-1a checksum.
func checkMetaPages(path string) error {
	const (
		header, size = 16, 64
		pageSizeAt   = 8
	)
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	offset := int64(0)
	for n := range 2 {
		meta := make([]byte, size)
		if _, err := file.ReadAt(meta, offset+header); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		sum := fnv.New64a()
		sum.Write(meta[:size-8])
		if binary.NativeEndian.Uint64(meta[size-8:]) != sum.Sum64() {
			return fmt.Errorf("%w: the checksum of meta page %d is wrong", ErrDamaged, n+1)
		}
		offset = int64(binary.NativeEndian.Uint32(meta[pageSizeAt:]))
	}
	return nil
}
