package admin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
)

// Encryption describes the encryption at rest of a cluster. Keys appear only by their IDs.
type Encryption struct {
	Key     string        `json:"key,omitempty"`     // encrypts new data; "" until all members have the same first key
	Since   onced.Instant `json:"since,omitzero"`    // when Key took over
	Earlier []string      `json:"earlier,omitempty"` // the keys before it, newest first

	// Assess sets the other fields.

	// Complete means that every member is known to have only files with Key.
	Complete bool `json:"complete"`
	// Keys are those in the members' key files, those that a scheduled backup needs, and the previous one. Key comes first.
	Keys []EncryptionKey `json:"keys"`
	// Waiting says why no key, or not the newest one, has taken over; "" if nothing is waiting.
	Waiting string `json:"waiting,omitempty"`
}

// EncryptionKey is the state of a key.
type EncryptionKey struct {
	ID      string       `json:"id"` // "" for data that is not encrypted
	State   KeyState     `json:"state"`
	Nodes   []string     `json:"nodes,omitempty"` // for KeyNeeded and for plain data, the members whose files may have it
	Down    []string     `json:"down,omitempty"`  // for KeyNeeded, the members that cannot tell
	Backups []BackupsFor `json:"backups,omitempty"`
}

// KeyState says whether an encryption key is in use.
type KeyState string

// The states of an encryption key.
const (
	KeyWrites    KeyState = "writes"    // it encrypts new data
	KeyWaiting   KeyState = "waiting"   // it is the first key of some members, but not of all
	KeyNeeded    KeyState = "needed"    // some members may have files with it
	KeyUnused    KeyState = "unused"    // it is on a later line of a key file, and has never been the cluster's key
	KeyRemovable KeyState = "removable" // it is in a key file, but no member needs it
	KeyRemoved   KeyState = "removed"   // only backups can need it
)

// MemberEncryption is what a member with a key file reports about it.
type MemberEncryption struct {
	Keys    []string     `json:"keys"`   // in the order of the file
	InUse   []string     `json:"in_use"` // by its table and its log; "" stands for plain data
	Backups []BackupsFor `json:"backups,omitempty"`
}

// BackupsFor describes the backups in one place that need one key.
type BackupsFor struct {
	Key      string `json:"key"`      // "" for backups that are not encrypted
	Location string `json:"location"` // a directory or a bucket
	Count    int    `json:"count"`
	Newest   string `json:"newest"` // the name of a file
}

// firstKey returns the first key of the member's file, or "".
func (m Member) firstKey() string {
	if m.Encryption == nil || len(m.Encryption.Keys) == 0 {
		return ""
	}
	return m.Encryption.Keys[0]
}

// NextEncryptionKey returns the first key of the members if they all have the same one. If they differ and one of them has a
// new first key, waiting explains what keeps it from replacing current.
func NextEncryptionKey(members []Member, current string) (key, waiting string) {
	nodes, wanted := map[string][]string{}, false
	for _, m := range members {
		has := "no encryption_key_file"
		switch key = m.firstKey(); {
		case m.Down():
			has = "not responded"
		case key != "":
			has, wanted = "the first key "+key, wanted || key != current
		}
		nodes[has] = append(nodes[has], m.ID)
	}
	if len(nodes) == 1 {
		return key, ""
	}
	if !wanted {
		return "", ""
	}
	var parts []string
	for has, ids := range nodes {
		verb := " has "
		if slices.Sort(ids); len(ids) > 1 {
			verb = " have "
		}
		parts = append(parts, strings.Join(ids, " and ")+verb+has)
	}
	slices.Sort(parts)
	return "", fmt.Sprintf("a key takes over once it is the first one on all members, but %s; "+
		"give all of them the same file, with every key that one of them has now, and send SIGHUP", strings.Join(parts, ", and "))
}

