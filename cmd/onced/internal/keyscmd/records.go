package keyscmd

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/wire"
)

// printRecord prints a record and its history as a table or as JSON.
func printRecord(a *cli.App, c *cli.ClusterFlags, r onced.Record, h admin.KeyHistory) error {
	if r.OrderStatus == onced.OrderPaid { // Its response is only a placeholder.
		r.Response = nil
	}
	if c.JSON() {
		_, err := fmt.Fprintf(a.Stdout, "%s\n", recordJSON(r, h))
		return err
	}
	now := time.Now()
	story := storyOf(r, h, now)
	t := cli.NewTable(a.Stdout)
	row := func(name, value string) {
		if value != "" {
			fmt.Fprintf(t, "%s\t%s\n", name, value)
		}
	}
	date := func(name string, i onced.Instant) {
		if i != 0 {
			row(name, formatInstant(i, now))
		}
	}
	row("key", cli.Printable(string(r.Key)))
	row("scope", cli.Printable(r.Scope))
	row("tenant", cli.Printable(r.Tenant))
	if s := r.Step; s != nil {
		row("step", cli.Printable(s.Name))
		row("operation", cli.Printable(string(s.Key))+"; to see it, run "+keyCommand("get", onced.ID{Tenant: r.Tenant, Scope: s.Scope, Key: s.Key}, ""))
	}
	row("state", stateName(r))
	row("summary", sentenceText(story.Headline, now))
	for _, detail := range story.Details {
		if r.UnknownReason == "" || detail.Value != r.UnknownReason { // It has its own row.
			row("", sentenceText(detail, now))
		}
	}
	if r.State != onced.StateAbsent {
		row("attempt", fmt.Sprint(attemptNumber(r)))
		row("token", fmt.Sprint(uint64(r.Token)))
		row("owner", cli.Printable(r.Owner))
		if r.Operation != nil {
			row("operation", cli.Printable(r.Operation.Name))
			date("resume due", r.Operation.ResumeAt)
		}
		row("route", cli.Printable(r.Route))
		row("request", cli.Printable(r.Request))
		row("fingerprint", cli.Printable(r.Fingerprint))
		if r.Lookup != nil {
			row("lookup", cli.Printable(r.Lookup.Name))
			row("account", cli.Printable(r.Lookup.Account))
		}
		cli.PrintSubject(r, row)
		row("block", sentenceText(story.Block, now))
		if r.Imported {
			row("imported", "yes")
		}
		date("created", r.CreatedAt)
		switch {
		case r.Unfinished:
			row("interrupted", formatInstant(r.UnknownSince(), now)+": "+cli.Printable(r.UnknownReason))
		case r.State == onced.StateUnknown:
			date("unknown since", r.UnknownSince())
			row("reason", cli.Printable(r.UnknownReason))
		default:
			date("lease ends", r.LeaseExpiresAt)
		}
		date("completed", r.CompletedAt)
		date("expires", r.ExpiresAt)
		date("erased", r.ErasedAt)
	}
	if r.State == onced.StateCompleted && hasHistory(h) {
		row("replays", replaySummary(h.Replays, now))
	}
	row("remembered", dayList(h.Remembered))
	printHistory(t, r, h, now)
	if r.Response != nil {
		row("response", summary(r.Response))
	}
	row("next", sentenceText(story.Retry, now))
	for _, text := range advice(r, h, now) {
		row("to do", text)
	}
	if err := t.Flush(); err != nil || r.Response == nil || r.Response.IsErased() {
		return err
	}
	return printResponse(a.Stdout, r.Response)
}

// storyOf returns the node's story. Without one, it says only what the record alone proves.
func storyOf(r onced.Record, h admin.KeyHistory, now time.Time) *admin.Story {
	if h.Story != nil {
		return h.Story
	}
	if r.State == onced.StateAbsent {
		return &admin.Story{Headline: admin.Sentence{Text: "The key is free"}}
	}
	facts := admin.Facts{Record: r, Now: onced.InstantOf(now), MayRunUntil: protect.MayRunUntil(r)}
	return &admin.Story{Block: facts.Block()}
}

