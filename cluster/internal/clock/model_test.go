package clock

import (
	"math/rand/v2"
	"testing"
	"time"
)

// TestLeasesKeepTheirLength verifies the bound of the package comment: while the clocks of a majority are right, no
// sequence of elections, crashes, and restarts ends a lease more than 1 % plus 100 ms early.
func TestLeasesKeepTheirLength(t *testing.T) {
	for seed := range uint64(500) {
		m := newModel(t, seed)
		for range 60 {
			m.step()
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// model is a cluster whose members share nothing but committed entries and answers to the leader.
// Time passes only in pass.
type model struct {
	*testing.T
	*rand.Rand
	now     time.Duration // the right time since noon
	members []*member
	leader  *member
	term    uint64
	table   Table // after the last committed entry
	entries int
	least   int64 // the smallest difference between an entry's stamp and 101 % of its time, in 1/100 ms
}

// member is a node. Its clock is nil while the process is down.
type member struct {
	*Clock
	off     time.Duration // the error of its wall clock
	entries int           // the number of entries in its log
}

func newModel(t *testing.T, seed uint64) *model {
	m := &model{T: t, Rand: rand.New(rand.NewPCG(seed, 2)), least: 1 << 62}
	for range 3 + 2*m.IntN(2) {
		m.members = append(m.members, &member{})
	}
	for _, n := range m.members {
		m.start(n)
	}
	m.elect()
	return m
}

// step performs one random event.
func (m *model) step() {
	switch n := m.members[m.IntN(len(m.members))]; m.IntN(8) {
	case 0, 1:
		m.lead(time.Duration(m.IntN(20)) * time.Second)
	case 2, 3:
		m.elect()
	case 4:
		m.stop(n)
		m.elect()
	case 5:
		m.start(n)
	case 6:
		m.restartAll()
	case 7: // a minority's clocks are wrong
		m.members[m.IntN(len(m.members)/2)].off = []time.Duration{-time.Hour, -time.Second, 0, time.Second, time.Hour}[m.IntN(5)]
	}
}

func (m *model) pass(most time.Duration) { m.now += time.Duration(m.Int64N(int64(most))) }

func (m *model) start(n *member) {
	if n.Clock != nil {
		return
	}
	began := m.now
	n.Clock = New(Config{
		Mono: func() time.Duration { return m.now - began },
		Wall: func() time.Time { return time.UnixMilli(noon).Add(m.now + n.off) },
	})
}

// stop ends a process, unless no majority would be left.
func (m *model) stop(n *member) {
	if n.Clock != nil && len(m.up()) > len(m.members)/2+1 {
		n.Clock = nil
	}
}

func (m *model) up() (up []*member) {
	for _, i := range m.Perm(len(m.members)) {
		if m.members[i].Clock != nil {
			up = append(up, m.members[i])
		}
	}
	return up
}

// restartAll ends every process at once. A majority or more comes back.
func (m *model) restartAll() {
	for _, n := range m.members {
		n.Clock = nil
	}
	m.pass([]time.Duration{time.Second, time.Minute, 3 * time.Hour}[m.IntN(3)])
	for _, i := range m.Perm(len(m.members))[:len(m.members)/2+1+m.IntN(len(m.members)/2+1)] {
		m.start(m.members[i])
	}
	m.elect()
}

// elect makes a member that has every committed entry the leader. The others may not notice for a while.
func (m *model) elect() {
	m.pass(3 * time.Second)
	var next *member
	for _, n := range m.up() {
		if n.entries == m.entries {
			next = n
		}
	}
	if next == nil { // the members that have every entry are down
		for _, n := range m.members {
			m.start(n)
		}
		m.elect()
		return
	}
	m.term++
	next.Resign(next.term)
	answers := m.ask(next)
	m.pass(2 * time.Second) // the table catches up
	if err := next.Lead(m.term, m.table, answers, len(m.members)); err != nil {
		m.Fatal(err)
	}
	m.leader = next
	if m.IntN(4) > 0 {
		m.write()
	}
}

// ask returns the answers of a majority or more.
func (m *model) ask(leader *member) []Answer {
	answers := []Answer{leader.Answer()}
	for _, n := range m.up() {
		if n == leader || len(answers) > len(m.members)/2 && m.IntN(3) == 0 {
			continue
		}
		sent := m.now
		m.pass(m.delay())
		a := n.Answer()
		m.pass(m.delay())
		a.Sent, a.Received = leader.Mono()-(m.now-sent), leader.Mono()
		answers = append(answers, a)
	}
	return answers
}

func (m *model) delay() time.Duration {
	if m.IntN(10) == 0 {
		return time.Second
	}
	return 5 * time.Millisecond
}

// lead lets the leader write for some time, at least once a second, and compare the clocks now and then.
func (m *model) lead(d time.Duration) {
	for end := m.now + d; m.now < end; m.pass(time.Second) {
		m.write()
		if m.IntN(10) == 0 {
			m.leader.Check(m.term, m.ask(m.leader), len(m.members))
		}
	}
}

// write commits an entry that grants a lease, and verifies that its stamp does not end an earlier lease too soon.
func (m *model) write() {
	if m.leader.Clock == nil {
		return
	}
	stamp, leading := m.leader.Now()
	if !leading {
		return
	}
	if stamp >= m.table.Clock {
		m.table.Clock, m.table.Lag = stamp, m.leader.Lag()
	}
	m.table.Term = m.term
	m.entries++
	right := m.now.Milliseconds()
	ahead := (m.table.Clock-noon)*100 - right*101
	if early := (ahead - m.least) / 100; early > 100 {
		m.Errorf("a lease ends 1 %% and %d ms early", early)
	}
	m.least = min(m.least, ahead)
	m.pass(m.delay())
	for i, n := range m.up() {
		if n == m.leader || i <= len(m.members)/2 {
			n.entries = m.entries
			n.Heard(m.term, stamp)
		}
	}
}
