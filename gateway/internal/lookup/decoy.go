package lookup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// This file checks a lookup that has found an operation. It repeats the lookup for a decoy, which is a key that nobody
// has used. A lookup that finds that too, such as one that reaches a page for unknown paths, proves nothing.

var errFindsAnyKey = errors.New("the lookup also returns 200 for a key that does not exist, so its 200 proves nothing; " +
	"check the path and the query in lookup, and let the service respond to an unknown key with 404 and Onced-Outcome: not-executed")

// checkFound returns an error unless the lookup for rec tells the operation's key apart from a decoy.
func (q *Query) checkFound(ctx context.Context, rec onced.Record) error {
	decoy, short := q.decoys()
	status, err := q.missesKey(ctx, rec, decoy)
	if short == "" || status == http.StatusNotFound || status == http.StatusOK || status == 0 {
		return err
	}
	// The service may have rejected the decoy for its length, without looking for it.
	if _, err = q.missesKey(ctx, rec, short); errors.Is(err, errFindsAnyKey) {
		return fmt.Errorf("the service rejects long keys, and a random key of the same length exists: either the keys are too short, or %w", err)
	}
	return err
}

// decoys is decoyKeys for the operation's key. If the lookup names the parts of a derived key, each of them gets a decoy.
func (q *Query) decoys() (decoy, short onced.Key) {
	texts, ok := stored.DerivedTexts(q.ID.Key)
	if !ok || !q.Match.Policy.LooksUpParts() {
		return decoyKeys(q.ID.Key)
	}
	var long, sameLength []string
	for _, text := range texts {
		decoy, short := decoyKeys(onced.Key(text))
		long, sameLength = append(long, string(decoy)), append(sameLength, string(cmp.Or(short, decoy)))
	}
	if slices.Equal(long, sameLength) {
		return stored.DerivedKey(long...), ""
	}
	return stored.DerivedKey(long...), stored.DerivedKey(sameLength...)
}

// missesKey repeats the lookup for another key, and returns an error unless the service does not find it. The status is
// 0 if there is no response.
func (q *Query) missesKey(ctx context.Context, rec onced.Record, key onced.Key) (status int, err error) {
	other := *q
	other.ID.Key = key
	resp, body, err := other.fetchLookup(ctx, rec)
	if err != nil {
		return 0, fmt.Errorf("the lookup found the operation, but failed for a key that does not exist: %w", err)
	}
	outcome, reported := protect.ReportedOutcome(resp.Header)
	switch status = resp.StatusCode; {
	case status == http.StatusOK && (outcome == protect.NotExecuted || isEmptyList(resp.Header, body)), status == http.StatusNoContent,
		status >= 400 && protect.StatusOutcome(status) == protect.Executed: // a 4xx that is about the key, unlike 401 or 429
		return status, nil
	case status == http.StatusOK && (!reported || outcome == protect.Executed):
		return status, errFindsAnyKey
	}
	return status, fmt.Errorf("the lookup found the operation, but returned status %d for a key that does not exist: expected 404 with %s: not-executed",
		status, protect.OutcomeHeader)
}

// decoyBits is the randomness of a decoy. It is low enough to leave the version and the variant of a UUID unchanged, and
// for a number to fit in 64 bits.
const decoyBits = 36

// keyWord matches the parts of a key between its punctuation.
var keyWord = regexp.MustCompile(`[0-9A-Za-z]+`)

// decoyKeys returns a random key with the shape of key, so that a service that validates keys looks it up. Its end differs,
// and it keeps the punctuation and words such as the "order" in "order-42".
//
// If such a key could exist, as "order-17" could, it is returned as short, and decoy is a longer one.
func decoyKeys(key onced.Key) (decoy, short onced.Key) {
	text := []byte(key)
	words := keyWord.FindAllIndex(text, -1)
	numbers := slices.DeleteFunc(slices.Clone(words), func(w []int) bool { return !strings.ContainsAny(string(key[w[0]:w[1]]), "0123456789") })
	if len(numbers) == 0 {
		numbers = words[max(len(words)-1, 0):]
	}
	bits := 0.0
	randomLike := func(c byte) byte {
		alphabet := alphabetOf(c)
		bits += math.Log2(float64(len(alphabet)))
		return alphabet[rand.N(len(alphabet))]
	}
	for _, w := range slices.Backward(numbers) {
		for i := w[1] - 1; i >= w[0] && bits < decoyBits; i-- {
			text[i] = randomLike(text[i])
		}
	}
	end, last := len(text), byte('1') // where the decoy grows, and with what
	if len(numbers) > 0 {
		end = numbers[len(numbers)-1][1]
		last = text[end-1]
	}
	switch {
	case len(numbers) > 0 && string(text) == string(key):
		return decoyKeys(key)
	case len(numbers) > 0 && bits < decoyBits:
		short = onced.Key(text)
	}
	for bits < decoyBits {
		text = slices.Insert(text, end, randomLike(last))
	}
	return onced.Key(text), short
}

// alphabetOf returns the characters that can replace a letter or a digit in most formats of keys. Numbers cannot begin
// with 0, hexadecimal digits end at f, and ULIDs have no I, L, O, or U.
func alphabetOf(c byte) string {
	switch {
	case c <= '9':
		return "123456789"
	case c <= 'F':
		return "ABCDEF"
	case c <= 'Z':
		return "GHJKMNPQRSTVWXYZ"
	case c <= 'f':
		return "abcdef"
	}
	return "ghjkmnpqrstvwxyz"
}
