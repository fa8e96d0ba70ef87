package backup

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	timeFormat    = "20060102T150405Z"
	partialSuffix = ".partial"
)

// name identifies a backup.
type name struct {
	cluster string
	time    time.Time // when the backup started, in whole seconds
	index   uint64    // of its last log entry
}

// String returns the name of the backup's file.
func (n name) String() string {
	return fmt.Sprintf("onced-%s-%s-%d.backup", n.cluster, n.time.UTC().Format(timeFormat), n.index)
}

// compare orders the backups of a cluster. The index comes first, because a clock can be wrong.
func (n name) compare(other name) int {
	return cmp.Or(cmp.Compare(n.index, other.index), n.time.Compare(other.time))
}

var nameFormat = regexp.MustCompile(`^onced-([0-9a-f]+)-(\w+)-(\d+)\.backup$`)

func parseName(file string) (n name, ok bool) {
	m := nameFormat.FindStringSubmatch(file)
	if m == nil {
		return n, false
	}
	n.cluster = m[1]
	n.time, _ = time.Parse(timeFormat, m[2]) // After an error, the comparison below fails.
	n.index, _ = strconv.ParseUint(m[3], 10, 64)
	return n, n.String() == file
}

// inventory lists one cluster's backups at a destination.
type inventory struct {
	verified   []name // oldest first
	unverified []name // have both a file and a partial file
	incomplete []name // have only a partial file
}

const listTimeout = time.Minute

// list returns the inventory of each cluster, by its ID.
func list(ctx context.Context, d Destination) (map[string]inventory, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	files, err := d.list(ctx)
	if err != nil {
		return nil, fmt.Errorf("listing %s: %w", d, err)
	}
	exists := map[string]bool{}
	for _, file := range files {
		exists[file] = true
	}
	clusters := map[string]inventory{}
	for _, file := range files {
		final, partial := strings.CutSuffix(file, partialSuffix)
		n, ok := parseName(final)
		if !ok {
			continue
		}
		found := clusters[n.cluster]
		switch {
		case partial && exists[final]:
			found.unverified = append(found.unverified, n)
		case partial:
			found.incomplete = append(found.incomplete, n)
		case !exists[file+partialSuffix]:
			found.verified = append(found.verified, n)
		}
		clusters[n.cluster] = found
	}
	for _, found := range clusters {
		slices.SortFunc(found.verified, name.compare)
	}
	return clusters, nil
}

// Newest returns the file of the newest backup. It returns an error if there are backups of several clusters, because
// the wrong one would lack keys.
func Newest(ctx context.Context, d Destination) (string, error) {
	clusters, err := list(ctx, d)
	if err != nil {
		return "", err
	}
	var newest []string
	for _, found := range clusters {
		if n := len(found.verified); n > 0 {
			newest = append(newest, found.verified[n-1].String())
		}
	}
	switch len(newest) {
	case 0:
		return "", fmt.Errorf("%s contains no scheduled backup", d)
	case 1:
		return newest[0], nil
	}
	slices.Sort(newest)
	return "", fmt.Errorf("%s contains backups of %d clusters, so name the one to restore; the newest of each are %s",
		d, len(newest), strings.Join(newest, ", "))
}
