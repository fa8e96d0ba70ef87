package setupcmd

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/usertext"
)

// recordFile is in the directory of settings. It has the digest of each file as the last folder had it, by which install
// tells an edit on the machine from one in the folder. Copies of the files would keep old secrets on the disk.
// It also has the entries of noteOrder.
const recordFile = ".installed"

// update is what an installation changes in the directory of settings.
type update struct {
	dir         string
	names       []string // of the folder's files that belong in dir
	current     files
	changed     files
	kept        []string          // the files that were edited on the machine
	record      map[string]string // the next content of recordFile
	revisionKey string            // in record; a node and a service can share dir
	added       []string          // the names of new API tokens
	revoked     []string          // the names of API tokens that stop working
	moved       bool              // the cluster's ID or its addresses have changed
	edited      bool              // other settings have changed, which a reload does not apply
}

// digest does not depend on managedKeys, on the layout of YAML, or on how a text was saved.
func digest(name string, content []byte) string {
	if isYAML(name) {
		return digest("", plain(content, managedKeys...))
	}
	return lineDigest(name, content)
}

var managedLines = regexp.MustCompile(`(?m)^(` + strings.Join(managedKeys, "|") + `) *[:=].*\n?`)

// lineDigest is like digest, but depends on the layout of YAML. A recordFile of 1.3.0 has it for all files.
func lineDigest(name string, content []byte) string {
	if text, err := usertext.DecodeSecrets(content); err == nil {
		content = text
	}
	if isSettings(name) {
		content = managedLines.ReplaceAll(content, nil)
	}
	return fmt.Sprintf("%x", sha256.Sum256(content))
}

// planUpdate returns an error if the folder would undo an edit on the machine, such as a new route or a revoked token.
func planUpdate(f folder) (*update, error) {
	u := &update{dir: f.layout.SettingsDir(), current: files{}, changed: files{}, record: map[string]string{}}
	u.revisionKey = "revision of " + f.node + f.service
	if content, err := usertext.Read(u.dir + "/" + recordFile); err == nil {
		_ = json.Unmarshal(content, &u.record) // Without the digests, each difference is refused.
	}
	// Skip the files that the settings do not mention. They can be secrets left over from an earlier copy of another folder.
	settings := slices.Concat(f.files[nodeFile], f.files[gatewayFile], f.files[serviceFile])
	for _, name := range f.files.names() {
		if !isSettings(name) && !bytes.Contains(settings, []byte(u.dir+"/"+name)) {
			continue
		}
		if err := u.plan(name, f.files[name]); err != nil {
			return nil, err
		}
	}
	return u, nil
}

// plan decides about one file, given its content in the folder.
func (u *update) plan(name string, next []byte) error {
	path := filepath.Join(u.dir, name)
	last := u.record[name]
	isLast := func(content []byte) bool { return digest(name, content) == last || lineDigest(name, content) == last }
	u.record[name] = digest(name, next)
	u.names = append(u.names, name)
	current, err := readFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		u.changed[name] = next
		return nil
	} else if err != nil {
		return err
	}
	u.current[name] = current
	relocated := current
	if isSettings(name) {
		if relocated, err = withManaged(name, current, next); err != nil {
			return fmt.Errorf("%s: %w; correct or delete that file", path, err)
		}
		u.moved = u.moved || isYAML(name) && !bytes.Equal(plain(relocated), plain(current))
	}
	switch same := digest(name, current) == u.record[name]; {
	case same && !isSettings(name): // Another encoding must not change a secret.
		next = current
	case same:
	case isLast(current):
		reloaded := append([]string{"gateway"}, managedKeys...)
		u.edited = u.edited || isYAML(name) && !bytes.Equal(plain(current, reloaded...), plain(next, reloaded...))
	case isLast(next):
		u.kept = append(u.kept, name)
		next = relocated
	default:
		return fmt.Errorf("%s was edited or written on this machine, and the folder has other changes of it; "+
			"add this machine's changes to the folder's %s, copy that file over this one, and run the command again", path, name)
	}
	if name == "tokens" {
		u.added, u.revoked = tokensOnlyIn(next, current), tokensOnlyIn(current, next)
	}
	if !bytes.Equal(next, current) {
		u.changed[name] = next
	}
	return nil
}

// tokensOnlyIn returns the last word, which is the name, of each token in a file that the other file lacks.
func tokensOnlyIn(file, other []byte) (names []string) {
	others := secretsIn("tokens", other)
	for _, line := range usertext.Lines(file) {
		if words := strings.Fields(strings.TrimSuffix(line, " "+tokens.PrivateMark)); len(words) > 0 && !others[words[0]] {
			names = append(names, words[len(words)-1])
		}
	}
	return names
}

// apply lets only root write the files, and only the group of o read their secrets.
func (u *update) apply(o owner) error {
	if !exists(u.dir) {
		if err := errors.Join(os.MkdirAll(u.dir, 0o755), os.Chmod(u.dir, 0o755)); err != nil { // Chmod overrides the umask.
			return err
		}
	}
	for _, name := range u.names {
		path, mode := filepath.Join(u.dir, name), fs.FileMode(0o640)
		if name == "ca.crt" { // The service's own user needs it.
			mode = 0o644
		}
		var err error
		if content, ok := u.changed[name]; ok {
			err = writeFile(path, content, mode, o.group)
		} else { // An operator may have copied the file there.
			err = errors.Join(os.Chown(path, -1, o.group), os.Chmod(path, mode))
		}
		if err != nil {
			return err
		}
	}
	record, _ := json.Marshal(u.record) // It has only strings.
	return writeFile(u.dir+"/"+recordFile, record, 0o600, -1)
}

func (u *update) print(w io.Writer) {
	if len(u.changed) == 0 {
		fmt.Fprintf(w, "%s is up to date.\n", u.dir)
	} else {
		fmt.Fprintf(w, "Installed in %s: %s.\n", u.dir, strings.Join(u.changed.names(), ", "))
	}
	if len(u.added)+len(u.revoked) > 0 {
		fmt.Fprintf(w, "API tokens added: %q, revoked: %q.\n", u.added, u.revoked)
	}
	if len(u.kept) > 0 {
		fmt.Fprintf(w, "Kept this machine's edits of %s. Copy them to the setup folder too, or a new machine will lack them.\n", strings.Join(u.kept, ", "))
	}
}
