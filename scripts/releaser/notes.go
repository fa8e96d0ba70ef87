package main

import (
	"cmp"
	"fmt"
	"log"
	"regexp"
	"runtime"
	"strings"
)

var relativeLink = regexp.MustCompile(`\]\(([^):]+)\)`)

func (r *release) writeNotes() error {
	changelog, err := r.read("CHANGELOG.md")
	if err != nil {
		return err
	}
	changes, err := changesOf(string(changelog), r.version)
	if err != nil {
		return err
	}
	// The notes are read outside the repository, where a relative link leads nowhere.
	changes = relativeLink.ReplaceAllString(changes, "]("+homepage+"/blob/"+r.commit+"/$1)")
	return r.write("RELEASE_NOTES.md", fmt.Appendf(nil, "# onced %s\n\n%s\n\nBuilt from commit %s with %s and %s.\n",
		r.version, changes, r.commit, runtime.Version(), cmp.Or(r.java, "without the Java client")))
}

// changesOf returns the version's section of the changelog. It falls back to the first section, which has the newest changes.
func changesOf(changelog string, v version) (string, error) {
	var newest string
	sections := map[string]string{}
	for _, section := range strings.Split(changelog, "\n## ")[1:] {
		heading, text, _ := strings.Cut(section, "\n")
		name, _, _ := strings.Cut(heading, " ") // a date can follow
		name = strings.TrimPrefix(strings.Trim(name, "[]"), "v")
		sections[name], newest = strings.TrimSpace(text), cmp.Or(newest, name)
	}
	changes, ok := sections[string(v)]
	if !ok {
		log.Printf("      CHANGELOG.md has no section for %s, so the notes repeat the section %q.", v, newest)
		changes = sections[newest]
	}
	if changes == "" {
		return "", fmt.Errorf("CHANGELOG.md lists no changes for this release; add them under the heading \"## %s\"", v)
	}
	return changes, nil
}
