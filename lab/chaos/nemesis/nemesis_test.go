//go:build linux

package nemesis

import (
	"math/rand/v2"
	"reflect"
	"testing"
)

// pick returns the names of the first faults that a seed selects.
func pick(seed uint64, injections int) (all [][]string) {
	n := &Nemesis{Faults: Faults, Seed: seed}
	for i := range injections {
		var names []string
		for _, f := range n.pick(rand.New(rand.NewPCG(n.Seed, uint64(i)))) {
			names = append(names, f.Name)
		}
		all = append(all, names)
	}
	return all
}

func TestSeed(t *testing.T) {
	if !reflect.DeepEqual(pick(7, 200), pick(7, 200)) {
		t.Error("the same seed selects different faults")
	}
	if reflect.DeepEqual(pick(7, 200), pick(8, 200)) {
		t.Error("different seeds select the same faults")
	}
}

func TestEachFaultIsInjectedOncePerCycle(t *testing.T) {
	isAlone := map[string]bool{}
	for _, f := range Faults {
		isAlone[f.Name] = f.has(alone)
	}
	first, combined := map[string]int{}, 0
	for _, names := range pick(3, 2*len(Faults)) {
		first[names[0]]++
		if len(names) > 1 {
			combined++
			if isAlone[names[0]] || isAlone[names[1]] {
				t.Errorf("%v are combined", names)
			}
		}
	}
	for _, f := range Faults {
		if first[f.Name] != 2 {
			t.Errorf("%s was injected %d times, want 2", f.Name, first[f.Name])
		}
	}
	if combined == 0 {
		t.Error("no faults were combined")
	}
}

func TestSupported(t *testing.T) {
	for _, tc := range []struct {
		fault                       string
		containers, hasNetwork, tun bool
		want                        bool
	}{
		{"kill-leader", false, false, false, true},
		{"kill-leader", true, false, false, true},
		{"cut-leader", false, false, false, false},
		{"cut-leader", false, true, false, true},
		{"cut-leader", true, false, false, true},
		{"cut-bridge", true, false, false, false},
		{"wire-slow", false, true, false, false},
		{"wire-slow", false, true, true, true},
		{"clock-jump", false, false, false, true},
		{"clock-jump", true, false, false, false},
		{"damage-log", true, false, false, false},
	} {
		faults, err := Named([]string{tc.fault})
		if err != nil {
			t.Fatal(err)
		}
		if faults[0].isSupported(tc.containers, tc.hasNetwork, tc.tun) != tc.want {
			t.Errorf("%+v: supported %v", tc, !tc.want)
		}
	}
}

func TestNamed(t *testing.T) {
	if faults, err := Named([]string{"cut-*", "kill-all"}); err != nil || len(faults) != 6 {
		t.Errorf("%v, %v", faults, err)
	}
	if _, err := Named([]string{"kill-n1"}); err == nil {
		t.Error("an unknown fault was accepted")
	}
	if all, err := Named(nil); err != nil || len(all) != len(Faults) {
		t.Errorf("%d faults, %v", len(all), err)
	}
}

func TestWithout(t *testing.T) {
	during, between := Split(Faults)
	others, err := Without(Faults, []string{"tamper-*", RestoreBackup})
	if err != nil || len(others) != len(during) || len(between) != 3 {
		t.Errorf("%d faults remain, %d are for rounds, and %d for the time between them; error %v", len(others), len(during), len(between), err)
	}
	if _, err := Without(Faults, []string{"kill-n1"}); err == nil {
		t.Error("an unknown fault was accepted")
	}
}
