package s3

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"github.com/onced/onced/internal/textfile"
)

var (
	semicolonComment = regexp.MustCompile(`(^|\s+);.*`)
	// wrappedValue matches the rest of a token that an editor has wrapped. It would look like a setting without a value.
	wrappedValue = regexp.MustCompile(`^[A-Za-z0-9+/]+==?$`)
)

// readProfile returns the keys of a profile in a file with the format of ~/.aws/credentials. Its errors do not quote the
// file.
//
// The library's reader is not used, because it runs the command in credential_process.
func readProfile(path, profile string) (keys, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return keys{}, err
	}
	var k keys
	fields := map[string]*string{"aws_access_key_id": &k.id, "aws_secret_access_key": &k.secret, "aws_session_token": &k.token}
	var section string
	var found bool
	for i, line := range textfile.Lines(text) {
		line = semicolonComment.ReplaceAllString(line, "")
		if strings.HasPrefix(line, "[") && strings.HasSuffix(line, "]") {
			section = strings.TrimPrefix(strings.TrimSpace(line[1:len(line)-1]), "profile ")
			found = found || section == profile
			continue
		}
		if line == "" || section != "" && section != profile {
			continue
		}
		name, value, ok := strings.Cut(line, "=")
		if !ok || section == "" || wrappedValue.MatchString(line) {
			return keys{}, fmt.Errorf("%s:%d: expected [%s] and then lines such as aws_access_key_id = KEY", path, i+1, profile)
		}
		name, value = strings.ToLower(strings.TrimSpace(name)), unquote(strings.TrimSpace(value))
		switch field := fields[name]; {
		case field == nil:
		case *field != "":
			return keys{}, fmt.Errorf("%s:%d: the profile %q has %s twice; remove the old one", path, i+1, profile, name)
		case strings.ContainsFunc(value, func(c rune) bool { return c <= ' ' || c >= unicode.MaxASCII }):
			return keys{}, fmt.Errorf("%s:%d: %s contains a space or a character that is not ASCII; copy it again", path, i+1, name)
		default:
			*field = value
		}
	}
	switch {
	case !found:
		return keys{}, fmt.Errorf("%s has no profile %q; add it, or name another one in AWS_PROFILE", path, profile)
	case k.id == "" || k.secret == "":
		return keys{}, fmt.Errorf("%s: the profile %q needs aws_access_key_id and aws_secret_access_key; %s", path, profile, noRoles)
	}
	return k, nil
}

func unquote(value string) string {
	if n := len(value); n >= 2 && value[0] == value[n-1] && strings.ContainsAny(value[:1], `"'`) {
		return value[1 : n-1]
	}
	return value
}
