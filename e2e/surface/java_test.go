//go:build e2e

package surface

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// listJava compiles a copy of the library, so that the classes of an earlier build cannot hide a loss.
func listJava(t *testing.T, b *build) []string {
	testenv.Programs(t, "javac", "mvn")
	source, dir := filepath.Join(b.source, "clients/java"), t.TempDir()
	if !exists(source) {
		return nil
	}
	must(t, os.CopyFS(dir, os.DirFS(source)))
	must(t, os.RemoveAll(filepath.Join(dir, "target")))
	env := []string{"MAVEN_OPTS=" + os.Getenv("MAVEN_OPTS") + " -XX:TieredStopAtLevel=1"}
	_, err := output(env, "mvn", "--batch-mode", "--quiet", "--file", dir, "compile")
	must(t, err)
	args := []string{"-protected", "-constants"}
	must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".class" {
			args = append(args, path)
		}
		return err
	}))
	out, err := output(nil, "javap", args...)
	must(t, err)
	return javaItems(strings.ReplaceAll(out, "synchronized ", ""))
}

// javaType matches a public type in the output of javap: its modifiers, kind, name, the rest of that line, and its members.
var javaType = regexp.MustCompile(`(?m)^public (.*?)(class|interface) ([\w.$]+)(.*) \{\n((?:  .*\n)*)`)

// javaItems returns the items in the output of javap.
func javaItems(javap string) (items []string) {
	for _, m := range javaType.FindAllStringSubmatch(javap, -1) {
		modifiers, kind, name := m[1], m[2], m[3]
		header, interfaces, _ := strings.Cut(m[4], " implements ")
		items = append(items, name+": "+kind+header)
		for implemented := range strings.FieldsFuncSeq(interfaces, func(r rune) bool { return r == ',' }) {
			items = append(items, name+": implements "+strings.TrimSpace(implemented))
		}
		var abstract []string
		for _, member := range lines(m[5]) {
			member = strings.Trim(member, " ;")
			items = append(items, name+": "+member)
			if strings.Contains(member, " abstract ") {
				abstract = append(abstract, member)
			}
		}
		if !strings.Contains(modifiers, "final") { // A new abstract method breaks subclasses and lambdas.
			items = append(items, name+": a subtype needs only {"+strings.Join(sorted(abstract), "; ")+"}")
		}
	}
	return items
}

func TestJavaChanges(t *testing.T) {
	testenv.Processes(t)
	const old = `public class a.Client implements a.Closer {
  public void run(int);
}
public interface a.Work<T> {
  public abstract T get();
}
class a.Hidden {
  public void help();
}
`
	for _, c := range []struct {
		from, to string
		breaks   bool
	}{
		{"run(int)", "run(long)", true},
		{"run(int)", "run(int) throws a.Failure", true},
		{"public class", "class", true},
		{"public class", "public final class", true},
		{" implements a.Closer", "", true},
		{"get();", "get();\n  public abstract void undo();", true},
		{"get();", "get();\n  public default void undo();", false},
		{"a.Closer", "a.Flusher,a.Closer", false},
		{"help", "assist", false},
	} {
		offered := javaItems(strings.Replace(old, c.from, c.to, 1))
		lost := slices.DeleteFunc(javaItems(old), func(item string) bool { return slices.Contains(offered, item) })
		if (len(lost) > 0) != c.breaks {
			t.Errorf("replacing %q with %q loses %q", c.from, c.to, lost)
		}
	}
}
