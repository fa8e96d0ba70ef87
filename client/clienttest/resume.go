package clienttest

import (
	"context"
	"math"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/client/internal/manual"
)

// Resume runs one more attempt of each named operation that is unfinished and does not wait for a person, as a
// client.Client does in the background. It returns when these attempts have ended. It does not use a registration that
// is closed or has NoResumes.
func (m *MemoryClient) Resume() {
	ctx := context.Background()
	records := m.resumable(ctx)
	for _, r := range records { // This ends the pause. It fails only if a retry was faster.
		_, _ = m.table.Resolve(ctx, onced.ResolveRequest{ID: r.ID, Token: r.Token, Resume: true, Reason: "resumed by a test"})
	}
	for _, o := range manual.Registered(&m.operations) {
		var offers []onced.Question
		for len(offers) < len(records) {
			due, _ := m.table.Questions(ctx, onced.QuestionsRequest{Name: o.Name, Scope: o.Scope, AllAccounts: true, Operations: true})
			if len(due.Questions) == 0 {
				break
			}
			offers = append(offers, due.Questions...)
		}
		for _, q := range offers {
			o.Resume(q)
		}
	}
}

// resumable returns the named operations that wait for a resume.
func (m *MemoryClient) resumable(ctx context.Context) []onced.Record {
	page, _ := m.table.List(ctx, onced.ListRequest{AllTenants: true, Unfinished: true, Limit: math.MaxInt}) // It cannot fail.
	return slices.DeleteFunc(page.Records, func(r onced.Record) bool { return r.Operation == nil || r.Operation.Stopped != "" })
}
