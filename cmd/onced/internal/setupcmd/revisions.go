package setupcmd

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/usertext"
)

// This file tells an older copy of a folder from a newer one. A counter could not, because commands also run in older copies.

// revisionsFile is in the folder of a node or a service. It has a line for each command that has changed the folder.
const revisionsFile = "revisions"

// save writes files to the setup folder, and adds a revision to each folder of a machine that they change.
func (s *setup) save(f files, command string) error {
	revision := fmt.Sprintf("onced %s at %s (%s)", command, time.Now().UTC().Format(time.RFC3339), rand.Text()[:10])
	changed := map[string]bool{}
	for name, content := range f {
		if old, _ := readFile(s.path(name)); !bytes.Equal(old, content) {
			changed[path.Dir(name)] = true
		}
	}
	delete(changed, ".")
	delete(changed, "prometheus")
	for folder := range changed {
		name := folder + "/" + revisionsFile
		history, err := readFile(s.path(name))
		if err != nil {
			history, _ = readFile(s.path(s.archiveOf(folder), name)) // A new service continues that of a retired one.
			history = append(history, f[name]...)                    // A new node has a copy of another node's.
		}
		f[name] = appendLine(history, revision)
	}
	return f.write(s.dir)
}

// revision returns the last one, or "".
func (f folder) revision() string {
	history := bytes.TrimSpace(f.files[revisionsFile])
	return string(history[bytes.LastIndexByte(history, '\n')+1:])
}

// checkOrder returns an error if the folder is older than the one that the machine was last installed from.
func (u *update) checkOrder(f folder) error {
	var sign string
	switch installed := u.record[u.revisionKey]; {
	case u.current[nodeFile] == nil && u.current[serviceFile] == nil:
	case !bytes.Contains(f.files[revisionsFile], []byte(installed)):
		sign = "it lacks the changes of " + installed
	case u.returning() != "":
		sign = "it brings back what an earlier installation has removed from " + u.returning()
	case u.lostService(f) != "":
		sign = "it lacks the token of " + u.lostService(f) + ", which onced retire has not removed"
	}
	if sign == "" {
		return nil
	}
	return errors.New("this looks like an older copy of the folder, because " + sign + ". " +
		"Repeat your change in the current setup folder. To go back on purpose, add --force")
}

// secretsIn returns the digests of the secrets in a file. Edits of those leave no revision, but no edit returns to an earlier one.
func secretsIn(name string, content []byte) map[string]bool {
	digests := map[string]bool{}
	if name == "tokens" {
		for _, line := range usertext.Lines(content) {
			if words := strings.Fields(line); len(words) > 0 {
				digests[words[0]] = true
			}
		}
	} else if slices.Contains([]string{"secret", keysFile, "tls.key"}, name) && content != nil {
		digests[digest(name, content)] = true
	}
	return digests
}

// returning returns the name of a file that gets a secret back, or "".
func (u *update) returning() string {
	for _, name := range u.changed.names() {
		present := secretsIn(name, u.current[name])
		for d := range secretsIn(name, u.changed[name]) {
			if u.record[d] == name && !present[d] {
				return name
			}
		}
	}
	return ""
}

// noteOrder records the folder's revision. If an edit has left that as it was, it records the secrets that the edit replaces.
// After a step back, those may return.
func (u *update) noteOrder(f folder, back bool) {
	isEdit := u.record[u.revisionKey] == f.revision() && !back
	u.record[u.revisionKey] = f.revision()
	for name := range u.changed {
		for d := range secretsIn(name, u.current[name]) {
			if isEdit {
				u.record[d] = name
			} else {
				delete(u.record, d)
			}
		}
	}
}

// lostService returns the name of a service whose last token the update removes, or "". It returns none that a revision names,
// because then the folder is newer than the service. Without that, nothing tells a removal from an older copy.
func (u *update) lostService(f folder) string {
	current, currentErr := tokens.Parse(u.current["tokens"])
	next, nextErr := tokens.Parse(u.changed["tokens"])
	if u.changed["tokens"] == nil || currentErr != nil || nextErr != nil {
		return ""
	}
	remains := map[string]bool{}
	for _, c := range next.Credentials() {
		remains[c.Tenant] = true
	}
	for _, c := range current.Credentials() {
		isNamed := bytes.Contains(f.files[revisionsFile], []byte(" "+strings.TrimSuffix(c.Name, replacedSuffix)+" at "))
		if c.Roles == tokens.RoleGateway && !remains[c.Tenant] && !isNamed {
			return c.Name
		}
	}
	return ""
}
