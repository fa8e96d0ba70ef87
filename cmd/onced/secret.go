package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
)

type secretCommand struct {
	File string `arg:"" help:"File to create. An existing file is kept."`
}

// Run writes 256 random bits to the file in hexadecimal.
func (c *secretCommand) Run(a *app) error {
	file, err := os.OpenFile(c.File, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, fs.ErrExist) {
		if info, err := os.Stat(c.File); err == nil && info.Mode().IsRegular() && info.Size() == 0 {
			return refusal{fmt.Errorf("%s exists, but is empty; delete it, and run the command again", c.File)}
		}
		fmt.Fprintf(a.stdout, "%s already exists and was not changed\n", c.File)
		return nil
	}
	if err != nil {
		return refusal{err}
	}
	secret := make([]byte, 32)
	rand.Read(secret) // It never returns an error.
	_, err = fmt.Fprintf(file, "%x\n", secret)
	return errors.Join(err, file.Sync(), file.Close())
}
