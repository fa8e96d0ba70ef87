package disk

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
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
