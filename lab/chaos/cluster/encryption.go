//go:build linux

package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/leaks"
)

// keyFile returns the path of the encryption keys, which all nodes share.
func (c *Cluster) keyFile() string { return filepath.Join(c.options.Dir, "encryption-keys") }

// addKey puts a new key on the first line of the key file.
func (c *Cluster) addKey() error {
	var secret [crypt.KeyBytes]byte
	rand.Read(secret[:]) // It never returns an error.
	c.keys = slices.Insert(c.keys, 0, secret)
	var text strings.Builder
	for _, key := range c.keys {
		fmt.Fprintf(&text, "%x\n", key)
	}
	if err := os.WriteFile(c.keyFile()+".new", []byte(text.String()), 0o600); err != nil {
		return err
	}
	return os.Rename(c.keyFile()+".new", c.keyFile())
}

// PrepareRotation waits until all nodes agree on the current key, as an operator must. First, it replaces a node that has not
// noticed the damage to its table, because it would end while it rewrites its files, in the middle of the next fault.
func (c *Cluster) PrepareRotation(ctx context.Context, timeout time.Duration) error {
	for _, n := range c.Nodes() {
		if n.hasDamagedTable.Load() {
			if err := errors.Join(c.Replace(ctx, n), c.WaitReady(ctx, timeout)); err != nil {
				return err
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	current := crypt.NewKey(c.keys[0]).String()
	return harness.Poll(ctx, func() error {
		for _, n := range c.Nodes() {
			status, err := n.Status(ctx)
			if err != nil {
				return err
			}
			if status.Encryption == nil || status.Encryption.Key != current {
				return fmt.Errorf("the key %s has not taken over on %s within %s", current, n.Name, timeout)
			}
		}
		return nil
	})
}

// RotateKey begins a rotation of the encryption key, and removes the keys that the status shows as removable. It returns their
// number. All nodes must be running.
func (c *Cluster) RotateKey(ctx context.Context) (removed int, err error) {
	status, err := c.Nodes()[0].Status(ctx)
	if err != nil {
		return 0, err
	}
	if status.Encryption == nil {
		return 0, errors.New("the status shows no encryption")
	}
	before := len(c.keys)
	c.keys = slices.DeleteFunc(c.keys, func(secret [crypt.KeyBytes]byte) bool {
		return slices.ContainsFunc(status.Encryption.Keys, func(key admin.EncryptionKey) bool {
			return (key.State == admin.KeyRemovable || key.State == admin.KeyUnused) && key.ID == crypt.NewKey(secret).String()
		})
	})
	removed, err = before-len(c.keys), c.addKey()
	for _, n := range c.Nodes() {
		err = errors.Join(err, n.Signal(syscall.SIGHUP))
	}
	return removed, err
}

// CheckEncrypted returns an error if a text is in a file of a node.
func (c *Cluster) CheckEncrypted(text string) error {
	for _, n := range c.Nodes() {
		found, err := leaks.Search([]string{text}, n.Data)
		if err != nil {
			return err
		}
		if len(found) > 0 {
			return fmt.Errorf("%q is readable in %s", text, strings.Join(found[text], ", "))
		}
	}
	return nil
}
