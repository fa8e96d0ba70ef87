package reference

import (
	"regexp"
	"strings"
)

// helpCode matches the parts of a help text that Markdown should show as code.
var helpCode = regexp.MustCompile(strings.Join([]string{
	`\B'[^']+'\B`,                   // 'POST /charge'
	`\{"\S+\}|\{\w+\}`,              // JSON, and {key}
	`\bdocs/[\w-]+\.md(?:#[\w-]+)?`, // a page, which becomes a link
	`\b\w+://(?:\S*\w)?`,            // http://localhost:3000, and https://
	`\B--output json|\B@FILE`,
	`\b\d+(?:ms|[smhd]|MiB)\b`,            // 30s, and 16MiB
	`\B--\w[\w-]*(?:=(?:[\w:]*\w)?)?`,     // --scope, and --scope=onced:gateway
	`\B/\w+`,                              // /metrics
	`(?:\b\w+|\B)=[\w=:,-]*\w`,            // order=A-1042
	`\b\w+(?:[:.][\w{*][\w{}*]*)+`,        // 127.0.0.1:8480, blobs.s3, and idem:*
	`\b\w+_\w+|\b[A-Z][a-z]+-[A-Z][a-z]+`, // node_id, and Idempotency-Key
	`\B[*-]\B|\b_\b`,                      // a sign on its own
}, "|"))

var (
	// choices matches a sentence's list of values, as in "Format: table or json.", or a value before its explanation, as in
	// "pairs: reserve new keys."
	choices = regexp.MustCompile(`(^|: | is )((?:[a-z_-]+, )*[a-z_-]+,? or [a-z_-]+\.)|(^|\. )([a-z]+: )`)
	choice  = regexp.MustCompile(`((?:or )?)([a-z_-]+)`)
)

// Help converts the plain text of a flag's or a metric's help to Markdown for a page in docs. Names, flags, choices, quoted
// values, and each of the given phrases become code, and the paths of pages become links.
func Help(text string, phrases ...string) string {
	text = choices.ReplaceAllStringFunc(text, func(match string) string {
		parts := choices.FindStringSubmatch(match)
		return parts[1] + parts[3] + choice.ReplaceAllString(parts[2]+parts[4], "$1'$2'")
	})
	code := helpCode
	for _, phrase := range phrases {
		if strings.Contains(text, phrase) {
			code = regexp.MustCompile(`\b` + regexp.QuoteMeta(phrase) + `\b|` + code.String())
			code.Longest()
		}
	}
	return code.ReplaceAllStringFunc(text, func(match string) string {
		if page, ok := strings.CutPrefix(match, "docs/"); ok {
			name, _, _ := strings.Cut(page, "#")
			return "[" + name + "](" + page + ")"
		}
		return "`" + strings.Trim(match, "'") + "`"
	})
}
