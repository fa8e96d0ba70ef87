package config

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

var (
	errorLine    = regexp.MustCompile(`^(?:yaml: )?line (\d+): (.*)`)
	unknownField = regexp.MustCompile(`^field (.*) not found in type .*`)
	oldName      = regexp.MustCompile(`^[\w: ]+ is no longer accepted`)
	wrongType    = regexp.MustCompile("^cannot unmarshal !!(\\S+)(?: `(.*)`)? into (.*)")
	syntaxError  = regexp.MustCompile("^did not find expected (key|node content|'-' indicator|',' or)")
	unknownAlias = regexp.MustCompile("^yaml: unknown anchor '(.*)' referenced")
)

const backslashAdvice = "in double quotes, a backslash begins an escape, so use single quotes"

const logStoreRemoved = "is no longer accepted; remove it, because there is only one kind of log"

// invisibleCauses are what editors and copying leave in a file, with the errors of the library, which do not name them.
var invisibleCauses = []struct {
	text, errors *regexp.Regexp
	cause        string
}{
	{regexp.MustCompile(`(?m)^ *\t[ \t]*[^#\s]`), regexp.MustCompile(`tab character|cannot start any token`), "a line is indented with a tab, which YAML does not allow; use spaces"},
	{regexp.MustCompile(`(?m)^[^#\n]*"[^"\n]*\\`), regexp.MustCompile(`hexdecimal|unknown escape`), backslashAdvice},
	{regexp.MustCompile("(?m)^```"), regexp.MustCompile(`cannot start any token`), "the line belongs to Markdown; remove it"},
	{regexp.MustCompile(`(?m)^[^#\n]*\x{a0}`), regexp.MustCompile(`^yaml: |\x{a0}`), "the line has a no-break space; replace it with a space"},
}

// explain returns the first error of the YAML library in the words of a configuration file instead of Go's.
func (d *document) explain(err error, content []byte) error {
	message := err.Error()
	for _, c := range invisibleCauses {
		if at := c.text.FindIndex(content); at != nil && c.errors.MatchString(message) {
			return fmt.Errorf("config: %s:%d: %s", d.path, 1+bytes.Count(content[:at[0]], []byte("\n")), c.cause)
		}
	}
	if typeError := (*yaml.TypeError)(nil); errors.As(err, &typeError) {
		message = typeError.Errors[0]
	}
	line := ""
	if m := errorLine.FindStringSubmatch(message); m != nil {
		line, message = ":"+m[1], m[2]
		if n, _ := strconv.Atoi(m[1]); syntaxError.MatchString(message) {
			line = fmt.Sprintf(":%d", n+1) // the library's parser counts from 0, but its scanner from 1
		}
	}
	if m := unknownAlias.FindStringSubmatch(message); m != nil {
		before, _, _ := bytes.Cut(content, []byte("*"+m[1]))
		line, message = fmt.Sprintf(":%d", 1+bytes.Count(before, []byte("\n"))), fmt.Sprintf("unknown anchor %q", m[1])
	}
	if m := wrongType.FindStringSubmatch(message); m != nil {
		got := fmt.Sprintf("%q", m[2])
		if m[2] == "" {
			got = map[string]string{"seq": "a list", "map": "a block of settings"}[m[1]]
		}
		message = fmt.Sprintf("expected %s, got %s", expected(m[3], m[2] != ""), got)
	}
	if m := unknownField.FindStringSubmatch(message); m != nil {
		message = fmt.Sprintf("unknown setting %q", m[1])
		if strings.Contains(m[1], "-") {
			message += "; in the file, names have _ instead of -"
		}
		if m[1] == "log_store" {
			message = "log_store " + logStoreRemoved
		}
	}
	return fmt.Errorf("config: %s%s: %s", d.path, line, message)
}

// expected describes the values of a Go type that the YAML library could not set from a scalar, or from a list or
// block.
func expected(goType string, scalar bool) string {
	switch {
	case goType == "time.Duration":
		return "a duration with its unit, such as 10s"
	case goType == "bool":
		return "true or false"
	case goType == "float64":
		return "a number"
	case goType == "int64":
		return "a whole number"
	case strings.HasPrefix(goType, "[]"):
		return "a list"
	case scalar: // Every scalar is a valid string, so this is a struct or a map.
		return "a block of settings"
	}
	return "a single value"
}
