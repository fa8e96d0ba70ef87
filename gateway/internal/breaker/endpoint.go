package breaker

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"net/http"
	"slices"
	"strings"
	"unicode"
)

const (
	maxSegments = 12 // of a target; the last one contains the rest
	bodyStart   = 40 // bytes, which name the operation in GraphQL and JSON-RPC
	maxNames    = 3  // of an endpoint, above which they no longer count

	// anySegment stands for the segments in which requests differ, such as IDs.
	anySegment = "*"
)

// Target describes the operation that a request calls, so that requests can be compared.
type Target struct {
	segments []string
	name     string // the segments that are not IDs
}

// TargetOf returns the target of a request, which consists of the start of its body, its method, its path, and its query.
func TargetOf(r *http.Request, body []byte) Target {
	words := bytes.FieldsFunc(body[:min(len(body), bodyStart)], unicode.IsDigit)
	operation := crc32.ChecksumIEEE(bytes.Join(words, nil))
	return parseTarget(fmt.Sprintf("%d/%s%.200s/%.100s", operation, r.Method, r.URL.Path, r.URL.RawQuery))
}

func parseTarget(text string) Target {
	t := Target{segments: strings.SplitN(text, "/", maxSegments)}
	for _, segment := range t.segments {
		if !strings.ContainsFunc(segment, unicode.IsDigit) {
			t.name += "/" + segment
		}
	}
	return t
}

func (t Target) has(i int, segment string) bool {
	return i < len(t.segments) && t.segments[i] == segment
}

// overlap returns the share of the segments that two targets have in common.
func (t Target) overlap(other Target) float64 {
	var same float64
	for i, segment := range t.segments {
		if other.has(i, segment) {
			same++
		}
	}
	return same / float64(max(len(t.segments), len(other.segments)))
}

// endpoint is what several targets have in common.
type endpoint struct {
	pattern []string
	names   []string // They keep a third path out if two unrelated ones have failed.
}

func (e endpoint) contains(t Target) bool {
	for i, segment := range e.pattern {
		if segment != anySegment && !t.has(i, segment) {
			return false
		}
	}
	return len(e.names) > maxNames || slices.Contains(e.names, t.name)
}

// with returns the endpoint that also contains the target. It does not change e.
func (e endpoint) with(t Target) endpoint {
	if e.pattern == nil {
		e.pattern = t.segments
	}
	e.pattern = slices.Clone(e.pattern)
	for i, segment := range e.pattern {
		if !t.has(i, segment) {
			e.pattern[i] = anySegment
		}
	}
	if !e.contains(t) {
		e.names = append(slices.Clip(e.names), t.name)
	}
	return e
}
