package fingerprint

import (
	"fmt"
	"strconv"
	"strings"
)

// pointers is a set of JSON pointers, as a tree of their segments. nil is an empty set.
type pointers struct {
	mark     mark
	children map[string]*pointers
}

// mark says what the encoder does with the value at the end of a pointer.
type mark int

const (
	noMark   mark = iota
	ignored       // leaves it out
	selected      // copies it to encoder.selected
)

// parsePointers parses JSON pointers (RFC 6901). It marks the end of each pointer and also returns the ends. It rejects
// "", the pointer to the whole document.
func parsePointers(list []string, m mark) (root *pointers, ends []*pointers, err error) {
	root = &pointers{}
	for _, text := range list {
		if !strings.HasPrefix(text, "/") {
			return nil, nil, fmt.Errorf("%q is not a JSON pointer; expected a value such as /metadata/sent_at", text)
		}
		node := root
		for _, segment := range strings.Split(text[1:], "/") {
			name, err := unescapeSegment(segment)
			if err != nil {
				return nil, nil, fmt.Errorf("%q: %w", text, err)
			}
			node = node.add(name)
		}
		node.mark = m
		ends = append(ends, node)
	}
	return root, ends, nil
}

func unescapeSegment(segment string) (string, error) {
	for i := 0; i < len(segment); i++ {
		if segment[i] == '~' && (i+1 == len(segment) || segment[i+1] != '0' && segment[i+1] != '1') {
			return "", fmt.Errorf("invalid escape; write ~ as ~0 and / as ~1")
		}
	}
	return strings.ReplaceAll(strings.ReplaceAll(segment, "~1", "/"), "~0", "~"), nil
}

func (p *pointers) add(name string) *pointers {
	if p.children == nil {
		p.children = map[string]*pointers{}
	}
	if p.children[name] == nil {
		p.children[name] = &pointers{}
	}
	return p.children[name]
}

// child returns the pointers into an object's member.
func (p *pointers) child(name []byte) *pointers {
	if p == nil {
		return nil
	}
	return p.children[string(name)]
}

// element returns the pointers into an array's element.
func (p *pointers) element(index int) *pointers {
	if p == nil || len(p.children) == 0 {
		return nil
	}
	var digits [20]byte
	return p.child(strconv.AppendInt(digits[:0], int64(index), 10))
}

// any reports whether the set is not empty.
func (p *pointers) any() bool { return p != nil && len(p.children) > 0 }

func (p *pointers) has(m mark) bool { return p != nil && p.mark == m }
