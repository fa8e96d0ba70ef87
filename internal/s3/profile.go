package s3

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"strings"
	"unicode"

	"gopkg.in/ini.v1"

	"github.com/onced/onced/internal/usertext"
)

var profileFormat = ini.LoadOptions{
	InsensitiveKeys:         true,
	KeyValueDelimiters:      "=",
	IgnoreInlineComment:     true, // A secret can contain ; and #.
	IgnoreContinuation:      true,
	SkipUnrecognizableLines: true, // They can belong to other programs.
	AllowShadows:            true, // so that a repeated setting can be refused
}

var (
	semicolonComment = regexp.MustCompile(`(?m)(^|[ \t]+);.*`)
	// wrappedValue matches a key or a token that an editor has wrapped. The parser would ignore its rest.
	wrappedValue = regexp.MustCompile(`(?mi)^aws_\w+ *=.*\n[a-z0-9+/]+=*$`)
)

// profileInUse returns the name of the profile that onced reads.
func profileInUse() string { return cmp.Or(os.Getenv("AWS_PROFILE"), "default") }

// CopyProfile returns a credentials file for another machine. It has only the profile in use, as the default one.
func CopyProfile(path string) ([]byte, error) {
	k, err := readProfile(path, profileInUse())
	text := fmt.Appendf(nil, "[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n", k.id, k.secret)
	if k.token != "" {
		text = fmt.Appendf(text, "aws_session_token = %s\n", k.token)
	}
	return text, err
}

// readProfile returns the keys of a profile in a file with the format of ~/.aws/credentials. Its errors do not quote the
// file, so they omit those of the parser.
//
// MinIO's reader is not used, because it runs the command in credential_process.
func readProfile(path, profile string) (keys, error) {
	text, err := usertext.Read(path)
	if err != nil {
		return keys{}, err
	}
	text = semicolonComment.ReplaceAll([]byte(strings.Join(usertext.Lines(text), "\n")), nil)
	file, err := ini.LoadSources(profileFormat, text)
	if err != nil || wrappedValue.Match(text) || len(file.Section("").Keys()) > 0 { // These precede the first header.
		return keys{}, fmt.Errorf("%s: expected [%s] and then lines such as aws_access_key_id = KEY", path, profile)
	}
	var k keys
	var found bool
	names := []string{"aws_access_key_id", "aws_secret_access_key", "aws_session_token"}
	for _, section := range file.Sections() {
		if strings.TrimPrefix(strings.TrimSpace(section.Name()), "profile ") != profile {
			continue
		}
		found = true
		for i, field := range []*string{&k.id, &k.secret, &k.token} {
			name := names[i]
			for _, value := range section.Key(name).ValueWithShadows() {
				if *field != "" {
					return keys{}, fmt.Errorf("%s: the profile %q has %s twice; remove the old one", path, profile, name)
				}
				if strings.ContainsFunc(value, func(c rune) bool { return c <= ' ' || c >= unicode.MaxASCII }) {
					return keys{}, fmt.Errorf("%s: %s contains a space or a character that is not ASCII; copy it again", path, name)
				}
				*field = value
			}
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
