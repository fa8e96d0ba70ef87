package blob

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/onced/onced"
)

// ErrDamaged means that a blob does not have the length or the digest in its reference.
var ErrDamaged = errors.New("the blob does not match its reference")

// Reference identifies a blob and its content.
type Reference struct {
	Name   Name
	Length int64
	Sum    [sha256.Size]byte

	key string // "" if the blob is not encrypted
}

// The prefixes distinguish the gateway's references from those that other clients of the HTTP API store.
const (
	plainPrefix     = "onced-blob:1:"           // NAME:LENGTH:SUM:MAC
	encryptedPrefix = onced.EncryptedBlobPrefix // NAME:LENGTH:SUM:KEY:MAC
)

// Seal returns the reference as text, for the record with this ID. The text contains a MAC with the cluster's secret,
// so that a caller who can write records of one tenant cannot refer to another tenant's blobs. The text is as confidential as the body.
func (r Reference) Seal(secret []byte, id onced.ID) string {
	fields := string(r.Name) + ":" + strconv.FormatInt(r.Length, 10) + ":" + base64.RawURLEncoding.EncodeToString(r.Sum[:])
	text := plainPrefix + fields
	if r.Encrypted() {
		text = encryptedPrefix + fields + ":" + base64.RawURLEncoding.EncodeToString([]byte(r.key))
	}
	return text + ":" + mac(secret, id, text)
}

// Unseal is the inverse of Seal. It returns false if the text was not sealed for the record with this ID.
func Unseal(secret []byte, id onced.ID, sealed string) (Reference, bool) {
	end := strings.LastIndexByte(sealed, ':')
	if end < 0 || !hmac.Equal([]byte(mac(secret, id, sealed[:end])), []byte(sealed[end+1:])) {
		return Reference{}, false
	}
	var parts []string
	var key []byte
	if text, ok := strings.CutPrefix(sealed[:end], plainPrefix); ok {
		parts = strings.Split(text, ":")
	} else if text, ok := strings.CutPrefix(sealed[:end], encryptedPrefix); ok {
		parts = strings.Split(text, ":")
		var err error
		if key, err = base64.RawURLEncoding.DecodeString(parts[len(parts)-1]); err != nil || len(key) != keySize {
			return Reference{}, false
		}
		parts = parts[:len(parts)-1]
	}
	if len(parts) != 3 {
		return Reference{}, false
	}
	name, err1 := ParseName(parts[0])
	length, err2 := strconv.ParseInt(parts[1], 10, 64)
	sum, err3 := base64.RawURLEncoding.DecodeString(parts[2])
	if errors.Join(err1, err2, err3) != nil || length < 0 || len(sum) != sha256.Size {
		return Reference{}, false
	}
	return Reference{Name: name, Length: length, Sum: [sha256.Size]byte(sum), key: string(key)}, true
}

func mac(secret []byte, id onced.ID, text string) string {
	key := hmac.New(sha256.New, secret)
	key.Write([]byte("onced gateway blob v1"))
	h := hmac.New(sha256.New, key.Sum(nil))
	for _, part := range []string{id.Tenant, id.Scope, string(id.Key), text} {
		fmt.Fprintf(h, "%d:%s", len(part), part)
	}
	return base64.RawURLEncoding.EncodeToString(h.Sum(nil))
}

// String describes the blob for a log, without its key.
func (r Reference) String() string { return fmt.Sprintf("%s (%d bytes)", r.Name, r.Length) }

const pieceSize = 32 << 10

// Copy reads a body and calls write for each piece. It calls write for the last piece only if the whole body
// matches the reference, so that a damaged body is never written completely. Copy returns ErrDamaged, or the
// first error of body or write.
func (r Reference) Copy(body io.Reader, write func([]byte) error) error {
	sum, left := sha256.New(), r.Length
	for buffer := make([]byte, pieceSize); left > 0; {
		piece := buffer[:min(left, pieceSize)]
		if _, err := io.ReadFull(body, piece); err == io.EOF || err == io.ErrUnexpectedEOF {
			return ErrDamaged
		} else if err != nil {
			return fmt.Errorf("reading a blob: %w", err)
		}
		sum.Write(piece)
		if left -= int64(len(piece)); left == 0 && !bytes.Equal(sum.Sum(nil), r.Sum[:]) {
			return ErrDamaged
		}
		if err := write(piece); err != nil {
			return err
		}
	}
	if n, err := io.CopyN(io.Discard, body, 1); n > 0 || errors.Is(err, ErrDamaged) {
		return ErrDamaged
	}
	return nil
}
