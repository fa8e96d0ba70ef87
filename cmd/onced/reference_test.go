package main

import (
	"cmp"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/lab/reference"
)

// TestReference checks the generated parts of the pages on commands, settings, and alerts.
func TestReference(t *testing.T) {
	m := manual{root: modelOf(t, &commands{}), connection: modelOf(t, &cli.ClusterFlags{}).Flags[1:]} // without --help
	for _, c := range descendants(m.root) {
		m.names = append(m.names, commandName(c))
	}
	t.Run("commands", m.checkCommands)
	t.Run("settings", m.checkSettings)
	t.Run("alerts", checkAlerts)
	t.Run("embedded alerts", checkEmbeddedAlerts)
}

// checkEmbeddedAlerts checks the copy that onced init writes. Go cannot embed a file from another directory.
func checkEmbeddedAlerts(t *testing.T) {
	const embedded = "internal/setupcmd/alerts.yaml"
	want := readFile(t, root+"/deploy/alerts.yaml")
	if os.Getenv("ONCED_WRITE_REFERENCE") != "" {
		if err := os.WriteFile(embedded, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if readFile(t, embedded) != want {
		t.Errorf("%s is stale; run scripts/reference", embedded)
	}
}

// manual renders the definitions of the command line as Markdown.
type manual struct {
	root       *kong.Node
	connection []*kong.Flag // of all commands that use a running cluster
	names      []string     // of all commands
}

// guides contains the page that explains when and how to use a command.
var guides = map[string]string{
	"init": "production.md", "connect": "production.md#connect-your-service", "reconnect": "production.md#restore-a-backup",
	"renew": "production.md#renew-the-certificates", "retire": "production.md#change-a-service",
	"serve": "cluster.md", "gateway": "gateway.md", "verify": "rollout.md", "token": "security.md#api-tokens",
	"status": "cluster.md", "doctor": "cluster.md", "routes": "changes.md",
	"gap": "changes.md#gaps", "members": "cluster.md#add-a-node", "move": "cluster.md#move-nodes", "upgrade": "upgrade.md", "migrate": "upgrade-old.md#from-010",
	"backup": "backup.md", "import": "import.md", "export": "import.md", "restore": "production.md#restore-a-backup",
	"recover": "backup.md#recover-from-a-lost-majority", "dev": "gateway.md#try-it",
	"keys get": "troubleshooting.md#was-this-customer-charged", "keys list": "guards.md#labels",
	"keys resolve": "troubleshooting.md#a-key-is-stuck", "keys resume": "troubleshooting.md#a-named-operation-has-stopped",
	"keys allow": "guards.md#allow-another-payment", "keys erase": "erasure.md",
}

// guideLink returns "" if the command has no guide.
func guideLink(c *kong.Node) string {
	target, ok := guides[strings.TrimPrefix(commandName(c), "onced ")]
	if !ok {
		return ""
	}
	page, _, _ := strings.Cut(target, "#")
	return fmt.Sprintf("[%s](%s)", page, target)
}

func modelOf(t *testing.T, grammar any) *kong.Node {
	t.Helper()
	parser, err := newParser(grammar)
	if err != nil {
		t.Fatal(err)
	}
	removeHidden(parser.Model.Node)
	return parser.Model.Node
}

// removeHidden removes the commands that the help does not show.
func removeHidden(parent *kong.Node) {
	parent.Children = slices.DeleteFunc(parent.Children, func(c *kong.Node) bool { return c.Hidden })
	for _, c := range parent.Children {
		removeHidden(c)
	}
}

// descendants returns the commands below parent, each followed by its subcommands.
func descendants(parent *kong.Node) (all []*kong.Node) {
	for _, c := range parent.Children {
		all = append(append(all, c), descendants(c)...)
	}
	return all
}

func commandName(c *kong.Node) string {
	if c.Parent == nil {
		return c.Name
	}
	return commandName(c.Parent) + " " + c.Name
}

func commandLink(c *kong.Node) string {
	return fmt.Sprintf("[`%s`](#%s)", c.Name, strings.ReplaceAll(commandName(c), " ", "-"))
}

func (m manual) checkCommands(t *testing.T) {
	var groups []string
	links, paragraphs := map[string][]string{}, map[string][]string{}
	for _, c := range m.root.Children {
		group := c.Group.Title
		if links[group] == nil {
			groups = append(groups, group)
		}
		links[group] = append(links[group], commandLink(c))
		paragraphs[group] = append(paragraphs[group], m.command(c, nil)...)
	}
	var overview, sections []string
	for _, group := range groups {
		overview = append(overview, "- **"+group+":** "+strings.Join(links[group], ", "))
		sections = append(append(sections, "## "+group), paragraphs[group]...)
	}
	const page = root + "/docs/commands.md"
	reference.Check(t, page, "overview", strings.Join(overview, "\n"))
	reference.Check(t, page, "connection", m.flagTable(nil, m.connection))
	reference.Check(t, page, "commands", strings.Join(sections, "\n\n"))
}

// maxRepeatedFlags is the number of flags that a subcommand's table repeats from the first subcommand. With more, it links there.
const maxRepeatedFlags = 4

// command returns the paragraphs for c and its subcommands. They leave out the flags that c's parent has explained.
func (m manual) command(c *kong.Node, explained []*kong.Flag) []string {
	text := []string{strings.Repeat("#", 3+c.Depth()) + " " + commandName(c), m.markdown(c.Help)}
	if link := guideLink(c); link != "" {
		text[1] += " See " + link + "."
	}
	for paragraph := range strings.SplitSeq(c.Detail, "\n\n") {
		if strings.HasPrefix(paragraph, "  ") {
			text = append(text, "```text\n"+strings.ReplaceAll(paragraph[2:], "\n  ", "\n")+"\n```")
		} else if paragraph != "" {
			text = append(text, m.markdown(paragraph))
		}
	}
	switch c.Target.Interface().(type) {
	case serveCommand, moveCommand:
		return append(text, "The flags are the [settings of a node](settings.md#settings-of-a-node).")
	case gatewayCommand:
		return append(text, "The flags are the [settings of a gateway](settings.md#settings-of-a-gateway).")
	}

	flags, subject := c.Flags, "The command takes"
	if len(c.Children) > 1 {
		flags, subject = c.Children[0].Flags, "Each subcommand takes"
		var links []string
		for _, sub := range c.Children {
			flags, links = shared(flags, sub.Flags), append(links, commandLink(sub))
		}
		text = append(text, "Subcommands: "+strings.Join(links, ", ")+".")
	}
	own := without(flags, explained)
	var takes []string
	if len(without(m.connection, own)) == 0 {
		own, takes = without(own, m.connection), append(takes, "the [connection flags](#connection-flags)")
	}
	var repeated string
	if first := c.Parent.Children[0]; c != first && c.Parent != m.root && len(shared(own, first.Flags)) > maxRepeatedFlags {
		repeated = fmt.Sprintf("The command also takes these flags of %s: %s.", commandLink(first), flagNames(shared(own, first.Flags)))
		own = without(own, first.Flags)
	}
	table := m.flagTable(c.Positional, own)
	if table != "" && len(c.Children) > 0 {
		takes = append(takes, "these flags")
	}
	if takes != nil {
		text = append(text, subject+" "+strings.Join(takes, ", and ")+".")
	}
	if table != "" {
		text = append(text, table)
	}
	if repeated != "" {
		text = append(text, repeated)
	}
	for _, sub := range c.Children {
		text = append(text, m.command(sub, flags)...)
	}
	return text
}

// without returns the flags that others does not have with the same meaning.
func without(flags, others []*kong.Flag) []*kong.Flag {
	return slices.DeleteFunc(slices.Clone(flags), func(f *kong.Flag) bool {
		return slices.ContainsFunc(others, func(o *kong.Flag) bool { return o.Name == f.Name && o.Help == f.Help })
	})
}

func shared(flags, others []*kong.Flag) []*kong.Flag { return without(flags, without(flags, others)) }

func flagNames(flags []*kong.Flag) string {
	var names []string
	for _, f := range flags {
		names = append(names, "`--"+f.Name+"`")
	}
	return strings.Join(names, ", ")
}

// flagTable returns "" if there is nothing to list.
func (m manual) flagTable(arguments []*kong.Positional, flags []*kong.Flag) string {
	rows := [][]string{{"Flag", "Description"}}
	for _, a := range arguments {
		rows[0][0] = "Argument or flag"
		name := strings.ToUpper(a.Name)
		if a.IsSlice() {
			name += "..."
		}
		if !a.Required {
			name = "[" + name + "]"
		}
		rows = append(rows, []string{"`" + name + "`", m.markdown(a.Help)})
	}
	for _, f := range flags {
		if f.Hidden {
			continue
		}
		name := "--" + f.Name
		if f.Short != 0 {
			name = fmt.Sprintf("-%c, %s", f.Short, name)
		}
		if !f.IsBool() {
			name += " " + f.PlaceHolder
		}
		help, fallback := m.splitDefault(f.Help)
		switch {
		case fallback != "":
			help += " Default: " + fallback + "."
		case f.Required && len(f.Xor) > 0:
			others := slices.DeleteFunc(slices.Clone(flags), func(o *kong.Flag) bool { return o == f || !slices.Equal(o.Xor, f.Xor) })
			help += " Required without " + flagNames(others) + "."
		case f.Required:
			help += " Required."
		}
		if len(f.Envs) == 0 {
			help += " No environment variable."
		}
		rows = append(rows, []string{"`" + name + "`", help})
	}
	if len(rows) == 1 {
		return ""
	}
	return strings.TrimSpace(reference.Table(rows))
}

func (m manual) markdown(help string) string { return reference.Help(help, m.names...) }

var defaultInHelp = regexp.MustCompile(`^(.*) \(([^()]+)\)\.$`)

// splitDefault separates a help text from the default value in its final parentheses, and converts both to Markdown.
// fallback is empty if the text names no default.
func (m manual) splitDefault(help string) (text, fallback string) {
	match := defaultInHelp.FindStringSubmatch(help)
	if match == nil {
		return m.markdown(help), ""
	}
	text, fallback = m.markdown(match[1]+"."), match[2]
	switch {
	case fallback == "required":
		return text + " Required.", ""
	case strings.Contains(fallback, " ") || slices.Contains([]string{"off", "unlimited", "never"}, fallback):
		return text, m.markdown(fallback)
	}
	return text, "`" + fallback + "`"
}

func (m manual) checkSettings(t *testing.T) {
	const page = root + "/docs/settings.md"
	header := []string{"Key and flag", "Default", "Description"}
	groups, ofNode := map[string][][]string{}, map[string][]string{}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[config.Serve]()) {
		if _, hidden := field.Tag.Lookup("hidden"); hidden {
			continue
		}
		if row := m.setting(t, field); row != nil {
			group := cmp.Or(field.Tag.Get("group"), "General")
			groups[group], ofNode[field.Name] = append(groups[group], row), row
		}
	}
	for group, rows := range groups {
		reference.Check(t, page, group, reference.Table(slices.Insert(rows, 0, header)))
	}

	rows, same := [][]string{header}, []string{}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[config.Gateway]()) {
		switch row := m.setting(t, field); {
		case row == nil:
		case slices.Equal(row, ofNode[field.Name]):
			same = append(same, strings.Fields(row[0])[0])
		default:
			rows = append(rows, row)
		}
	}
	reference.Check(t, page, "onced gateway", reference.Table(rows)+"\nThese settings are the same as for a node: "+strings.Join(same, ", ")+".")
}

