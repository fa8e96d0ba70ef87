package admin

import "strings"

// Version is the version of this code. Between releases, it is the next version with the suffix -dev. The clients' packages
// repeat it, and TestVersionsAgree compares them.
const Version = "v1.4.0-dev"

const (
	// OldestRelease is the oldest release whose nodes can be in one cluster with this code.
	OldestRelease = "1.3.0"
	// MinLevel is the feature level of OldestRelease. A node serves no writes until its cluster has it.
	MinLevel = 12
	// UpgradeGuide explains how to upgrade a release before OldestRelease.
	UpgradeGuide = "docs/upgrade.md#from-an-older-release"
)

// IsTooOld reports whether a node that reports a version and its highest feature level runs a release before [OldestRelease].
// The level decides where it can, because a build can have any version.
func IsTooOld(version string, level uint32) bool {
	return level < MinLevel || strings.HasPrefix(version, "v1.2.")
}
