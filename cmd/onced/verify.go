package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/verify"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/internal/usertext"
)

type verifyCommand struct {
	URL    string `arg:"" optional:"" help:"Where the sample request goes: the gateway of a staging service. Without it, only the file is checked."`
	Config string `required:"" placeholder:"FILE" help:"The configuration file of the node or the gateway."`
	Yes    bool   `help:"Do not ask for confirmation."`
	Output string `enum:"table,json" default:"table" placeholder:"FORMAT" help:"Format of the output: table or json (${default})."`

	Request      string   `group:"Sample request" short:"X" default:"POST" placeholder:"METHOD" help:"Method of the sample request (${default})."`
	Header       []string `group:"Sample request" short:"H" sep:"none" placeholder:"'NAME: VALUE'" help:"Header of the sample request, or @FILE with a header on each line. Can be repeated."`
	Data         []string `group:"Sample request" short:"d" xor:"body" sep:"none" placeholder:"BODY" help:"Body of the sample request, or @FILE. Several values are joined with &. The default Content-Type is that of a form."`
	JSON         string   `group:"Sample request" name:"json" xor:"body" placeholder:"BODY" help:"Like --data, with 'Content-Type: application/json'."`
	OtherAccount []string `group:"Sample request" sep:"none" placeholder:"'NAME: VALUE'" help:"A header that differs for a second account, or @FILE. Can be repeated."`
	OtherURL     string   `group:"Sample request" name:"other-url" placeholder:"URL" help:"The second account's URL, if the path names the account."`
	Order        []string `group:"Sample request" sep:"none" placeholder:"VALUE" help:"An unpaid order for {order}, if the route has a guard. Repeat it for each operation."`

	Upstream string        `group:"Connection" placeholder:"URL" help:"The service's address from this machine (upstream in the file)."`
	CA       string        `group:"Connection" name:"ca" placeholder:"FILE" help:"CA certificates for an https:// gateway, in PEM (the system's)."`
	Watch    time.Duration `group:"Connection" default:"10s" placeholder:"DURATION" help:"How long after lookup_after the command keeps looking up an operation that was not found (${default})."`
}

// Help returns the details for --help.
func (*verifyCommand) Help() string {
	return "With a URL, the command causes real operations, which it lists before it asks for confirmation:\n\n" +
		"  onced verify --config onced.yaml http://127.0.0.1:8080/charge --json '{\"amount\":100}' \\\n" +
		"    -H 'X-Account: test-1' --other-account 'X-Account: test-2'\n\n" +
		"The command sets the key's header itself. In the sample, {key} stands for a UUID and {number} for 15 digits, both new for each operation. " +
		"For a route with a guard, write {order} for its value: that is the next --order, or 15 new digits.\n\n" +
		"The exit code is 0 if all checks pass, 3 if some have warnings or were skipped, 1 if there are errors, and 2 if the file or a flag is invalid."
}

// verifyExit contains the errors that set the exit code of onced verify.
var verifyExit = map[verify.Level]error{verify.Skipped: cli.ExitCode(cli.ExitDegraded), verify.Warning: cli.ExitCode(cli.ExitDegraded), verify.Error: cli.ExitCode(cli.ExitFailed)}

// Run checks the file and, after a confirmation, the installation.
func (c *verifyCommand) Run(a *cli.App) error {
	var file verify.File
	var err error
	file.Config, file.Settings, err = config.CheckBlock(c.Config)
	report := &verifyReport{out: a.Stdout, json: c.Output == "json", width: len("cut connection")}
	if errors.Is(err, config.ErrNoBlock) && c.URL == "" {
		report.add(verify.Check{Name: "routes", Level: verify.Skipped, Summary: "the file has no gateway block; the names and types of its settings are valid"})
		return report.end()
	}
	var notes []verify.Check
	if errors.Is(err, config.ErrLacksFile) && c.URL == "" { // Secrets stay out of Git.
		notes = append(notes, verify.Check{Name: "files", Level: verify.Note, Summary: "not checked, because " + err.Error()})
	} else if err != nil {
		return cli.Refuse(err)
	}
	if c.URL == "" {
		if len(c.Header)+len(c.OtherAccount)+len(c.Data)+len(c.Order) > 0 || c.JSON+c.OtherURL != "" {
			return cli.Refuse(errors.New("the sample request has no URL; add one at the gateway, such as http://127.0.0.1:8080/charge"))
		}
		return report.printFile(append(notes, file.Check()...))
	}
	plan, err := c.plan(file)
	if err != nil {
		return cli.Refuse(disk.Explain(err))
	}
	if err := c.confirm(a, plan.Effects()); err != nil {
		return err
	}
	bar, waiting := terminal.NewBar(a.Stderr), ""
	plan.Run(a.Ctx, verify.Observer{
		Checked: func(check verify.Check) {
			bar.Finish()
			report.add(check)
		},
		Waiting: func(name string, elapsed, limit time.Duration) {
			if name != waiting {
				waiting = name
				bar.Begin(name, "")
			}
			bar.Show(elapsed.Seconds()/limit.Seconds(), fmt.Sprintf("looking for the operation for up to %s", limit.Round(time.Second)))
		},
	})
	if bar.Finish(); a.Ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return report.end()
}

