// Package access has the API tokens of a campaign. Nodes without a tokens file ignore them.
package access

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
)

// PrivateService is the name of the second service (spec §3.22).
const PrivateService = "second"

// The tokens are new in each campaign.
var (
	Operator = rand.Text() // for the checks, the faults, and imports
	Default  = rand.Text() // confined to the default service
	Private  = rand.Text() // confined to PrivateService
)

// TokensFile returns the content of the nodes' tokens file.
func TokensFile() string {
	return line(Operator, "default operator,admin,backup campaign") +
		line(Default, "default gateway first") +
		line(Private, PrivateService+"/default gateway "+PrivateService+" private")
}

func line(token, rights string) string {
	return fmt.Sprintf("sha256:%x %s\n", sha256.Sum256([]byte(token)), rights)
}