// assessEncryption completes s.Encryption, or leaves it nil if nothing uses a key.
func (s *ClusterStatus) assessEncryption() {
	e := Encryption{}
	if s.Encryption != nil {
		e.Key, e.Since, e.Earlier = s.Encryption.Key, s.Encryption.Since, s.Encryption.Earlier
	}
	ids := append([]string{e.Key}, e.Earlier[:min(len(e.Earlier), 1)]...)
	for _, m := range s.Members {
		if m.Encryption != nil {
			ids = slices.Concat(ids, m.Encryption.Keys, m.Encryption.InUse)
			for _, b := range m.Encryption.Backups {
				ids = append(ids, b.Key)
			}
		}
	}
	if !slices.ContainsFunc(ids, func(id string) bool { return id != "" }) {
		return
	}
	e.Complete = e.Key != "" && !slices.ContainsFunc(s.Members, func(m Member) bool {
		return m.Encryption == nil || !slices.Equal(m.Encryption.InUse, []string{e.Key})
	})
	for i, id := range ids {
		if slices.Index(ids, id) != i {
			continue
		}
		if key := s.assessKey(id, &e); id != "" || key.State != KeyRemoved || len(key.Backups) > 0 {
			e.Keys = append(e.Keys, key)
		}
	}
	next, waiting := NextEncryptionKey(s.Members, e.Key)
	if e.Waiting = waiting; next != "" && next != e.Key {
		e.Waiting = "all members have the first key " + next + ", which takes over in a moment"
	}
	if waiting != "" && s.hasSeveralNewKeys(e.Key) && !slices.Contains(s.Problems, waiting) {
		s.addProblem("%s", waiting)
	}
	s.Encryption = &e
}

// hasSeveralNewKeys reports whether the members want to replace current with different keys. That is always a mistake, because
// a rolling restart or a rotation brings only one.
func (s *ClusterStatus) hasSeveralNewKeys(current string) bool {
	keys := map[string]bool{}
	for _, m := range s.Members {
		if key := m.firstKey(); key != "" && key != current {
			keys[key] = true
		}
	}
	return len(keys) > 1
}

func (s *ClusterStatus) assessKey(id string, cluster *Encryption) EncryptionKey {
	key, inFile, first := EncryptionKey{ID: id}, false, false
	for _, m := range s.Members {
		e := m.Encryption
		if e == nil {
			if m.Down() {
				key.Down = append(key.Down, m.ID)
			} else if id == "" {
				key.Nodes = append(key.Nodes, m.ID)
			}
			continue
		}
		inFile, first = inFile || slices.Contains(e.Keys, id), first || m.firstKey() == id
		if slices.Contains(e.InUse, id) {
			key.Nodes = append(key.Nodes, m.ID)
		}
		for _, b := range e.Backups {
			if b.Key == id && !slices.Contains(key.Backups, b) { // Members can share a location.
				key.Backups = append(key.Backups, b)
			}
		}
	}
	slices.Sort(key.Nodes)
	slices.Sort(key.Down)
	switch {
	case id == "" && cluster.Key == "" && len(key.Nodes) > 0: // Members that started with a key already use it.
		key.State, key.Down = KeyWrites, nil
	case id != "" && id == cluster.Key:
		key.State, key.Nodes, key.Down = KeyWrites, nil, nil
	case first:
		key.State, key.Nodes, key.Down = KeyWaiting, nil, nil
	case len(key.Nodes)+len(key.Down) > 0:
		key.State = KeyNeeded
	case inFile && len(key.Backups) == 0 && !slices.Contains(cluster.Earlier, id):
		key.State = KeyUnused
	case inFile:
		key.State = KeyRemovable
	default:
		key.State = KeyRemoved
	}
	return key
}

// Describe returns the state of a key of e for an operator, in one or more sentences without a final period.
func (e *Encryption) Describe(k EncryptionKey) string {
	since, text := e.Since.Time().UTC().Format(time.RFC3339), ""
	switch nodes := strings.Join(k.Nodes, ", "); {
	case k.State == KeyWrites && k.ID == "":
		return "new data is NOT encrypted on " + nodes
	case k.State == KeyWrites:
		return "encrypts new data since " + since
	case k.State == KeyWaiting:
		return "waits until it is the first key on all members"
	case k.State == KeyUnused:
		return "has never been the cluster's key; to rotate to it, move it to the FIRST line"
	case k.State == KeyNeeded && len(k.Nodes) == 0:
		text = "cannot be checked until " + strings.Join(k.Down, ", ") + " responds again"
	case k.State == KeyNeeded && k.ID == "":
		text = "may still be in the files of " + nodes
	case k.State == KeyNeeded:
		text = "keep it: the files of " + nodes + " may still need it"
	case k.State == KeyRemovable:
		text = "can be removed from the key files"
	case k.ID == "":
		text = "has left the nodes"
	default:
		text = "is in no key file"
	}
	var backups []string
	for _, b := range k.Backups {
		backups = append(backups, fmt.Sprintf("%d in %s, up to %s", b.Count, b.Location, b.Newest))
	}
	switch {
	case len(backups) > 0 && k.ID == "":
		text += "; backups that are not encrypted: " + strings.Join(backups, ", and ")
	case len(backups) > 0:
		text += "; keep a copy for these backups: " + strings.Join(backups, ", and ")
	}
	if slices.Contains(e.Earlier, k.ID) {
		text += "; a manual backup from before " + since + " can need it"
	}
	return text
}
