package backup

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

// Keys returns which encryption keys the verified backups at the destination need, including those of other clusters, from which
// this one may have been restored. It is nil unless Config.ListKeys is set, and does not wait for the destination.
func (s *Scheduler) Keys() []admin.BackupsFor {
	keys := *s.keys.Load()
	var groups []admin.BackupsFor
	oldestFirst := func(a, b name) int { return cmp.Or(a.time.Compare(b.time), a.compare(b)) }
	for _, n := range slices.SortedFunc(maps.Keys(keys), oldestFirst) {
		i := slices.IndexFunc(groups, func(g admin.BackupsFor) bool { return g.Key == keys[n] })
		if i < 0 {
			i, groups = len(groups), append(groups, admin.BackupsFor{Key: keys[n], Location: s.cfg.Destination.String()})
		}
		groups[i].Count, groups[i].Newest = groups[i].Count+1, n.String()
	}
	return groups
}

// updateKeys reads the beginning of each backup that it has not seen yet. A backup never changes.
func (s *Scheduler) updateKeys(ctx context.Context) {
	if !s.cfg.ListKeys {
		return
	}
	clusters, err := list(ctx, s.cfg.Destination)
	if err != nil { // The schedule reports that.
		return
	}
	keys := map[name]string{}
	for _, found := range clusters {
		for _, n := range found.verified {
			key, known := (*s.keys.Load())[n]
			if !known {
				if key, err = s.readKey(ctx, n); err != nil {
					s.cfg.Logger.Warn("cannot tell which encryption key a backup needs", "file", n.String(), "error", err)
					continue
				}
			}
			keys[n] = key
		}
	}
	s.keys.Store(&keys)
}

func (s *Scheduler) readKey(ctx context.Context, n name) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	file, _, err := s.cfg.Destination.Open(ctx, n.String())
	if err != nil {
		return "", err
	}
	defer file.Close()
	return store.BackupKey(file)
}
