//go:build e2e

package surface

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// removed contains the items of the release that are gone on purpose. The changelog must have a step for each.
var removed = []string{
	"docs/commands.md: onced members add",
	"docs/commands.md: onced members add: ADDRESS",
	"docs/commands.md: onced members add: ID",
	"docs/settings.md: Settings of a node: --log-store",
	"docs/settings.md: Settings of a node: log_store",
}

// moved maps items of the release to their new places in the reference.
var moved = map[string]string{
	"docs/commands.md: onced routes accept: --service": "docs/commands.md: Connection flags: --service",
}

// A place says where a line of a page is.
type place struct {
	chapter string // the last heading of level 2
	heading string // the last heading of any level
	part    string // the name of the generated part, or "" outside of one
}

// owners contains the pages of the reference, each with a function that returns what the items in a place belong to.
var owners = map[string]func(place) string{
	"docs/commands.md": func(p place) string { return p.heading },
	"docs/settings.md": func(p place) string { return p.chapter },
	"docs/routes.md":   func(p place) string { return p.part },
	"docs/api.md":      func(p place) string { return p.part },
	"docs/errors.md":   func(place) string { return "code" },
	"docs/alerts.md":   func(place) string { return "metric" },
}

var (
	heading     = regexp.MustCompile(`^(#+) (.*)`)
	partStart   = regexp.MustCompile(`^<!-- generated: (.*) -->`)
	firstCell   = regexp.MustCompile(`^\| (.*?) \|`)
	sharedItems = regexp.MustCompile(`^(?:The command also takes these flags|These settings are the same).*?: (.*)`)
	flagName    = regexp.MustCompile(`(?:^| )(--?\w[\w-]*)`)
	metricLabel = regexp.MustCompile(`^\{(.*)\}$`)
)

// itemsOf returns what the generated parts of the reference in dir list.
func itemsOf(t *testing.T, dir string) map[string]bool {
	items := map[string]bool{}
	for page, ownerOf := range owners {
		var at place
		text := readFiles(t, dir, page)[page]
		for line := range strings.SplitSeq(codeBlock.ReplaceAllString(text, ""), "\n") {
			at.advance(line)
			if at.part == "" || at.part == "old names" { // That table lists what is refused.
				continue
			}
			if heading.MatchString(line) && strings.HasPrefix(at.heading, "onced ") {
				items[page+": "+at.heading] = true
			}
			for _, name := range namesIn(line) {
				items[page+": "+ownerOf(at)+": "+name] = true
			}
		}
	}
	return items
}

// advance moves the place to the next line.
func (p *place) advance(line string) {
	if m := partStart.FindStringSubmatch(line); m != nil {
		p.part = m[1]
	}
	if line == "<!-- end -->" {
		p.part = ""
	}
	if m := heading.FindStringSubmatch(line); m != nil {
		p.heading = m[2]
		if m[1] == "##" {
			p.chapter = m[2]
		}
	}
}

// namesIn returns the names that a heading, a row of a table, or a list of shared flags defines.
func namesIn(line string) (names []string) {
	if strings.Contains(line, "(#connection-flags)") {
		return []string{"the connection flags"}
	}
	var spans []string
	for _, definition := range []*regexp.Regexp{heading, firstCell, sharedItems} {
		if m := definition.FindStringSubmatch(line); m != nil {
			spans = spansIn(m[len(m)-1])
		}
	}
	for _, span := range spans {
		labels := metricLabel.FindStringSubmatch(span)
		switch {
		case labels != nil:
			for label := range strings.SplitSeq(labels[1], ",") {
				names = append(names, spans[0]+"{"+label+"}")
			}
		case strings.HasPrefix(span, "-"): // The placeholder can change.
			for _, m := range flagName.FindAllStringSubmatch(span, -1) {
				names = append(names, m[1])
			}
		default: // An argument can become optional.
			names = append(names, strings.Trim(span, "[]"))
		}
	}
	return names
}

// TestTables compares the release's reference with the current one, which TestReference keeps equal to the code.
func TestTables(t *testing.T) {
	old, current := itemsOf(t, testenv.Source(t, release)), itemsOf(t, workingTree)
	for _, item := range slices.Sorted(maps.Keys(old)) {
		if !current[item] && !current[moved[item]] && !slices.Contains(removed, item) {
			t.Errorf("%q is gone", item)
		}
	}
	for _, item := range removed {
		if !old[item] || current[item] {
			t.Errorf("%q was not removed since the release; take it out of the list", item)
		}
	}
	wantChecked(t, len(old), "items")
}
