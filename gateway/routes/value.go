package routes

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced/internal/usertext"
)

// Duration is a duration as written in the file, for example "30s". It remains text until Compile parses
// it, so that an error can name the option. "" means the default.
type Duration string

// parse returns the duration, or def for "". It returns an error unless the duration is between low and high.
func (d Duration) parse(def, low, high time.Duration) (time.Duration, error) {
	if d == "" {
		return def, nil
	}
	v, err := usertext.ParseDuration(string(d))
	if err != nil {
		return 0, err
	}
	if v < low || v > high {
		return 0, fmt.Errorf("%s is out of range: expected %s to %s", v, low, high)
	}
	return v, nil
}

// Count is a positive integer as written in the file. "" means the default.
type Count string

// parse returns the number, or def for "". It returns an error unless the number is between 1 and high.
func (c Count) parse(def, high int64) (int64, error) {
	if c == "" {
		return def, nil
	}
	n, err := strconv.ParseInt(string(c), 10, 64)
	if err != nil || n < 1 || n > high {
		return 0, fmt.Errorf("invalid number %q: expected 1 to %d", string(c), high)
	}
	return n, nil
}

// Size is a number of bytes as written in the file, for example "512KiB" or "65536". "" means the default.
type Size string

// parse returns the size in bytes, or def for "". It returns an error unless the size is between 1 and high.
func (s Size) parse(def, high int64) (int64, error) {
	if s == "" {
		return def, nil
	}
	n, err := usertext.ParseSize(string(s))
	if err != nil {
		return 0, err
	}
	if n < 1 || n > high {
		return 0, fmt.Errorf("%q is out of range: expected 1 to %d bytes", string(s), high)
	}
	return n, nil
}

// oneOf returns text if it is one of the choices, and the first choice for "".
func oneOf(text string, choices ...string) (string, error) {
	if text == "" {
		return choices[0], nil
	}
	if !slices.Contains(choices, text) {
		return "", fmt.Errorf("invalid value %q: expected one of %s", text, strings.Join(choices, ", "))
	}
	return text, nil
}

// optionError is an error in a configuration option.
type optionError struct {
	prefix string // of the error's text
	path   []any  // option names and list indexes, relative to the optionError that wraps this one
	err    error
}

// Error implements error.
func (e *optionError) Error() string { return e.prefix + e.err.Error() }

// Unwrap returns the cause.
func (e *optionError) Unwrap() error { return e.err }

// optionErr returns err as an error of an option, or nil if err is nil.
func optionErr(name string, err error) error {
	if err == nil {
		return nil
	}
	return &optionError{prefix: name + ": ", path: []any{name}, err: err}
}

// elementErr returns err as an error of an element in a list or a map. The text of err names the element.
func elementErr(element any, err error) error {
	return &optionError{path: []any{element}, err: err}
}

// ErrorPath returns the path of the option that caused an error of [Compile]. It consists of names and list
// indexes, such as "routes", 2, "lease". The option may be missing from the file. ErrorPath returns false if
// no option caused err.
func ErrorPath(err error) (path []any, ok bool) {
	for e := (*optionError)(nil); errors.As(err, &e); err = e.err {
		path, ok = append(path, e.path...), true
	}
	return path, ok
}

// checker keeps the first error of several options.
type checker struct{ err error }

// check records err as an error of the option name, unless there is an earlier error.
func (c *checker) check(name string, err error) {
	if c.err == nil {
		c.err = optionErr(name, err)
	}
}

// duration parses an option.
func (c *checker) duration(name string, d Duration, def, low, high time.Duration) time.Duration {
	v, err := d.parse(def, low, high)
	c.check(name, err)
	return v
}

// size parses an option.
func (c *checker) size(name string, s Size, def, high int64) int64 {
	v, err := s.parse(def, high)
	c.check(name, err)
	return v
}