// plan prepares the test that the flags describe.
func (c *verifyCommand) plan(file verify.File) (_ *verify.Plan, err error) {
	o := verify.Options{File: file, OtherURL: c.OtherURL, Orders: c.Order, Watch: c.Watch}
	if o.Sample, err = c.sample(); err != nil {
		return nil, err
	}
	if o.OtherHeader, err = readHeaders(c.OtherAccount); err != nil {
		return nil, fmt.Errorf("--other-account: %w", err)
	}
	if c.Watch < 0 {
		return nil, errors.New("--watch: must not be negative")
	}
	if c.OtherURL != "" && len(o.OtherHeader) == 0 {
		return nil, errors.New("--other-url: requires --other-account")
	}
	if o.Roots, err = certificate.Roots(c.CA); err != nil {
		return nil, fmt.Errorf("--ca: %w", err)
	}
	if c.Upstream != "" {
		if err := o.SetUpstream(c.Upstream); err != nil {
			return nil, fmt.Errorf("--upstream: %w", err)
		}
	}
	return verify.NewPlan(o)
}

// confirm prints the effects of a test, and returns an error unless they are accepted.
func (c *verifyCommand) confirm(a *cli.App, effects []string) error {
	if len(effects) == 0 {
		return nil
	}
	w := a.Stdout
	if c.Output == "json" {
		w = a.Stderr
	}
	fmt.Fprintf(w, "%s\n\n", strings.Join(effects, "\n"))
	if c.Yes {
		return nil
	}
	if !cli.IsTerminal(a.Stdin) {
		return cli.Refuse(errors.New("nothing was sent, because there is no terminal for the confirmation; to accept these operations, add --yes"))
	}
	fmt.Fprint(a.Stderr, "Type yes to run them: ")
	if answer := a.ReadLine(); answer != "yes" {
		return cli.Refuse(fmt.Errorf("nothing was sent, because %.80q is not yes", answer))
	}
	fmt.Fprintln(a.Stderr)
	return nil
}

// verifyReport prints the checks of onced verify. The JSON is the output of the command.
type verifyReport struct {
	Level  verify.Level   `json:"level"` // the worst of all checks
	Checks []verify.Check `json:"checks"`

	out   io.Writer
	json  bool
	width int // of the names
}

// printFile prints the result for a file alone.
func (r *verifyReport) printFile(checks []verify.Check) error {
	for _, c := range checks {
		r.width = max(r.width, len(c.Title()))
	}
	for _, c := range checks {
		r.add(c)
	}
	err := r.end()
	if !r.json {
		fmt.Fprintln(r.out, "Only the file was checked. To test the gateway and the service, add a sample request; see onced verify --help.")
	}
	return err
}

func (r *verifyReport) add(c verify.Check) {
	r.Checks = append(r.Checks, c)
	if r.json {
		return
	}
	fmt.Fprintf(r.out, "%-*s  %-7s  %s\n", r.width, cli.Printable(c.Title()), c.Level, cli.Printable(c.Summary))
	if c.Fix != "" {
		fmt.Fprintf(r.out, "%*s  %-7s  %s\n", r.width, "", "fix:", cli.Printable(c.Fix))
	}
}

// end prints the totals or the JSON, and returns the error for the exit code.
func (r *verifyReport) end() (err error) {
	r.Level = verify.Worst(r.Checks)
	if r.json {
		return cmp.Or(json.NewEncoder(r.out).Encode(r), verifyExit[r.Level])
	}
	n := map[verify.Level]int{}
	for _, c := range r.Checks {
		n[c.Level]++
	}
	_, err = fmt.Fprintf(r.out, "\n%d passed, %s, %s, %d skipped\n", n[verify.OK]+n[verify.Note],
		english.Plural(n[verify.Error], "error", ""), english.Plural(n[verify.Warning], "warning", ""), n[verify.Skipped])
	return cmp.Or(err, verifyExit[r.Level])
}

// sample returns the request that the flags describe.
func (c *verifyCommand) sample() (s verify.Sample, err error) {
	s = verify.Sample{Method: strings.ToUpper(strings.TrimSpace(c.Request)), URL: c.URL}
	if s.Header, err = readHeaders(c.Header); err != nil {
		return s, fmt.Errorf("--header: %w", err)
	}
	parts, contentType := c.Data, "application/x-www-form-urlencoded"
	if c.JSON != "" {
		parts, contentType = []string{c.JSON}, "application/json"
	}
	if len(parts) > 0 && s.Header["Content-Type"] == nil {
		s.Header.Set("Content-Type", contentType)
	}
	for i, part := range parts {
		if path, ok := strings.CutPrefix(part, "@"); ok {
			body, err := cli.ReadBodyFile(path, s.Header)
			if err != nil {
				return s, fmt.Errorf("the sample's body: %w", err)
			}
			parts[i] = string(body)
		}
	}
	s.Body = strings.Join(parts, "&")
	return s, nil
}

// readHeaders parses headers as curl takes them. Its errors do not contain values, which can be credentials.
func readHeaders(flags []string) (http.Header, error) {
	h := http.Header{}
	for _, flag := range flags {
		lines := strings.Split(strings.TrimSpace(flag), "\n")
		path, isFile := strings.CutPrefix(flag, "@")
		if isFile {
			text, err := usertext.Read(path)
			if err != nil {
				return nil, err
			}
			if len(text) > maxHeaderFile {
				return nil, fmt.Errorf("%s is larger than the limit of %d bytes", path, maxHeaderFile)
			}
			lines = usertext.Lines(text)
		}
		for i, line := range lines {
			name, value, ok := strings.Cut(line, ":")
			switch value = strings.TrimSpace(value); {
			case line == "":
			case ok && httpguts.ValidHeaderFieldName(name) && httpguts.ValidHeaderFieldValue(value):
				h.Add(name, value)
			case isFile:
				return nil, fmt.Errorf("%s:%d: %w", path, i+1, errInvalidHeader)
			default:
				return nil, errInvalidHeader
			}
		}
	}
	return h, nil
}

// maxHeaderFile is far more than a gateway accepts, in bytes.
const maxHeaderFile = 1 << 20

var errInvalidHeader = errors.New("invalid header: expected NAME: VALUE, such as 'X-Account: test-1'")
