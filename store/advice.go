package store

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"

	"github.com/onced/onced/internal/disk"
)

// rejoinAdvice tells an operator what to do about a data directory that has lost data. The members cannot be read from
// such a directory, so the advice covers a single node too.
const rejoinAdvice = "move this data directory aside and keep it, because it may have the only copy of some keys. " +
	"If onced status shows a leader among the other members and no lost keys, start this node with --replace and its name. " +
	"If it is the only node, run onced restore with the newest backup before you start it; see docs/backup.md"

// explain adds the fix to an error that makes the data directory at path unusable. Only lost data gets rejoinAdvice. An
// error of the operating system says nothing about the data, which is intact once the cause is gone.
func explain(path string, work Work, err error) error {
	switch {
	case !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrBehind):
		return disk.ExplainIn(path, err)
	case work == WorkRestore || work == WorkMigrate: // The damage is in their source, and they say so.
		return err
	case strings.Contains(err.Error(), rejoinAdvice):
		return err
	}
	return fmt.Errorf("%w; %s", err, rejoinAdvice)
}

// systemFailed reports whether err is an error of the operating system, other than a missing file.
func systemFailed(err error) bool { return disk.Is(err) && !errors.Is(err, fs.ErrNotExist) }

// withErrno restores the error number that a library has turned into text, as Pebble and bbolt do in places.
func withErrno(err error) error {
	if err == nil || disk.Is(err) {
		return err
	}
	const maxErrno = 133 // of Linux; macOS has fewer
	for errno := syscall.Errno(1); errno <= maxErrno; errno++ {
		if strings.HasSuffix(err.Error(), ": "+errno.Error()) {
			return errnoError{err, errno}
		}
	}
	return err
}

// errnoError is an error whose text ends with that of errno.
type errnoError struct {
	error
	errno syscall.Errno
}

func (e errnoError) Unwrap() []error { return []error{e.error, e.errno} }
