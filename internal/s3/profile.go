package s3

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"gopkg.in/ini.v1"

	"github.com/onced/onced/internal/usertext"
)

var profileFormat = ini.LoadOptions{
	InsensitiveKeys:            true,
	KeyValueDelimiters:         "=",
	SpaceBeforeInlineComment:   true,
	IgnoreContinuation:         true,
	AllowShadows:               true, // so that a repeated setting can be refused
	AllowDuplicateShadowValues: true,
	AllowNonUniqueSections:     true,
}

// wrappedValue matches the rest of a token that an editor has wrapped. It would look like a setting without a value.
var wrappedValue = regexp.MustCompile(`^[a-z0-9+/]+==?$`)

// readProfile returns the keys of a profile in a file with the format of ~/.aws/credentials. Its errors do not quote the
// file, so they omit those of the parser.
//
// MinIO's reader is not used, because it runs the command in credential_process.
func readProfile(path, profile string) (keys, error) {
	text, err := usertext.Read(path)
	if err != nil {
		return keys{}, err
	}
	malformed := fmt.Errorf("%s: expected [%s] and then lines such as aws_access_key_id = KEY", path, profile)
	file, err := ini.LoadSources(profileFormat, []byte(strings.Join(usertext.Lines(text), "\n")))
	if err != nil || len(file.Sections()[0].Keys()) > 0 { // That section has the lines before the first header.
		return keys{}, malformed
	}
	var settings []*ini.Key
	var found bool
	for _, section := range file.Sections()[1:] {
		if strings.TrimPrefix(strings.TrimSpace(section.Name()), "profile ") == profile {
			found = true
			settings = append(settings, section.Keys()...)
		}
	}
	var k keys
	fields := map[string]*string{"aws_access_key_id": &k.id, "aws_secret_access_key": &k.secret, "aws_session_token": &k.token}
	for _, setting := range settings {
		name, value := setting.Name(), setting.Value()
		switch field := fields[name]; {
		case field == nil && wrappedValue.MatchString(name+"="+value):
			return keys{}, malformed
		case field == nil:
		case *field != "" || len(setting.ValueWithShadows()) > 1:
			return keys{}, fmt.Errorf("%s: the profile %q has %s twice; remove the old one", path, profile, name)
		case strings.ContainsFunc(value, func(c rune) bool { return c <= ' ' || c >= unicode.MaxASCII }):
			return keys{}, fmt.Errorf("%s: %s contains a space or a character that is not ASCII; copy it again", path, name)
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
