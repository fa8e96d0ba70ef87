package onced

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file finds the items of an import that no retry would match, although they are valid.

// exactAdvice names the way around checkMatchable. The HTTP API accepts all that it refuses.
const exactAdvice = `correct it or, if callers of the HTTP API send exactly this text, add "attempt": 1`

var (
	// pathParameter matches the parameters of common routers, as in /orders/:id, and a fragment, which clients do not send.
	pathParameter = regexp.MustCompile(`/[:{<*]|/.*#`)
	// namedParameter matches a parameter with a name.
	namedParameter = regexp.MustCompile(`/[:{<]\w`)
	// ownFingerprint matches what the gateway and the middleware compute.
	ownFingerprint = regexp.MustCompile(`^f1:[\w-]{43}$`)
)

// checkMatchable returns a problem if a record has the traces of a database or an editor, such as the padding of char(n).
// It accepts every item with an Attempt. All exports have one, and they contain what requests have sent.
func (i *Item) checkMatchable() error {
	if i.Attempt != 0 {
		return nil
	}
	err := firstError(CheckStoredText("key", string(i.Key)), CheckStoredText("scope", i.Scope))
	switch {
	case err != nil:
	case len(i.Key) > 1 && i.Key[0] == '"' && i.Key[len(i.Key)-1] == '"':
		err = Problemf(CodeInvalidRequest, "the key is in quotes, which are removed from an %s header, so no retry would match it", KeyHeader)
	case slices.ContainsFunc(i.Subject.Guards(), func(g Guard) bool { return namedParameter.MatchString(g.Name) }):
		err = Problemf(CodeInvalidRequest, `the default names of guards have {} for each variable, as in "POST /orders/{}/pay", so no route would count this record`)
	case i.Fingerprint == nil: // Only then does the request decide.
		err = CheckStoredRequest(strings.TrimSpace(i.Request))
	case strings.HasPrefix(strings.ToLower(*i.Fingerprint), "f1:") && !ownFingerprint.MatchString(*i.Fingerprint):
		err = Problemf(CodeInvalidRequest, "the fingerprint begins like those of onced, but has another form, so no retry would match it")
	default:
		err = CheckStoredText("fingerprint", *i.Fingerprint)
	}
	if err != nil {
		return Problemf(CodeInvalidRequest, "%s; %s", AsProblem(err).Detail, exactAdvice)
	}
	return nil
}

// HasForeignFingerprint reports whether an item that is not from an export has a fingerprint that neither the gateway nor,
// by default, the middleware computes.
func (i *Item) HasForeignFingerprint() bool {
	return i.Attempt == 0 && i.Value == nil && i.Fingerprint != nil && !ownFingerprint.MatchString(*i.Fingerprint)
}

// CheckStoredText returns a problem if a part of a request, which another system has stored, has characters that nobody
// sees. The problem does not contain the text, which can be a credential.
func CheckStoredText(name, text string) error {
	const result = "so no retry would match it"
	if strings.ContainsRune(text, utf8.RuneError) { // This also finds invalid bytes.
		return Problemf(CodeInvalidRequest, "the %s is not valid UTF-8, or was damaged in a conversion, %s", name, result)
	}
	for at, c := range text {
		const nonJoiner, joiner = '\u200c', '\u200d' // Some scripts and emoji need them.
		if unicode.In(c, unicode.Cc, unicode.Cf) && c != nonJoiner && c != joiner {
			return Problemf(CodeInvalidRequest, "the %s has the invisible character %U at position %d, %s", name, c, at, result)
		}
	}
	if strings.TrimSpace(text) != text {
		return Problemf(CodeInvalidRequest, "the %s begins or ends with a space, %s", name, result)
	}
	return nil
}

// CheckStoredRequest returns a problem if no client can have sent a request such as "POST /charge".
func CheckStoredRequest(request string) error {
	request, _, _ = strings.Cut(request, "?") // A query is not compared, and can contain secrets.
	if pathParameter.MatchString(request) {
		return Problemf(CodeInvalidRequest, "the path of %.80q has a placeholder or a fragment, so no retry would match it", request)
	}
	return CheckStoredText("request", request)
}
