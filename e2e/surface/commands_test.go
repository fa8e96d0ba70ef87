//go:build e2e

package surface

import (
	"fmt"
	"go/ast"
	"go/types"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A command is what the help says about a command without subcommands.
type command struct {
	path      []string // such as keys, get
	flags     []commandFlag
	required  []string // flags, in the form --name=PLACEHOLDER
	arguments []string // <name> or [<name>]
}

type commandFlag struct {
	short, name string // with their dashes
	placeholder string // "" if the flag takes no value
}

func (c command) String() string { return "onced " + strings.Join(c.path, " ") }

var (
	commandInHelp = regexp.MustCompile(`(?m)^  ([a-z][a-z0-9-]*(?: [a-z][a-z0-9-]*)*)(?:  |$)`)
	flagInHelp    = regexp.MustCompile(`(?m)^ {2,6}(?:(-\w), )?(--[a-z0-9-]+)(?:=(\S+))?`)
	flagInUsage   = regexp.MustCompile(` (--[a-z0-9-]+=\w+)`)
	argument      = regexp.MustCompile(`\[?<[a-z-]+>`)
)

// readCommands returns the commands that the help lists, and those of the releases that still exist.
func (b *build) readCommands() (commands []command, err error) {
	help, err := output(nil, b.binary, "--help")
	if err != nil {
		return nil, err
	}
	var paths []string
	for _, m := range commandInHelp.FindAllStringSubmatch(help, -1) {
		paths = append(paths, m[1])
	}
	for _, item := range b.released["commands"] {
		if !strings.ContainsAny(item, ":") {
			paths = append(paths, strings.TrimPrefix(item, "onced "))
		}
	}
	for _, path := range sorted(paths) {
		c := command{path: strings.Fields(path)}
		help, err := output(nil, b.binary, slices.Concat(c.path, []string{"--help"})...)
		if err != nil {
			continue
		}
		usage, _, _ := strings.Cut(help, "\n")
		c.arguments = argument.FindAllString(usage, -1)
		for _, m := range flagInUsage.FindAllStringSubmatch(usage, -1) {
			c.required = append(c.required, m[1])
		}
		for _, m := range flagInHelp.FindAllStringSubmatch(help, -1) {
			c.flags = append(c.flags, commandFlag{m[1], m[2], m[3]})
		}
		c.flags = append(c.flags, b.hiddenFlags(c)...)
		commands = append(commands, c)
	}
	return commands, nil
}

// hiddenFlags returns the flags of the releases that a command accepts although its help does not list them.
func (b *build) hiddenFlags(c command) (hidden []commandFlag) {
	for _, item := range b.released["commands"] {
		word, ok := strings.CutPrefix(item, c.String()+": --")
		name, placeholder, _ := strings.Cut("--"+word, "=")
		if !ok || strings.Contains(word, " ") || slices.ContainsFunc(c.flags, func(f commandFlag) bool { return f.name == name }) {
			continue
		}
		// The parser reads all flags before it prints the help. It can refuse the value, but must know the name.
		_, err := output(nil, b.binary, slices.Concat(c.path, []string{"--" + word, "--help"})...)
		if err == nil || strings.Contains(err.Error(), "onced: "+name+": ") {
			hidden = append(hidden, commandFlag{name: name, placeholder: placeholder})
		}
	}
	return hidden
}

func listCommands(t *testing.T, b *build) (items []string) {
	for _, c := range get(t, b.commands) {
		items = append(items, c.String())
		add := func(format string, args ...any) { items = append(items, c.String()+": "+fmt.Sprintf(format, args...)) }
		for _, f := range c.flags {
			if f.placeholder == "" {
				add("%s", f.name)
			} else {
				add("%s=VALUE", f.name)
			}
			if f.short != "" {
				add("%s for %s", f.short, f.name)
			}
		}
		for i := range c.arguments {
			add("argument %d", i+1)
		}
		// A call of a release stays valid if it contains everything that is required today.
		required := c.requirements()
		add("requires at most [%s]", strings.Join(required, ", "))
		for _, item := range b.released["commands"] {
			if list, ok := strings.CutPrefix(item, c.String()+": requires at most ["); ok {
				allowed := strings.Split(strings.TrimSuffix(list, "]"), ", ")
				if !slices.ContainsFunc(required, func(r string) bool { return !slices.Contains(allowed, r) }) {
					items = append(items, item)
				}
			}
		}
	}
	return items
}

// requirements returns the flags and arguments that a call must have.
func (c command) requirements() (required []string) {
	for _, flag := range c.required {
		name, _, _ := strings.Cut(flag, "=")
		required = append(required, name)
	}
	for i, a := range c.arguments {
		if !strings.HasPrefix(a, "[") {
			required = append(required, fmt.Sprint("argument ", i+1))
		}
	}
	return sorted(required)
}

var variableName = regexp.MustCompile(`^"(ONCED_[A-Z_]*[A-Z])"$`)

// listVariables returns the variables that the source names, and those that the parser derives from the flags. The
// help shows neither.
func listVariables(t *testing.T, b *build) (items []string) {
	var overridden []string // fields with the tag env, from whose names no variable is derived
	var derived []string    // the other flags, which can have the same names in other commands
	for _, p := range b.program(t) {
		for _, file := range p.Syntax {
			for node := range ast.Preorder(file) {
				if literal, ok := node.(*ast.BasicLit); ok {
					if m := variableName.FindStringSubmatch(literal.Value); m != nil {
						items = append(items, m[1])
					}
				}
			}
		}
	}
	for _, s := range b.structs(t) {
		for i := range s.NumFields() {
			tag := reflect.StructTag(s.Tag(i))
			_, isArgument := tag.Lookup("arg")
			_, isCommand := tag.Lookup("cmd")
			if tag.Get("env") != "" {
				items = append(items, strings.Split(tag.Get("env"), ",")...)
				if !isArgument {
					overridden = append(overridden, flagKey(s.Field(i), tag))
				}
			} else if tag.Get("help") != "" && !isArgument && !isCommand {
				derived = append(derived, flagKey(s.Field(i), tag))
			}
		}
	}
	overridden = slices.DeleteFunc(overridden, func(key string) bool { return slices.Contains(derived, key) })
	if !strings.Contains(b.try(t, []string{"ONCED_ROLE=" + invalid}, "token", "new", "--tenant=a"), invalid) {
		return items // The parser does not derive variables.
	}
	for _, c := range get(t, b.commands) {
		for _, f := range c.flags {
			if f.name != "--help" && !slices.Contains(overridden, strings.ReplaceAll(f.name, "-", "")) {
				items = append(items, "ONCED_"+strings.ToUpper(strings.ReplaceAll(f.name[2:], "-", "_")))
			}
		}
	}
	return slices.DeleteFunc(items, func(name string) bool { return name == "-" })
}

// flagKey returns the name of a field's flag without any dashes.
func flagKey(field *types.Var, tag reflect.StructTag) string {
	if name := tag.Get("name"); name != "" {
		return strings.ReplaceAll(name, "-", "")
	}
	return strings.ToLower(field.Name())
}
