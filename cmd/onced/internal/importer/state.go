package importer

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/usertext"
)

// State is the progress of an import.
type State struct {
	Digest    string    `json:"digest"` // of everything that must be the same to resume
	StartedAt time.Time `json:"started_at"`
	Position  string    `json:"position"`
	Counts
	Unguarded []Unguarded `json:"unguarded,omitempty"`

	file string
}

// NewState returns the state of an import that starts at the beginning. identity contains everything that determines
// what is imported, and where to.
func NewState(file string, identity ...string) *State {
	return &State{file: file, StartedAt: time.Now(), Digest: fmt.Sprintf("%x", sha256.Sum256([]byte(stored.Sprintf("%q", identity))))}
}

// Load replaces s with the state in its file. It returns an error if that belongs to another import.
func (s *State) Load() error {
	data, err := usertext.Read(s.file)
	if err != nil {
		return err
	}
	saved := State{file: s.file}
	if err := json.Unmarshal(data, &saved); err != nil {
		return fmt.Errorf("reading %s: %w", s.file, err)
	}
	if saved.Digest != s.Digest {
		return fmt.Errorf("%s belongs to other options, another cluster, or a source that was restarted or replaced", s.file)
	}
	*s = saved
	return nil
}

// Save replaces the file. It does not wait for the disk, because a lost state only repeats work.
func (s *State) Save() error {
	data, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if err := os.WriteFile(s.file+".tmp", data, 0o600); err != nil { // The position can be a key.
		return err
	}
	return os.Rename(s.file+".tmp", s.file)
}

func (s *State) addUnguarded(u Unguarded) {
	if i := slices.IndexFunc(s.Unguarded, func(o Unguarded) bool { return o.Route == u.Route && o.Lacks == u.Lacks }); i >= 0 {
		s.Unguarded[i].Entries += u.Entries
	} else {
		s.Unguarded = append(s.Unguarded, u)
	}
}

func (s *State) remove() error { return os.Remove(s.file) }
