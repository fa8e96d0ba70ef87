package main

import (
	"fmt"
	"log"
	"runtime"
	"strings"
)

func (r *release) writeNotes() error {
	changelog, err := r.read("CHANGELOG.md")
	if err != nil {
		return err
	}
	changes, err := changesOf(string(changelog), r.version)
	if err != nil {
		return err
	}
	return r.write("RELEASE_NOTES.md", fmt.Appendf(nil, "# onced %s\n\n%s\n\nBuilt from commit %s with %s.\n",
		r.version, changes, r.commit, runtime.Version()))
}

// changesOf returns the version's section of the changelog. It falls back to the unreleased changes.
func changesOf(changelog string, v version) (string, error) {
	sections := map[string]string{}
	for _, section := range strings.Split(changelog, "\n## ")[1:] {
		heading, text, _ := strings.Cut(section, "\n")
		name, _, _ := strings.Cut(heading, " ") // a date can follow
		sections[strings.Trim(name, "[]v")] = strings.TrimSpace(text)
	}
	changes, ok := sections[string(v)]
	if !ok {
		log.Printf("      CHANGELOG.md has no section for %s, so the notes list the unreleased changes.", v)
		changes = sections["Unreleased"]
	}
	if changes == "" {
		return "", fmt.Errorf("CHANGELOG.md lists no changes for this release; add them under the heading \"## %s\"", v)
	}
	return changes, nil
}
