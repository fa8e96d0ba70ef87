package importer

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// This file decides what the columns of a table mean. One that has no meaning is ignored and reported, unless its name suggests
// that it has what the import would otherwise have to assume.

var knownColumns = []string{"key", "response", "status", "headers", "created_at", "expires_at", "account", "method", "path", "scope"}

// labelPrefix can precede the name of a label's column. It has to if the label has the name of a known column.
const labelPrefix = "label."

var betweenWords = strings.NewReplacer(" ", "", "_", "", "-", "")

// fold returns the same text for names such as "Created At" and created_at.
func fold(name string) string { return strings.ToLower(betweenWords.Replace(name)) }

// responseHeaders matches the folded names that can only mean the column headers.
var responseHeaders = regexp.MustCompile(`^(http)?(response|resp|res|result)headers?(json)?$`)

// knownColumn returns the known column with a name, or "".
func knownColumn(name string) string {
	name = fold(name)
	if responseHeaders.MatchString(name) {
		return "headers"
	}
	if i := slices.IndexFunc(knownColumns, func(known string) bool { return fold(known) == name }); i >= 0 {
		return knownColumns[i]
	}
	return ""
}

// labelColumn returns the meaning of a label's column.
func labelColumn(label string) string { return labelPrefix + fold(label) }

// otherNames matches the folded names that applications use for the known columns.
var otherNames = map[string]*regexp.Regexp{
	"key":    regexp.MustCompile(`^(idem|idempotency|idempotent)key$`),
	"status": regexp.MustCompile(`^(http|response|resp|res|result|request)?(status|statuscode|code|state)$`),
	"account": regexp.MustCompile(`^(account|acct|tenant|user|customer|client|merchant|org|organi[sz]ation|owner|shop|store|team|workspace|company|principal)` +
		`(id|uuid|name)?$|^uid$`),
	"method":     regexp.MustCompile(`^(http|request|req)?(method|verb)$`),
	"path":       regexp.MustCompile(`^(http|request|req)?(path|url|uri|endpoint|route)$`),
	"scope":      regexp.MustCompile(`^(key|idempotency)?(scope|namespace)(id|name)?$`),
	"expires_at": regexp.MustCompile(`^((expires?|expiry|expiration)(at|on|date|time)?|(valid|keep)until|ttl(seconds|ms)?)$`),
}

// readColumns returns the meaning of each column: a known column, a labelColumn, or "". fix says how to rename or remove one.
func (t *Table) readColumns(names []string, fix string) (meanings []string, _ error) {
	t.ignored = nil
	labels := t.Target.labelNames()
	for _, name := range names {
		meaning := knownColumn(name)
		if column := labelColumn(strings.TrimPrefix(fold(name), labelPrefix)); meaning == "" &&
			slices.ContainsFunc(labels, func(label string) bool { return labelColumn(label) == column }) {
			meaning = column
		}
		if meaning != "" && slices.Contains(meanings, meaning) {
			return nil, fmt.Errorf("there are two columns with the name %s; %s", strings.TrimPrefix(meaning, labelPrefix), fix)
		}
		if meanings = append(meanings, meaning); meaning == "" && name != "" {
			t.ignored = append(t.ignored, name)
		}
	}
	for _, name := range t.ignored {
		for _, known := range knownColumns {
			if other := otherNames[known]; other != nil && other.MatchString(fold(name)) && t.couldMisread(known, meanings) {
				return nil, fmt.Errorf("the column %.80q is unknown, but could be what the import reads from the column %s; %s", name, known, fix)
			}
		}
	}
	return meanings, nil
}

// couldMisread reports whether it matters if an ignored column is a known one under another name.
func (t *Table) couldMisread(known string, present []string) bool {
	gateway := t.Target.Gateway
	switch {
	case known == "key", known == "status": // Their own names can mean something else, such as an API key.
		return true
	case known == "account" && gateway != nil && gateway.Account.Single(), known == "scope" && gateway != nil:
		return false
	}
	return !slices.Contains(present, known)
}

// IgnoredColumns returns the names of the columns that the import has not read.
func (t *Table) IgnoredColumns() []string { return t.ignored }
