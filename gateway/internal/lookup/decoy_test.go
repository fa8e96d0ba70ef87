package lookup

import (
	"regexp"
	"testing"

	"github.com/onced/onced"
)

// TestDecoyKeys verifies that decoys have the shape of their key, and that only a short one can be the same twice.
func TestDecoyKeys(t *testing.T) {
	for key, want := range map[onced.Key]struct{ decoy, short string }{
		"3f2b8c1e-9d4a-4b6f-a1c2-0e5d7f8a9b3c": {`3f2b8c1e-9d4a-4b6f-a[0-9a-f]{3}-[0-9a-f]{12}`, ``},
		"01ARZ3NDEKTSV4RRFFQ69G5FAV":           {`01ARZ3NDEK[0-9A-HJKMNP-TV-Z]{16}`, ``},
		"pay_9f86d081884c7d659a2f:charge":      {`pay_[0-9a-f]{20}:charge`, ``},
		"order-42":                             {`order-[1-9]{12}`, `order-[1-9]{2}`},
		"order-42-refund":                      {`order-[1-9]{12}-refund`, `order-[1-9]{2}-refund`},
		"7":                                    {`[1-9]{12}`, `[1-9]`},
		"first-order":                          {`first-[a-z]{10,14}`, `first-[a-z]{5}`},
		"--":                                   {`--[1-9]{12}`, ``},
	} {
		decoyShape, shortShape := regexp.MustCompile("^"+want.decoy+"$"), regexp.MustCompile("^"+want.short+"$")
		seen := map[onced.Key]bool{}
		for range 100 {
			decoy, short := decoyKeys(key)
			if !decoyShape.MatchString(string(decoy)) || !shortShape.MatchString(string(short)) || decoy == key || short == key || seen[decoy] {
				t.Fatalf("the decoys for %q are %q and %q, want new ones like %+v", key, decoy, short, want)
			}
			seen[decoy] = true
		}
	}
}
