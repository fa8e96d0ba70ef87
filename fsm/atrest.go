package fsm

import (
	"encoding/binary"
	"strings"

	"github.com/onced/onced/fsm/command"
)

// SecretsLevel is the feature level from which a cluster can encrypt its files, erase content, and store tokens.
const SecretsLevel = 8

// AtRest is what the cluster requires of the files of its nodes. Each node meets it in its own time, so no other command
// depends on it.
type AtRest struct {
	// KeyID identifies the key that encrypts new files, or is "" if the cluster does not encrypt them. It is no secret.
	KeyID    string
	KeySince int64 // when KeyID was set
	// EarlierKeys lists the IDs of the previous keys, newest first and separated by spaces. Older backups need those keys.
	EarlierKeys string
	// Erasures counts the commands that have erased content. When it changes, each node purges its files.
	Erasures uint64
}

const (
	atRestVersion  = 1
	maxEarlierKeys = 256
)

// Append appends the encoding of a to b.
func (a AtRest) Append(b []byte) []byte {
	b = appendBytes(append(b, atRestVersion), a.KeyID)
	b = appendInts(b, a.KeySince)
	b = appendBytes(b, a.EarlierKeys)
	return binary.AppendUvarint(b, a.Erasures)
}

// DecodeAtRest is the inverse of AtRest.Append.
func DecodeAtRest(b []byte) (AtRest, error) {
	d := decoder{b: b}
	version := d.byte()
	a := AtRest{KeyID: d.text(), KeySince: d.varint(), EarlierKeys: d.text(), Erasures: d.uvarint()}
	return a, d.finish("the requirements for files", version, atRestVersion)
}

// UseKeyCommand returns the command that replaces the cluster's encryption key. It has no effect unless that is still old.
func UseKeyCommand(old, id string) *command.Command {
	return &command.Command{Kind: &command.Command_UseKey{UseKey: &command.UseKey{Id: id, Replaces: old}}}
}

func (x executor) useKey(c *command.UseKey) {
	if meta := x.Meta(); meta.AtRest.KeyID == c.Replaces && c.Id != "" {
		if c.Replaces != "" {
			earlier := strings.Fields(c.Replaces + " " + meta.AtRest.EarlierKeys)
			meta.AtRest.EarlierKeys = strings.Join(earlier[:min(len(earlier), maxEarlierKeys)], " ")
		}
		meta.AtRest.KeyID, meta.AtRest.KeySince = c.Id, x.now
		x.PutMeta(meta)
	}
}

// requestPurge makes every node remove all that has been overwritten or deleted so far from its files.
func (x executor) requestPurge() {
	meta := x.Meta()
	meta.AtRest.Erasures++
	x.PutMeta(meta)
}
