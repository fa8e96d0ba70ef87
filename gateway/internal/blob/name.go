package blob

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"regexp"
	"time"
)

// Name is the name of a blob: the hour (UTC) in which it can be deleted, a slash, and 64 random hexadecimal
// digits. The hour allows a sweep to find old blobs without reading them.
type Name string

const hourFormat = "2006010215"

var nameFormat = regexp.MustCompile(`^[0-9]{10}/[0-9a-f]{64}$`)

// NewName returns a name for a blob that can be deleted after due.
func NewName(due time.Time) Name {
	var id [32]byte
	rand.Read(id[:]) // never fails
	hour := due.UTC().Add(time.Hour - 1).Truncate(time.Hour)
	return Name(hour.Format(hourFormat) + "/" + hex.EncodeToString(id[:]))
}

// ParseName returns text as a Name, or an error if it is not one.
func ParseName(text string) (Name, error) {
	if !nameFormat.MatchString(text) {
		return "", fmt.Errorf("invalid blob name %.100q", text)
	}
	_, err := ParseHour(text[:len(hourFormat)])
	return Name(text), err
}

// Hour returns the first part of the name.
func (n Name) Hour() string { return string(n[:len(hourFormat)]) }

// ParseHour parses the first part of a name.
func ParseHour(text string) (time.Time, error) {
	t, err := time.Parse(hourFormat, text)
	if err != nil || t.Format(hourFormat) != text {
		return time.Time{}, fmt.Errorf("invalid hour %.40q in a blob name", text)
	}
	return t, nil
}