func sentenceText(s admin.Sentence, now time.Time) string {
	return strings.NewReplacer("{time}", formatInstant(s.Time, now), "{value}", cli.Printable(s.Value)).Replace(cli.OneLine(s.Text))
}

// stateName returns the state of a record for people. An unfinished operation is known to have started.
func stateName(r onced.Record) string {
	if r.Unfinished {
		return admin.ResultOf(r)
	}
	return r.State.String()
}

// replaySummary returns how often a response was replayed, and since when the nodes have counted.
func replaySummary(r admin.Replays, now time.Time) string {
	text := fmt.Sprintf("%d since %s", r.Count, formatInstant(r.Since, now))
	if r.Count > 0 {
		text += ", the last one " + relative(r.LastAt, now)
	}
	if !r.Complete {
		text += "; a node does not respond, so there may be more"
	}
	return text
}

// advice returns what the operator can do about a record, with the commands. It never advises to release a key too early,
// because the operation could then run twice.
func advice(r onced.Record, h admin.KeyHistory, now time.Time) []string {
	isResultLost := r.Response != nil && r.Response.BodyOmitted && r.OnLapse == onced.Hold && r.ErasedAt == 0
	switch {
	case r.State == onced.StateAbsent && len(h.Remembered) > 0:
		return []string{"to let the same request run again, use onced keys forget"}
	case r.Step != nil && r.ExpiresAt == 0 && isResultLost:
		return []string{lostResultAdvice(onced.ID{Tenant: r.Tenant, Scope: r.Step.Scope, Key: r.Step.Key}, r.Step.Name)}
	case r.Unconfirmed:
		return []string{"when the order is complete or refunded, run onced keys check with its number"}
	case r.State != onced.StateUnknown:
		return nil
	case r.Operation != nil:
		return namedAdvice(r, h, now)
	case r.Unfinished:
		return []string{unfinishedAdvice(r, h, now)}
	case r.Step != nil:
		return []string{stepAdvice(r, now)}
	}
	settle := fmt.Sprintf("check whether the operation happened, and run onced keys resolve --if-token %d", r.Token)
	mayHaveLookup := r.Service != "" || admin.HasLookup(r) || r.Subject.HasOrder()
	switch {
	case mayRun(r, now):
		settle = "wait until " + formatInstant(protect.MayRunUntil(r), now) + ", because the operation may still be running"
	case mayHaveLookup && r.ErasedAt == 0 && !admin.StaysUnknown(r.UnknownSince(), now):
		settle = "wait a few minutes if a lookup runs in the background; otherwise, " + settle
	case !hasTimeLimit(r):
		settle = "make sure that no process is still running the operation, then " + settle
	}
	return []string{settle}
}

func summary(r *onced.Response) string {
	switch {
	case r.IsErased():
		return fmt.Sprintf("status %d, headers and body erased", r.Status)
	case r.BodyOmitted && r.Reference != "":
		return fmt.Sprintf("status %d, body stored at %s", r.Status, cli.Printable(r.PrintableReference()))
	case r.BodyOmitted:
		return fmt.Sprintf("status %d, body not stored", r.Status)
	}
	return fmt.Sprintf("status %d, body of %d bytes", r.Status, len(r.Body))
}

