package keys

import (
	"go/build"
	"strings"
	"testing"
)

func TestRaftIsNotImported(t *testing.T) {
	p, err := build.ImportDir(".", 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range p.Imports {
		if strings.Contains(path, "hashicorp/raft") {
			t.Errorf("the package imports %s; add a method to Node instead", path)
		}
	}
}
