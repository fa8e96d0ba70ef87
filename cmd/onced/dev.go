package main

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/alecthomas/kong"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/server"
	"github.com/onced/onced/gateway"
	gatewayroutes "github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/terminal"
)

type devCommand struct {
	Upstream string   `required:"" placeholder:"URL" help:"Your service, such as http://localhost:3000."`
	Protect  []string `required:"" sep:"none" placeholder:"ROUTE" help:"A route to protect, such as 'POST /charge'. Repeat the flag to protect more routes."`
}

// Run runs a node with a gateway until a signal arrives. Its data directory is temporary.
func (c *devCommand) Run(a *cli.App) error {
	// The directory must be removed even if the terminal is closed, or if the reader of the output has exited.
	ctx, stop := signal.NotifyContext(a.Ctx, syscall.SIGHUP)
	defer stop()
	signal.Ignore(syscall.SIGPIPE)
	settings, err := c.settings()
	if err != nil {
		return cli.Refuse(err)
	}
	if settings.DataDir, err = os.MkdirTemp("", "onced-dev-"); err != nil {
		return cli.Refuse(disk.Explain(err))
	}
	defer os.RemoveAll(settings.DataDir)
	requests := &requestLog{w: a.Guard(terminal.Raw(a.Stdout)), color: terminal.SupportsColor(a.Stdout), hints: map[string]bool{}}
	p := serverProcess(a, a.NewLogger("error", settings.LogFormat), nil) // Warnings and other messages are for the operator of a cluster.
	exit := p.Exit
	p.Exit = func(err error) {
		os.RemoveAll(settings.DataDir)
		exit(err)
	}
	listener, err := listenForGateway(defaultGatewayPort, c.Upstream)
	if err != nil {
		return cli.Refuse(disk.Explain(err))
	}
	settings.GatewayAddr, settings.Gateway.Addr = listener.Addr().String(), listener.Addr().String()
	err = server.RunNode(ctx, p, server.Node{
		Settings:        settings,
		GatewayListener: listener,
		Observe:         requests.print,
		Ready: func(consoleURL string) {
			c.welcome(a.Guard(a.Stdout), listener.Addr().(*net.TCPAddr), consoleURL)
		},
	})
	if ctx.Err() != nil {
		return nil // Requests that Ctrl-C has cut off are not a failure.
	}
	return err
}

// settings returns the default settings of a node, with a gateway for the flags.
func (c *devCommand) settings() (config.Serve, error) {
	var parsed config.Serve
	parser, err := kong.New(&parsed)
	if err == nil {
		_, err = parser.Parse([]string{"--shutdown-delay=0s"}) // sets the defaults of all other settings
	}
	if err != nil {
		return parsed, err
	}
	parsed.NodeID, parsed.HTTPAddr, parsed.ClusterAddr, parsed.GatewayAddr = "dev", "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	parsed.DrainTimeout = time.Second // Nobody needs the keys afterwards.
	parsed.Gateway = &gateway.Config{Upstream: c.Upstream, Tenant: "single"}
	for _, match := range c.Protect {
		parsed.Gateway.Routes = append(parsed.Gateway.Routes, gateway.Route{Match: config.CleanRequest(match)})
	}
	settings, err := config.Load(parsed, func(string) bool { return false })
	if err != nil { // It names the options of a configuration file.
		if _, reason, ok := strings.Cut(err.Error(), "gateway: upstream: "); ok {
			err = fmt.Errorf("--upstream: %s", reason)
		} else if _, reason, ok := strings.Cut(err.Error(), ": match: "); ok {
			err = fmt.Errorf("--protect: %s", reason)
		}
	}
	return settings, err
}

const defaultGatewayPort = 8080

// listenForGateway listens on loopback at the first port, or at the next one that no other program uses. The port of
// the upstream counts as used, because the upstream may start later.
func listenForGateway(first int, upstream string) (net.Listener, error) {
	for port := first; port < first+100; port++ {
		suffix := fmt.Sprintf(":%d", port)
		if strings.HasSuffix(strings.TrimRight(upstream, "/"), suffix) || accepts("localhost"+suffix) {
			continue
		}
		if listener, err := net.Listen("tcp", "127.0.0.1"+suffix); err == nil {
			return listener, nil
		}
	}
	return net.Listen("tcp", "127.0.0.1:0")
}

