package server

import (
	"context"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/reports"
)

const (
	listInterval = 3 * time.Second
	// listConfirmation is the time until the second check, which must agree before the finding begins or ends. Otherwise, a
	// node that is starting would cause an alert.
	listConfirmation = time.Second
)

// watchNodeList keeps the findings about the list of nodes and their certificates up to date until the context ends.
func (g *standaloneGateway) watchNodeList(ctx context.Context) {
	list := newNodeListChecker(g.settings.NodeList, g.newTransport(), func() string { return *g.token.Load() })
	reported, confirming := false, false
	for {
		problem, seen := g.checkNodeList(ctx, list)
		if ctx.Err() != nil {
			return
		}
		g.findings.Set(reports.NodeCertificate, list.CertificateProblem())
		pause := listInterval
		confirming = seen && reported != (problem != "") && !confirming
		if confirming {
			pause = listConfirmation
		} else if seen { // If no node responds, the list is as right or wrong as before.
			g.findings.Set(admin.FindingNodeList, problem)
			reported = problem != ""
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// checkNodeList is like nodeListChecker.Check, but also reports that the gateway cannot choose a cluster.
func (g *standaloneGateway) checkNodeList(ctx context.Context, list *nodeListChecker) (problem string, seen bool) {
	err := g.cluster.Ready(ctx, true) // also lets a gateway without requests choose its cluster, and follow a restore
	cluster := g.cluster.ClusterID()
	problem, seen = list.Check(ctx, cluster)
	switch {
	case cluster != "":
		return problem, seen
	case err == nil:
		return "", false
	}
	return "this gateway has no cluster, so protected requests fail: " + onced.AsProblem(err).Detail, seen
}
