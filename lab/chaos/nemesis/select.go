//go:build linux

package nemesis

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced/lab/chaos/cluster"
)

// Named returns the faults with the given names. A name can end in * to select all that begin with
// it. Without names, Named returns all faults.
func Named(names []string) (selected []Fault, err error) {
	if len(names) == 0 {
		return Faults, nil
	}
	for _, name := range names {
		before := len(selected)
		prefix, isPattern := strings.CutSuffix(name, "*")
		for _, f := range Faults {
			matchesPattern := isPattern && strings.HasPrefix(f.Name, prefix)
			if f.Name == name || matchesPattern {
				selected = append(selected, f)
			}
		}
		if len(selected) == before {
			return nil, fmt.Errorf("unknown fault %q; --list prints all faults", name)
		}
	}
	return selected, nil
}

// Without returns the faults other than those that [Named] returns for the names. Without names, it returns all of them.
func Without(faults []Fault, names []string) ([]Fault, error) {
	if len(names) == 0 {
		return faults, nil
	}
	skipped, err := Named(names)
	return slices.DeleteFunc(slices.Clone(faults), func(f Fault) bool {
		return slices.ContainsFunc(skipped, func(other Fault) bool { return other.Name == f.Name })
	}), err
}

// Split separates the faults that are injected during rounds from those that are injected between them.
func Split(faults []Fault) (during, between []Fault) {
	for _, f := range faults {
		if f.has(betweenRounds) {
			between = append(between, f)
		} else {
			during = append(during, f)
		}
	}
	return during, between
}

// Supported splits the faults into those that can be injected into the cluster and the others.
func Supported(faults []Fault, c *cluster.Cluster) (supported, unsupported []Fault) {
	for _, f := range faults {
		if f.isSupported(c.HasContainers(), c.HasNetwork(), c.HasTUN()) {
			supported = append(supported, f)
		} else {
			unsupported = append(unsupported, f)
		}
	}
	return supported, unsupported
}

func (f Fault) isSupported(hasContainers, hasNetwork, hasTUN bool) bool {
	if hasContainers {
		return f.has(containers)
	}
	return (hasNetwork || !f.has(needsNetwork)) && (hasTUN || !f.has(needsTUN))
}
