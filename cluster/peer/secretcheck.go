package peer

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// minSecret is the length of the shortest secret, in bytes. In Base64, 128 random bits take 22.
const minSecret = 22

// commonPairs holds the letter pairs that make up most of English text, and the rows of a keyboard.
// Pairs of hexadecimal digits are left out, because random ones form them often.
const commonPairs = "qwertyuiop asdfghjkl zxcvbnm " +
	"ag ai al am an ap ar at ay bl bu by ch ck cl co ct di el em en ep eq es et ev ex ey fi fo ge go ha he " +
	"hi ho ic id ie if ig il im in is it ke la ld le li lo lt lu ly ma mb me mi mo mp na nc nd ne ng ni no " +
	"ns nt oc od of ol om on or os ot ou ow pa pe pl po pr pt pu qu ra re ri ro rs ru ry sa se sh si so sp " +
	"st su ta tc te th ti to tr ts ue ul un up ur us ut va ve vi wa wh wi yp "

var uuid = regexp.MustCompile(`^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`)

// CheckSecret returns an error if a secret is easy to guess, because it is short or at least half
// of it is predictable. A node sends its certificate to every caller, who can then test guesses
// offline.
func CheckSecret(secret []byte) error {
	if len(secret) < minSecret {
		return fmt.Errorf("the secret is %d bytes long; expected at least %d, such as the output of `openssl rand -hex 32`",
			len(secret), minSecret)
	}
	secret = secret[:min(len(secret), 1024)] // this is enough to judge a large file
	n := 0
	for i := range secret {
		if predictable(secret[:i+1]) {
			n++
		}
	}
	length := len(secret)
	if uuid.Match(secret) { // Its four hyphens belong to the format, and do not separate words.
		n, length = n-4, length-4
	}
	if 2*n >= length {
		return errors.New("the secret can be guessed, because it consists of words, repetitions, or sequences; " +
			"expected a random one, such as the output of `openssl rand -hex 32`")
	}
	return nil
}

// predictable reports whether the last byte of s follows from those before it.
func predictable(s []byte) bool {
	i := len(s) - 1
	if i < 1 {
		return false
	}
	if s[i] == s[i-1] || strings.IndexByte(" -_.", s[i]) >= 0 {
		return true
	}
	if i > 1 && (s[i]-s[i-1] == s[i-1]-s[i-2] || bytes.Contains(s[:i], s[i-2:])) {
		return true // a sequence such as 123, or a repetition
	}
	return inWord(s[i-1], s[i])
}

// inWord reports whether two bytes are letters that often follow each other in text.
func inWord(a, b byte) bool {
	if isLower(a) && !isLower(b) {
		return false // "aB" begins a new word
	}
	a, b = a|0x20, b|0x20 // lower case
	return isLower(a) && isLower(b) && strings.Contains(commonPairs, string([]byte{a, b}))
}

func isLower(b byte) bool { return 'a' <= b && b <= 'z' }