// setting returns the row for a field of the configuration, or nil if the field is not a setting. It reads the tags itself,
// because the parser does not know the settings that exist only in the file.
func (m manual) setting(t *testing.T, field reflect.StructField) []string {
	key, flag := "`"+field.Tag.Get("yaml")+"`", "`--"+field.Tag.Get("name")+"`"
	name := key + " " + flag
	switch noKey, noFlag := key == "`-`", field.Tag.Get("kong") == "-"; {
	case noKey && noFlag:
		return nil
	case noKey:
		name = flag + " (not in the file)"
	case noFlag:
		name = key + " (only in the file)"
	}
	help, fallback := m.splitDefault(strings.ReplaceAll(field.Tag.Get("help"), "${default}", field.Tag.Get("default")))
	if value := field.Tag.Get("default"); help == "" || value != "" && fallback != "`"+value+"`" {
		t.Errorf("%s needs a help text, with its default in parentheses at the end", name)
	}
	if field.Type.Kind() == reflect.Bool {
		fallback = "`false`"
	}
	return []string{name, cmp.Or(fallback, "none"), help}
}

func checkAlerts(t *testing.T) {
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert       string
				Labels      struct{ Severity string }
				Annotations struct{ Summary, Description string }
			}
		}
	}
	if err := yaml.Unmarshal([]byte(readFile(t, root+"/deploy/alerts.yaml")), &file); err != nil {
		t.Fatal(err)
	}
	label := regexp.MustCompile(`\{\{ \$labels\.(\w+) \}\}`)
	bySeverity := map[string]string{}
	for _, group := range file.Groups {
		for _, r := range group.Rules {
			bySeverity[r.Labels.Severity] += fmt.Sprintf("### %s\n\n**%s**\n\n%s\n\n", r.Alert,
				reference.Help(label.ReplaceAllString(r.Annotations.Summary, "'<$1>'")),
				strings.ReplaceAll(r.Annotations.Description, "](docs/", "]("))
		}
	}
	for severity, text := range bySeverity {
		reference.Check(t, root+"/docs/alerts.md", severity, text)
	}
}
