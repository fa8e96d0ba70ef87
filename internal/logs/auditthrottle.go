package logs

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// otherSources is the name under which a full throttle reports all further sources.
const otherSources = "others"

// throttle admits a number of events for each source in a window, which begins with its first event.
type throttle struct {
	perSource   int
	sources     int                            // how many it remembers
	admitOthers bool                           // admit all events of further sources, instead of none
	report      func(source string, count int) // receives what a window has suppressed; nil = nothing does

	mu     sync.Mutex
	events map[string]int // by source; nil between windows
	others int
	timer  *time.Timer
}

// admit counts an event, and reports whether to log it.
func (t *throttle) admit(source string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.events == nil {
		t.events, t.timer = map[string]int{}, time.AfterFunc(window, t.end)
	}
	if t.events[source] == 0 && len(t.events) == t.sources {
		t.others++
		return t.admitOthers
	}
	t.events[source]++
	return t.events[source] <= t.perSource
}

// end ends the window.
func (t *throttle) end() {
	t.mu.Lock()
	events, others := t.events, t.others
	if t.events, t.others = nil, 0; events != nil {
		t.timer.Stop()
	}
	t.mu.Unlock()
	if t.report == nil {
		return
	}
	for _, source := range slices.Sorted(maps.Keys(events)) {
		if suppressed := events[source] - t.perSource; suppressed > 0 {
			t.report(source, suppressed)
		}
	}
	if others > 0 {
		t.report(otherSources, others)
	}
}