// printResponse prints the headers and the beginning of the body.
func printResponse(w io.Writer, r *onced.Response) error {
	var b strings.Builder
	const maxHeaders, maxBody = 100, 4 << 10
	for i, h := range r.Headers {
		if i == 0 {
			b.WriteString("\n")
		}
		if i == maxHeaders {
			fmt.Fprintf(&b, "(%d more headers, shown by --output json)\n", len(r.Headers)-i)
			break
		}
		fmt.Fprintln(&b, cli.Shorten(cli.Printable(h.Name)+": "+cli.Printable(h.Value), cli.MaxPrinted, cli.MaxPrinted/4))
	}
	body, rest := r.Body, 0
	if len(body) > maxBody {
		end := maxBody
		for end > maxBody-utf8.UTFMax && !utf8.RuneStart(body[end]) {
			end--
		}
		body, rest = body[:end], len(body)-end
	}
	text := strings.ReplaceAll(string(body), "\r\n", "\n")
	switch {
	case len(body) == 0:
	case !cli.IsVisible(strings.NewReplacer("\n", "", "\r", "", "\t", "").Replace(text)):
		b.WriteString("\n(binary body, shown by --output json)\n")
	default:
		fmt.Fprintf(&b, "\n%s\n", strings.TrimSuffix(text, "\n"))
		if rest > 0 {
			fmt.Fprintf(&b, "(%d more bytes, shown by --output json)\n", rest)
		}
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// recordList prints records page by page. As JSON, it has the format of the API. A list that fails in the middle is not
// valid JSON, so that no program takes it for complete.
type recordList struct {
	w        io.Writer
	json     bool
	tenants  bool   // show the tenants
	account  string // of all records; "" if it is not known
	oneState bool   // all records have the same state, so it is not shown
	count    int
	header   string // the last line with column names
}

func (l *recordList) print(records []onced.Record) error {
	if !l.json {
		l.count += len(records)
		return l.printTable(records)
	}
	for _, r := range records {
		separator := ",\n"
		if l.count == 0 {
			separator = `{"records":[` + "\n"
		}
		l.count++
		if _, err := fmt.Fprintf(l.w, "%s%s", separator, wire.EncodeRecord(r)); err != nil {
			return err
		}
	}
	return nil
}

// Widths of the table in characters. JSON contains the full texts.
const (
	tableWidth    = 120
	maxRouteWidth = 24
	minLastWidth  = 20
)

// printTable prints the header again if the columns differ from those of the previous page.
func (l *recordList) printTable(records []onced.Record) error {
	if len(records) == 0 {
		return nil
	}
	rows := [][]string{{"TENANT", "KEY", "STEP", "SCOPE", "ROUTE", "STATE", "SINCE (UTC)", "ATTEMPT", "DETAILS"}}
	now := time.Now()
	for _, r := range records {
		rows = append(rows, l.row(r, now))
	}
	lines := tableLines(rows)
	if lines[0] == l.header {
		lines = lines[1:]
	} else {
		l.header = lines[0]
	}
	t := cli.NewTable(l.w)
	for _, line := range lines {
		fmt.Fprintln(t, line)
	}
	return t.Flush()
}

func (l *recordList) row(r onced.Record, now time.Time) []string {
	var tenant, step, state, attempt string
	if l.tenants {
		tenant = l.owner(r)
	}
	if !l.oneState || r.State == onced.StateCompleted || r.Declined {
		state = admin.ResultOf(r)
	}
	if r.ErasedAt != 0 {
		state = strings.TrimPrefix(state+", erased", ", ")
	}
	if n := attemptNumber(r); n > 1 {
		attempt = fmt.Sprint(n)
	}
	key, scope := r.Key, r.Scope
	if s := r.Step; s != nil { // The commands find it with the key and scope of its operation, and --step.
		key, scope, step = s.Key, s.Scope, cli.Shorten(cli.Printable(s.Name), maxRouteWidth, maxRouteWidth/3)
	}
	return []string{tenant, cli.ShortenKey(cli.Printable(string(key))), step, cli.Printable(scope),
		cli.Shorten(cli.Printable(routeOf(r)), maxRouteWidth, maxRouteWidth/3), state, since(r, now), attempt, details(r, now)}
}

// owner returns a record's tenant, followed by its account if that is known and the tenant does not spell it out.
func (l *recordList) owner(r onced.Record) string {
	account := l.account
	if account == "" && r.Lookup != nil && onced.TenantOf(r.Lookup.Account) == onced.LocalTenant(r.Tenant) {
		account = r.Lookup.Account
	}
	if strings.HasPrefix(onced.LocalTenant(r.Tenant), account) {
		return cli.Printable(r.Tenant)
	}
	return cli.Printable(r.Tenant) + " (" + cli.Printable(account) + ")"
}

// tableLines returns the rows with a tab after each cell. It leaves out the columns that are empty below the header,
// and shortens the last column to fit into tableWidth.
func tableLines(rows [][]string) []string {
	lines := make([]string, len(rows))
	width, last := 0, len(rows[0])-1
	for column, name := range rows[0] {
		longest := 0
		for _, row := range rows[1:] {
			longest = max(longest, utf8.RuneCountInString(row[column]))
		}
		if longest == 0 {
			continue
		}
		for i, row := range rows {
			cell := cmp.Or(row[column], "-")
			if column == last {
				lines[i] += cli.Shorten(cell, max(tableWidth-width, minLastWidth), 0)
			} else {
				lines[i] += cell + "\t"
			}
		}
		width += max(longest, len(name)) + cli.ColumnGap
	}
	return lines
}

// routeOf returns the record's route or, if it has none, its request.
func routeOf(r onced.Record) string { return cmp.Or(r.Route, r.Request) }

// since returns when a record entered its state: the time if that was less than a day ago, and otherwise the date.
func since(r onced.Record, now time.Time) string {
	at := r.CreatedAt
	switch r.State {
	case onced.StateAbsent:
		return ""
	case onced.StateUnknown:
		if at = r.UnknownSince(); r.Operation != nil {
			at = admin.UnknownSince(r)
		}
	case onced.StateCompleted:
		at = r.CompletedAt
	case onced.StateExpired:
		at = r.ExpiresAt
	}
	age, layout := now.Sub(at.Time()), "15:04"
	if age >= 24*time.Hour {
		layout = time.DateOnly
	}
	return at.Time().Format(layout) + " (" + cli.FormatDuration(age) + ")"
}

// end completes the list. cursor is empty if there are no more records.
func (l *recordList) end(cursor string) (err error) {
	switch {
	case l.json:
		start := ""
		if l.count == 0 {
			start = `{"records":[`
		}
		quoted, _ := json.Marshal(cursor)
		_, err = fmt.Fprintf(l.w, "%s\n],\"next_cursor\":%s}\n", start, quoted)
	case cursor != "":
		_, err = fmt.Fprintf(l.w, "\n%s. For more, use --all or --cursor %s\n", english.Plural(l.count, "record", ""), cursor)
	case l.count == 0 && !l.tenants:
		_, err = fmt.Fprintln(l.w, "\n0 records of this tenant. To list all tenants, add --all-tenants")
	default:
		_, err = fmt.Fprintf(l.w, "\n%s\n", english.Plural(l.count, "record", ""))
	}
	return err
}

// details returns why the outcome of a record is unknown, or what will happen to the record without any further call.
func details(r onced.Record, now time.Time) string {
	switch r.State {
	case onced.StateInProgress:
		return "lease ends " + relative(r.LeaseExpiresAt, now)
	case onced.StateUnknown:
		if reason := stopReason(r); reason != "" {
			return "stopped: " + cli.Printable(reason.Explanation())
		}
		if r.Unfinished {
			return stateName(r) + ": " + cli.Printable(r.UnknownReason)
		}
		return cli.Printable(r.UnknownReason)
	case onced.StateCompleted:
		if r.ExpiresAt == 0 && r.Unconfirmed {
			return "stays until it is checked"
		}
		if r.ExpiresAt == 0 {
			return "expires with its operation"
		}
		return "expires " + relative(r.ExpiresAt, now)
	}
	return ""
}

func formatInstant(i onced.Instant, now time.Time) string {
	return i.Time().Format("2006-01-02 15:04:05 UTC") + " (" + relative(i, now) + ")"
}

func relative(i onced.Instant, now time.Time) string {
	if d := i.Time().Sub(now); d >= 0 {
		return "in " + cli.FormatDuration(d)
	}
	return cli.FormatDuration(now.Sub(i.Time())) + " ago"
}

// standing returns the state of a record, and how guards treat it, in a few words each.
func standing(r onced.Record) []string {
	words := []string{admin.ResultOf(r)}
	if r.Unconfirmed {
		words = append(words, "unconfirmed")
	}
	if r.ErasedAt != 0 {
		words = append(words, "erased")
	}
	if r.Blocks() {
		words = append(words, "blocks")
	}
	if r.Allowed {
		words = append(words, "another allowed")
	}
	if r.WouldRefuse != "" {
		words = append(words, "would be refused")
	}
	return words
}