// accepts reports whether a program accepts connections at addr.
func accepts(addr string) bool {
	conn, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

// welcome explains how to use the gateway.
func (c *devCommand) welcome(w io.Writer, address *net.TCPAddr, consoleURL string) {
	gateway := "http://" + address.String()
	if address.Port != defaultGatewayPort {
		fmt.Fprintf(w, "Port %d is in use, so the gateway uses port %d.\n", defaultGatewayPort, address.Port)
	}
	fmt.Fprintf(w, "Send requests to %s instead of %s.\n", gateway, c.Upstream)
	fmt.Fprintf(w, "Protected: %s. Other requests pass through.\n", strings.Join(c.Protect, ", "))
	fmt.Fprintf(w, "The console at %s shows the keys and their outcomes.\n", consoleURL)
	fmt.Fprint(w, c.upstreamNotice())
	method, path, ok := strings.Cut(c.Protect[0], " ")
	if !ok {
		method, path = http.MethodPost, c.Protect[0]
	}
	fmt.Fprintf(w, "\nTo try it, replace {} with the body of a valid request, and run this command twice:\n\n  curl -i -X %s %s%s -H \"Idempotency-Key: test-1\" -H \"Content-Type: application/json\" -d \"{}\"\n\n",
		method, gateway, gatewayroutes.ExamplePath(path))
}

// upstreamNotice returns a line that says what to do if the service does not accept connections, or "" if it does.
func (c *devCommand) upstreamNotice() string {
	u, err := url.Parse(c.Upstream)
	if err != nil {
		return ""
	}
	host, port := u.Hostname(), cmp.Or(u.Port(), u.Scheme)
	if accepts(net.JoinHostPort(host, port)) {
		return ""
	}
	if host == "localhost" || net.ParseIP(host).IsLoopback() {
		for _, other := range []string{"127.0.0.1", "::1"} { // Many services listen on only one of them.
			if addr := net.JoinHostPort(other, port); accepts(addr) {
				return fmt.Sprintf("%s does not accept connections, but %s://%s does. Restart onced with that address.\n", c.Upstream, u.Scheme, addr)
			}
		}
	}
	return fmt.Sprintf("%s does not accept connections yet. Start your service when you are ready.\n", c.Upstream)
}

// requestLog prints a line for each protected request.
type requestLog struct {
	w     io.Writer // does not escape, because of the colors
	color bool

	mu           sync.Mutex
	request, key int             // widths of the columns, which grow with their content
	hints        map[string]bool // unprotected requests that were reported
}

const maxHints = 20 // A service can have any number of paths.

// print prints the result of a request.
func (l *requestLog) print(e gateway.Event) {
	if e.Request == nil || strings.HasPrefix(e.Request.URL.Path, "/.onced/") {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	request, now := e.Request.Method+" "+e.Request.URL.EscapedPath(), time.Now().Format(time.TimeOnly)
	if e.Outcome == gateway.Passed {
		if method := e.Request.Method; (method == http.MethodPost || method == http.MethodPatch) && !l.hints[request] && len(l.hints) < maxHints {
			l.hints[request] = true
			fmt.Fprintln(l.w, l.paint("2", now+"  "+request+"  is not protected, because it matches no --protect"))
		}
		return
	}
	route := e.Request.Method + " " + e.Route[strings.Index(e.Route, " /")+1:] // The path can contain a secret.
	outcome, color, reason := string(e.Outcome), "33", e.Reason
	switch e.Outcome {
	case gateway.Executed:
		color = "32"
	case gateway.Replayed:
		color = "36"
	case gateway.Unknown:
		color = "31"
		if e.Status == http.StatusConflict { // a retry
			outcome, reason = string(gateway.Refused), "the operation may have happened, so it does not run again"
		}
	case gateway.Released:
		reason = "nothing happened, so the key can be used again"
	case gateway.InProgress, gateway.Conflict:
		outcome = string(gateway.Refused)
	}
	reason, _, _ = strings.Cut(cli.OneLine(reason), "; ") // The client receives the rest, which is advice.
	if reason == "" {
		reason = max(e.Duration.Round(time.Millisecond), time.Millisecond).String()
	}
	fmt.Fprintf(l.w, "%s  %s  %s  %s  %d  %s\n", now, column(route, &l.request), column(cmp.Or(string(e.Key), "-"), &l.key),
		l.paint(color, fmt.Sprintf("%-8s", outcome)), e.Status, cli.Printable(reason))
}

// column shortens a long text, and pads a short one to the width of its column. It adjusts the width.
func column(text string, width *int) string {
	text = cli.ShortenKey(text)
	*width = max(*width, utf8.RuneCountInString(text))
	return fmt.Sprintf("%-*s", *width, text)
}

// paint adds an ANSI color on terminals.
func (l *requestLog) paint(color, text string) string {
	if !l.color {
		return text
	}
	return "\x1b[" + color + "m" + text + "\x1b[0m"
}
