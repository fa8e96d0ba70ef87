//go:build exhaustive

package store

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// TestChangedByteIsRefused changes each byte of a segment. Only the last append may be lost.
func TestChangedByteIsRefused(t *testing.T) {
	t.Parallel()
	for name, sizes := range map[string][]int{"one block": {100, 60, 100}, "several blocks": slices.Repeat([]int{150, 200, 250}, 60)} {
		t.Run(name, func(t *testing.T) {
			image, ends, entries := makeSegment(t, sizes...)
			segment := newestSegment(image)
			previous, end := ends[len(ends)-2], ends[len(ends)-1]
			step := max(1, end/250)
			for at := 0; at < end; at += step {
				for _, flip := range []byte{1, 1 << (at % 8)} {
					changed := slices.Clone(image[segment])
					changed[at] ^= flip
					l, err := openImage(t, image, segment, changed)
					switch {
					case err != nil && (at >= previous || !errors.Is(err, ErrDamaged) || strings.Contains(err.Error(), "\n")):
						t.Errorf("byte %d of %d changed: %v", at, end, err)
					case err == nil && l.bounds.next == uint64(len(entries)+1): // it means nothing
						checkLog(t, l.LogStore, entries)
					case err == nil && at < previous:
						t.Errorf("byte %d of %d changed: the log ends at %d", at, end, l.bounds.next-1)
					case err == nil:
						checkLog(t, l.LogStore, entries[:len(entries)-2])
					}
					if err == nil {
						l.mustClose()
					} else if _, err := openAgain(l); err == nil {
						t.Fatalf("byte %d changed: the second open succeeds", at)
					}
				}
			}
		})
	}
}

func openAgain(l *testLog) (*testLog, error) { return l, l.open() }
