package fingerprint

import (
	"bytes"
	"slices"
	"strings"
)

// eachPart calls do for each part of a multipart body. It returns false if the body contains anything
// else, such as a preamble, an epilogue, or padding after a boundary, or if it has bare line feeds or
// folded headers. Such bodies are compared byte by byte.
func eachPart(body []byte, boundary string, do func(head, content []byte)) bool {
	rest, ok := bytes.CutPrefix(body, []byte("--"+boundary+"\r\n"))
	if !ok {
		return false
	}
	delimiter := []byte("\r\n--" + boundary)
	for {
		// A part without headers begins with the empty line that ends them.
		section, after, found := bytes.Cut(rest, delimiter)
		if !found {
			return false
		}
		head, content, ok := splitPart(section)
		if !ok {
			return false
		}
		do(head, content)
		switch {
		case bytes.HasPrefix(after, []byte("\r\n")):
			rest = after[2:]
		case string(after) == "--" || string(after) == "--\r\n":
			return true
		default:
			return false
		}
	}
}

// splitPart separates the headers of a part from its content. It returns false for malformed headers.
func splitPart(section []byte) (head, content []byte, ok bool) {
	if content, ok := bytes.CutPrefix(section, []byte("\r\n")); ok {
		return nil, content, true
	}
	head, content, ok = bytes.Cut(section, []byte("\r\n\r\n"))
	if !ok {
		return nil, nil, false
	}
	for line := range bytes.SplitSeq(head, []byte("\r\n")) {
		name, value, ok := bytes.Cut(line, []byte(":"))
		if !ok || len(name) == 0 || bytes.ContainsAny(name, " \t") || bytes.ContainsAny(value, "\r\n\x00") {
			return nil, nil, false
		}
	}
	return head, content, true
}

// countParts returns the number of parts. It returns false if eachPart does.
func countParts(body []byte, boundary string) (count int, ok bool) {
	ok = eachPart(body, boundary, func(_, _ []byte) { count++ })
	return count, ok
}

// writeParts writes the parts of a body that countParts has accepted. It does not build a list of them,
// because a small body can have a huge number of parts.
func writeParts(w *writer, body []byte, boundary string, count int) {
	w.field("multipart")
	w.count(count)
	eachPart(body, boundary, func(head, content []byte) {
		writeHeaders(w, head)
		w.field("content", content)
	})
}

// writeHeaders writes the headers of a part, sorted by name. Headers of the same name keep their order.
func writeHeaders(w *writer, head []byte) {
	type header struct{ name, value string }
	var headers []header
	if head != nil {
		headers = make([]header, 0, bytes.Count(head, []byte("\r\n"))+1)
		for line := range strings.SplitSeq(string(head), "\r\n") {
			name, value, _ := strings.Cut(line, ":")
			headers = append(headers, header{strings.ToLower(name), strings.Trim(value, " \t")})
		}
	}
	slices.SortStableFunc(headers, func(a, b header) int { return strings.Compare(a.name, b.name) })
	w.string("part")
	w.count(2 * len(headers))
	for _, h := range headers {
		w.string(h.name)
		w.string(h.value)
	}
}
