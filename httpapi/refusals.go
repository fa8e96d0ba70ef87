package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/reports"
)

// This file finds out which service a refused request belongs to, so that the status can name it (spec §3.23).

const (
	// refusalPrefix begins the text of such a finding, and is followed by the name of the token.
	refusalPrefix = "the nodes keep refusing the service "
	// senderPatience limits the wait for a stored token, which delays the refusal. The next retry can still identify it.
	senderPatience = 100 * time.Millisecond

	otherClusterCause = "it sends the ID of another cluster, as after a restore; run onced reconnect, install its folder, and restart it"
)

// noteRefusal counts a refused request against its service, and returns the name of its token. It returns "" if the
// request does not show that a service fails.
func (a *api) noteRefusal(r *http.Request, cause string) (name string) {
	auth := a.tokenAuth()
	if auth == nil || a.RepeatFinding == nil {
		return ""
	}
	token, _ := bearerToken(r.Header)
	ctx, cancel := context.WithTimeout(r.Context(), senderPatience)
	defer cancel()
	credential, t, err := auth.find(ctx, token)

	// A working service can be refused other calls. A gateway lists the routes even while it has no requests, but so do people.
	path := r.URL.Path
	reserves := path == batchPath || strings.HasSuffix(path, "/reserve")
	listsRoutes := path == "/v1/routes" && credential.IsConfined()
	switch {
	case err != nil, !reserves && !listsRoutes:
		return ""
	case t.Live():
		text := fmt.Sprintf("%s%q: %s", refusalPrefix, credential.Name, cause)
		a.RepeatFinding(credential.Name, admin.Finding{Kind: admin.FindingRefusedService, Text: text})
	case a.Reporter != nil: // Whoever has kept an old token must not be able to degrade the status.
		warning := reports.Warning{Kind: reports.EndedToken, Subject: credential.Name}
		_ = a.Reporter.Report(ctx, reports.Report{Warnings: []reports.Warning{warning}}) // The request is refused in any case.
	}
	return credential.Name
}
