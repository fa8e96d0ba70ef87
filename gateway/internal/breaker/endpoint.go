package breaker

import "strings"

// maxSegments limits the cost of a comparison. The last segment contains the rest of the target.
const maxSegments = 12

// anySegment stands for the segments in which requests differ, such as IDs.
const anySegment = "*"

// endpoint contains the segments of a request's target, or what several targets have in common.
type endpoint []string

func endpointOf(target string) endpoint { return strings.SplitN(target, "/", maxSegments) }

func (e endpoint) shares(i int, other endpoint) bool { return i < len(other) && e[i] == other[i] }

func (e endpoint) contains(target endpoint) bool {
	for i := range e {
		if e[i] != anySegment && !e.shares(i, target) {
			return false
		}
	}
	return true
}

// widen changes e so that it contains the target.
func (e endpoint) widen(target endpoint) {
	for i := range e {
		if !e.shares(i, target) {
			e[i] = anySegment
		}
	}
}

// overlap returns the share of the segments that two targets have in common.
func (e endpoint) overlap(other endpoint) float64 {
	var same float64
	for i := range e {
		if e.shares(i, other) {
			same++
		}
	}
	return same / float64(max(len(e), len(other)))
}
