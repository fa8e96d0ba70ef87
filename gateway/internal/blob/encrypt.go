package blob

import (
	"crypto/rand"
	"errors"
	"io"

	"github.com/minio/sio"
)

// keySize is the length of a blob's key, in bytes.
const keySize = 32

func newKey() string {
	var key [keySize]byte
	rand.Read(key[:]) // never fails
	return string(key[:])
}

// Encrypted reports whether the blob can be read only with this reference.
func (r Reference) Encrypted() bool { return r.key != "" }

func (r Reference) cipher() sio.Config {
	return sio.Config{MinVersion: sio.Version20, MaxVersion: sio.Version20, Key: []byte(r.key)}
}

// encrypt returns the content of the blob for a body.
func (r Reference) encrypt(body io.Reader) (io.Reader, error) {
	return sio.EncryptReader(body, r.cipher())
}

// decrypt returns the body for the content of the blob. Reading it fails with ErrDamaged if the content has changed.
func (r Reference) decrypt(content io.Reader) (io.Reader, error) {
	if !r.Encrypted() {
		return content, nil
	}
	body, err := sio.DecryptReader(content, r.cipher())
	return decrypted{body}, err
}

// decrypted tells a damaged blob from a store that fails.
type decrypted struct{ body io.Reader }

// Read implements io.Reader.
func (d decrypted) Read(p []byte) (int, error) {
	n, err := d.body.Read(p)
	if errors.As(err, new(sio.Error)) {
		err = ErrDamaged
	}
	return n, err
}
