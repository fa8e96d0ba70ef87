package cluster

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
)

// TestCallsKeepTheirPaths pins the paths at which nodes of 1.3.0 call this one. It compares a digest, so that a search and
// replace cannot change the test along with a path.
func TestCallsKeepTheirPaths(t *testing.T) {
	paths := strings.Join([]string{
		pathAddMember, pathChecksum, pathClock, pathDiagnose, pathDisk, pathFull, pathHistory, pathIsMember,
		pathKeepLog, pathLoss, pathLow, pathPropose, pathPurge, pathRange, pathReadIndex, pathRemoveMember,
		pathReplays, pathState, pathTerm, pathWallClock,
	}, " ")
	if got := fmt.Sprintf("%.4x", sha256.Sum256([]byte(paths))); got != "bdbda5a3" {
		t.Errorf("a path has changed, which breaks a rolling upgrade: %s", paths)
	}
}
