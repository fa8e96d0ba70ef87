// Package releases names the releases of onced.
package releases

import "strings"

// Current is the version of this code. Between releases, it is the next version with the suffix -dev. The clients' packages
// repeat it, and TestVersionsAgree compares them.
const Current = "v1.4.0-dev"

// unnamed lists the releases whose code does not contain their version, by the highest feature level that they support.
// It lacks 0.1.0, whose nodes report neither a version nor a level.
var unnamed = map[uint32]struct{ name, commit string }{
	3: {"v0.2.0", "fafb2f43f766"},
	8: {"v0.3.0", "8b493518c81c"},
}

// Name returns the version to show for a node that reports a version and its highest feature level.
//
// Releases 0.2.0 and 0.3.0 report whatever their build has recorded: a pseudo-version that ends with the commit,
// "(devel)", or the argument of scripts/release, which can even equal [Current].
func Name(reported string, level uint32) string {
	r, ok := unnamed[level]
	switch {
	case !ok, reported == "", reported == r.name:
		return reported
	case reported == "(devel)", strings.HasSuffix(reported, "-"+r.commit):
		return r.name
	case strings.HasPrefix(reported, "v0.0.0-"): // another commit, or one with changes
		return reported
	default:
		return r.name + " (built as " + reported + ")"
	}
}
