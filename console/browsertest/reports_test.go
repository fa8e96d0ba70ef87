package browsertest

import (
	"testing"

	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/reports"
)

// TestReports sends counts to two nodes, and finds their sum in the console of the third one.
func TestReports(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	for i, report := range []reports.Report{
		{Observed: []reports.ObservedCount{
			{Route: "POST /orders/:id/pay", Result: reports.ObservedFirst, Count: 12034},
			{Route: "POST /orders/:id/pay", Result: reports.ObservedReplayed, Count: 30},
			{Route: "POST /orders/:id/pay", Result: reports.ObservedRefused, Count: 5},
			{Route: "POST /refunds", Result: reports.ObservedUnrecorded, Count: 3},
		}},
		{Observed: []reports.ObservedCount{
			{Route: "POST /orders/:id/pay", Result: reports.ObservedRunning, Count: 9},
			{Route: "POST /orders/:id/pay", Result: reports.ObservedGuarded, Count: 7},
			{Route: "POST /refunds", Result: reports.ObservedUnknown, Count: 2},
		}, Unmatched: []reports.UnmatchedCount{{Request: "POST /v2/orders/{id}/pay", Count: 17}, {Request: "PUT /<b>acme</b>", Count: 1}}},
	} {
		node, err := client.New(client.Config{Nodes: c.URLs()[i : i+1], Token: c.user})
		c.must(err)
		c.must(node.Report(t.Context(), report))
	}
	b.signIn(c.URLs()[2], c.operator)
	b.waitText(".observed h2", "48 duplicates reached your service in the last 24 hours")
	b.waitTexts(".observed td[data-label='Guard would refuse']", "7", "0")
	b.waitText(".observed p", "3 keys could not be recorded")
	b.waitText(".unmatched", "PUT /<b>acme</b>")
	b.waitTexts("h1", "Some operations may be unprotected")
	b.screenshot("reports")
}
