package explore

import "fmt"

// progress is what a world knows about the event that it is applying.
type progress struct {
	broken  string // the invariant that the event broke, or ""
	sent    uint8  // calls that the event has caused so far
	delayed uint8  // the position of the delayed one; 0 means that no call is delayed
	story   *story // of the event; nil during the search
}

func (p *progress) fail(format string, args ...any) {
	if p.broken == "" {
		p.broken = fmt.Sprintf(format, args...)
	}
}

func (p *progress) narrate(format string, args ...any) {
	p.story.sentences = append(p.story.sentences, fmt.Sprintf(format, args...))
}

// isDelayed counts a call and reports whether it is the delayed one.
func (p *progress) isDelayed() bool {
	p.sent++
	return p.sent == p.delayed
}

// eachDelay calls apply for each event, until it returns false. After an event that causes several calls to the cluster,
// each of them can be the delayed one.
func (p *progress) eachDelay(events []event, left budget, apply func(event) bool) {
	for _, e := range events {
		left := left
		left.spend(e)
		for calls := uint8(0); e.delayed <= calls; e.delayed++ {
			if !apply(e) {
				return
			}
			if e.delayed == 0 && left.allowsDelay() {
				calls = p.sent
			}
		}
	}
}
