package slowdisk_test

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced/cluster/internal/slowdisk"
	"github.com/onced/onced/lab/testenv"
)

const (
	ms    = time.Millisecond
	limit = 200 * ms
)

func TestMeter(t *testing.T) {
	for name, c := range map[string]struct {
		writes []time.Duration
		slow   bool
	}{
		"no writes":                  {nil, false},
		"at the limit":               {[]time.Duration{limit, limit, limit}, false},
		"two slow writes":            {[]time.Duration{ms, 300 * ms, 300 * ms}, false},
		"two slower writes":          {[]time.Duration{ms, 300 * ms, 301 * ms}, true},
		"every second write is slow": {[]time.Duration{500 * ms, ms, 500 * ms, ms, 500 * ms}, false},
		"three slow writes":          {[]time.Duration{201 * ms, 201 * ms, 201 * ms}, true},
		"one very slow write":        {[]time.Duration{601 * ms}, true},
		"two fast writes since":      {[]time.Duration{time.Second, ms, ms}, true},
		"three fast writes since":    {[]time.Duration{time.Second, ms, ms, ms}, false},
	} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			m := slowdisk.NewMeter(limit)
			for _, d := range c.writes {
				m.Time(func() error { time.Sleep(d); return nil })
			}
			if r := m.Read(); r.Slow != c.slow || r.Writing {
				t.Errorf("%s: got %+v", name, r)
			}
		})
	}
}

func TestMeterSeesAStall(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		m, end := slowdisk.NewMeter(limit), make(chan error)
		go m.Time(func() error { return <-end })
		time.Sleep(600 * ms)
		if r := m.Read(); r.Slow || !r.Writing {
			t.Errorf("after 600 ms: %+v", r)
		}
		time.Sleep(ms)
		if r := m.Read(); !r.Slow || r.Current != 601*ms {
			t.Errorf("after 601 ms: %+v", r)
		}
		end <- nil
		synctest.Wait()
		for range 3 {
			m.Time(func() error { return errors.New("no space") })
		}
		if r := m.Read(); !r.Slow {
			t.Errorf("writes that failed at once made the disk fast: %+v", r)
		}
	})
}

// survey returns that of a leader whose writes take two seconds, with two fast followers.
func survey() slowdisk.Survey {
	fast := slowdisk.Reading{Current: ms, Worst: ms, Age: 50 * ms}
	return slowdisk.Survey{
		Own:   slowdisk.Reading{Slow: true, SlowFor: 100 * ms, Current: 2 * time.Second, Worst: 2 * time.Second},
		Limit: limit, Commit: 1000, Voters: 3,
		Reports: []slowdisk.Report{
			{ID: "a", Disk: fast, Ready: true, LastIndex: 1000},
			{ID: "b", Disk: fast, Ready: true, LastIndex: 1000},
		},
	}
}

// connect lets all voters in the survey reach each other.
func connect(s *slowdisk.Survey) {
	all := slices.Clone(s.Reports)
	for i := range s.Reports {
		s.Reports[i].Reaches = append(slices.Delete(slices.Clone(all), i, i+1), slowdisk.Report{ID: "leader", Disk: s.Own})
	}
}

func TestSuccessorInPartition(t *testing.T) {
	for name, c := range map[string]struct {
		cut       func(*slowdisk.Survey)
		successor string
	}{
		"the followers cannot meet":   {func(s *slowdisk.Survey) { s.Reports[0].Reaches, s.Reports[1].Reaches = nil, nil }, ""},
		"only one reaches the other":  {func(s *slowdisk.Survey) { s.Reports[0].Reaches = nil }, "b"},
		"the leader reaches only one": {func(s *slowdisk.Survey) { s.Reports = s.Reports[1:] }, "b"},
	} {
		s := survey()
		connect(&s)
		c.cut(&s)
		if id, _ := s.Successor(); id != c.successor {
			t.Errorf("%s: the successor is %q", name, id)
		}
	}
}

func TestSurvey(t *testing.T) {
	slow := func(d time.Duration) slowdisk.Reading { return slowdisk.Reading{Slow: true, Current: d, Worst: d} }
	for name, c := range map[string]struct {
		change      func(*slowdisk.Survey)
		successor   string
		dispensable bool
		patience    time.Duration
	}{
		"two fast followers":   {func(*slowdisk.Survey) {}, "a", true, 0},
		"the longer log leads": {func(s *slowdisk.Survey) { s.Reports[1].LastIndex++ }, "b", true, 0},
		"the disk is fast":     {func(s *slowdisk.Survey) { s.Own.Slow = false }, "", false, 0},
		"the stall has ended":  {func(s *slowdisk.Survey) { s.Own.Current = 10 * ms }, "", true, 0},
		"one is down":          {func(s *slowdisk.Survey) { s.Reports = s.Reports[:1] }, "", false, 12 * time.Second},
		"both are down":        {func(s *slowdisk.Survey) { s.Reports = nil }, "", false, 0},
		"two of five are down": {func(s *slowdisk.Survey) { s.Voters = 5 }, "", false, 12 * time.Second},
		"one is slow too":      {func(s *slowdisk.Survey) { s.Reports[0].Disk = slow(time.Second) }, "", false, 6 * time.Second},
		"one is not ready":     {func(s *slowdisk.Survey) { s.Reports[0].Ready = false }, "b", false, 0},
		"one is far behind":    {func(s *slowdisk.Survey) { s.Reports[0].LastIndex = 899 }, "b", false, 0},
		"an old measurement":   {func(s *slowdisk.Survey) { s.Reports[0].Disk.Age = 101 * ms }, "", true, 0},
	} {
		s := survey()
		c.change(&s)
		connect(&s)
		if id, ok := s.Successor(); id != c.successor || ok != (id != "") || s.Dispensable() != c.dispensable || s.Patience() != c.patience {
			t.Errorf("%s: successor %q, dispensable %t, patience %s", name, id, s.Dispensable(), s.Patience())
		}
	}
}

// TestLeadershipDoesNotCircle follows the successors in clusters with random disks.
func TestLeadershipDoesNotCircle(t *testing.T) {
	random, handovers := rand.New(rand.NewPCG(31, 0)), 0
	for range 2000 {
		disks := make([]slowdisk.Reading, 3+2*random.IntN(2))
		for i := range disks {
			d := ms << random.IntN(14)
			disks[i] = slowdisk.Reading{Slow: d > limit, SlowFor: time.Second, Current: d, Worst: d}
		}
		for leader, led := 0, map[int]bool{}; ; handovers++ {
			if led[leader] {
				t.Fatalf("node %d leads again: %+v", leader, disks)
			}
			led[leader] = true
			s := slowdisk.Survey{Own: disks[leader], Limit: limit, Voters: len(disks)}
			for i, disk := range disks {
				if i != leader {
					s.Reports = append(s.Reports, slowdisk.Report{ID: strconv.Itoa(i), Disk: disk, Ready: true})
				}
			}
			connect(&s)
			id, ok := s.Successor()
			if !ok {
				break
			}
			leader, _ = strconv.Atoi(id)
		}
	}
	if handovers == 0 {
		t.Error("no leader stepped aside")
	}
}
