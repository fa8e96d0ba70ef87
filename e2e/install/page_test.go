//go:build e2e && long

package install

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// page runs the marked blocks of docs/production.md in the operator's terminal.
type page struct {
	t        *testing.T
	terminal shell
	text     string
	blocks   map[string]string // by the name in their mark
	used     map[string]bool
	steps    int // the commands, copies, and edits so far
}

var markedBlock = regexp.MustCompile("(?s)<!-- step: ([^\n]+) -->\n( *)```\\w+\n(.*?) *```")

func readPage(t *testing.T, terminal shell) *page {
	text := host(t, root(t)).run("cat docs/production.md")
	p := &page{t: t, terminal: terminal, text: text, blocks: map[string]string{}, used: map[string]bool{}}
	for _, m := range markedBlock.FindAllStringSubmatch(text, -1) {
		name, indent, code := m[1], m[2], m[3]
		p.blocks[name] = strings.TrimSpace(strings.ReplaceAll(code, "\n"+indent, "\n"))
	}
	if len(p.blocks) != strings.Count(text, "<!-- step") {
		t.Fatal("each mark in docs/production.md needs its own name, and a block in the next line")
	}
	return p
}

// block returns a marked block. The replacements are pairs of an old and a new text.
func (p *page) block(name string, replacements ...string) string {
	p.t.Helper()
	if p.blocks[name] == "" {
		p.t.Fatalf("docs/production.md has no step %q", name)
	}
	p.used[name] = true
	return strings.NewReplacer(replacements...).Replace(p.blocks[name])
}

// step runs a marked block, and returns its output.
func (p *page) step(name string, replacements ...string) string {
	p.t.Helper()
	return p.enter(p.block(name, replacements...))
}

// inline runs a command that a sentence contains.
func (p *page) inline(command string) string {
	p.t.Helper()
	if !strings.Contains(p.text, "`"+command+"`") {
		p.t.Fatalf("docs/production.md does not mention %q", command)
	}
	return p.enter(command)
}

// decoration matches what programs print only to a terminal: the progress of scp, fonts, and carriage returns.
var decoration = regexp.MustCompile(`.*ETA.*\n?|\x1b\[[0-9;]*m|\r`)

// enter runs commands and counts them. Their variables remain for later commands.
func (p *page) enter(commands string) string {
	p.t.Helper()
	// Unlike set -e, the trap also notices a failure before && or ||.
	output := p.terminal.run(`exec 2>&1 3>/tmp/commands
		trap '(($? == 0)) || exit 1; printf "%%s\0" "$BASH_COMMAND" >&3' DEBUG
		%s
		trap - DEBUG
		export -p | sed -n '/ ONCED_/p' >"$BASH_ENV"`, commands)
	for command := range strings.SplitSeq(p.terminal.run("cat /tmp/commands"), "\x00") {
		p.steps += countSteps(command)
	}
	output = decoration.ReplaceAllString(output, "")
	p.t.Logf("$ %s\n%s", commands, output)
	return output
}

var separator = regexp.MustCompile(`&&|\|\|?|;`)

// countSteps returns the number of steps in a simple command. That of ssh is the number of remote commands.
func countSteps(command string) int {
	program, _, _ := strings.Cut(command, " ")
	switch {
	case slices.Contains([]string{"", "for", "trap"}, program):
		return 0
	case program == "ssh":
		return len(separator.Split(command, -1))
	}
	return 1
}

func (p *page) checkSteps(limit int, goal string) {
	p.t.Helper()
	p.t.Logf("counted production: %d steps to %s", p.steps, goal)
	if p.steps > limit {
		p.t.Errorf("it takes more than %d steps to %s", limit, goal)
	}
}

func (p *page) checkAllUsed() {
	for name := range p.blocks {
		if !p.used[name] {
			p.t.Errorf("the step %q of docs/production.md was not run", name)
		}
	}
}
