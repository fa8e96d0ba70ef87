package cli

import (
	"errors"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/store"
)

// KeyFileFlag is the flag of commands that open a data directory or a backup.
type KeyFileFlag struct {
	EncryptionKeyFile string `placeholder:"FILE" help:"The nodes' key file, if the data is encrypted."`
}

// OfflineError returns a refusal if the data directory was not changed because of its state.
func OfflineError(err error) error {
	if cluster.Refused(err) || errors.Is(err, store.ErrNotEmpty) || errors.Is(err, store.ErrLocked) ||
		errors.As(err, new(*crypt.MissingKeyError)) {
		return Refuse(err)
	}
	return err
}
