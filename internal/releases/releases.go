// Package releases names the releases of onced.
package releases

import "strings"

// Current is the version of this code. Between releases, it is the next version with the suffix -dev. The clients' packages
// repeat it, and TestVersionsAgree compares them.
const Current = "v1.4.0-dev"

const (
	// Oldest is the oldest release whose nodes can be in one cluster with this code.
	Oldest = "1.3.0"
	// MinLevel is the feature level of Oldest. A node serves no writes until its cluster has it.
	MinLevel = 12
	// Guide explains how to upgrade a release before Oldest.
	Guide = "docs/upgrade.md#from-an-older-release"
)

// IsTooOld reports whether a node that reports a version and its highest feature level runs a release before [Oldest].
// The level decides where it can, because a build can have any version.
func IsTooOld(version string, level uint32) bool {
	return level < MinLevel || strings.HasPrefix(version, "v1.2.")
}
