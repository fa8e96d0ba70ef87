package keys_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// importKeys stores keys of the tenant ann with a label, and with a body and a checkpoint of these sizes.
// A key with a checkpoint is unknown.
func (c *serviceCluster) importKeys(count, body, checkpoint int) {
	for i := range count {
		item := admin.Item{
			ID: onced.ID{Tenant: "ann", Key: onced.Key(fmt.Sprintf("%04d", i))}, State: onced.StateCompleted,
			Response: &onced.Response{Status: 201, Body: make([]byte, body)},
			Subject:  &onced.Subject{Labels: map[string]string{"customer": "ann"}},
		}
		if checkpoint > 0 {
			item.State, item.Response = onced.StateUnknown, nil
			item.Checkpoint = []byte(strings.Repeat("1", checkpoint))
		}
		if _, err := c.calls.Import(c.t.Context(), admin.ImportRequest{Items: []admin.Item{item}}); err != nil {
			c.t.Fatal(err)
		}
	}
}

// pageSizes returns the number of records in each page of the tenant ann.
func (c *serviceCluster) pageSizes(limit int) (sizes []int) {
	r := onced.ListRequest{Tenant: "ann", Limit: limit}
	for more := true; more; more = r.Cursor != "" {
		page, err := c.calls.List(c.t.Context(), r)
		if err != nil {
			c.t.Fatal(err)
		}
		sizes, r.Cursor = append(sizes, len(page.Records)), page.NextCursor
	}
	return sizes
}

// TestFewLargeResponsesDoNotShortenAList matters because gateways read only the first page of their notes.
func TestFewLargeResponsesDoNotShortenAList(t *testing.T) {
	c := newServiceCluster(t)
	c.importKeys(12, 600_000, 0)
	if got := fmt.Sprint(c.pageSizes(7)); got != "[7 5]" {
		t.Errorf("the pages have %s records", got)
	}
}

func TestListEndsAfterItHasReadMuch(t *testing.T) {
	c := newServiceCluster(t)
	c.importKeys(66, 1<<20, 0)
	if got := fmt.Sprint(c.pageSizes(0)); got != "[64 2]" {
		t.Errorf("the pages have %s records", got)
	}
}

func TestLargeRecordsShortenAList(t *testing.T) {
	c := newServiceCluster(t)
	const keys = 900
	c.importKeys(keys, 0, onced.MaxCheckpoint)
	if got := c.pageSizes(onced.MaxListLimit); len(got) != 2 || got[0]+got[1] != keys {
		t.Errorf("the pages have %d records, want two pages with %d", got, keys)
	}
}

func TestErasureContinuesAfterShortPages(t *testing.T) {
	for _, r := range []onced.EraseRequest{{Label: "customer", LabelValue: "ann"}, {Everything: true}} {
		c := newServiceCluster(t)
		const keys = 7
		c.importKeys(keys, 600_000, 0)
		r.Tenant, r.Reason = "ann", "request"
		var erased int64
		for more := true; more; more = r.Cursor != "" {
			page, err := c.calls.Erase(t.Context(), r)
			if err != nil || page.Records > 2 {
				t.Fatalf("a page has %d records, %v", page.Records, err)
			}
			erased, r.Cursor = erased+page.Records, page.NextCursor
		}
		if erased != keys {
			t.Errorf("%+v has erased %d keys, want %d", r, erased, keys)
		}
	}
}

func TestOnlyLongScansWaitForATurn(t *testing.T) {
	c := newServiceCluster(t)
	c.importKeys(5, 600_000, 0)
	soon := func() context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		t.Cleanup(cancel)
		return ctx
	}
	var ends []func()
	for range 100 {
		end, err := c.node.table.TakeTurn(soon())
		if err != nil {
			break
		}
		ends = append(ends, end)
	}

	page, err := c.calls.List(soon(), onced.ListRequest{Tenant: "ann", Limit: 2})
	if err != nil || len(page.Records) != 2 {
		t.Errorf("a short list has %d records, %v", len(page.Records), err)
	}
	// On a slow machine, the time can be over after the first page. That page is not the last one.
	page, err = c.calls.List(soon(), onced.ListRequest{Tenant: "ann"})
	if onced.CodeOf(err) != onced.CodeUnavailable && page.NextCursor == "" {
		t.Errorf("a long list has %d records, %v", len(page.Records), err)
	}
	_, exportErr := c.calls.Export(soon(), "")
	_, eraseErr := c.calls.Erase(soon(), onced.EraseRequest{Tenant: "ann", Everything: true, DryRun: true})
	if onced.CodeOf(exportErr) != onced.CodeUnavailable || onced.CodeOf(eraseErr) != onced.CodeUnavailable {
		t.Errorf("an export returns %v, and an erasure %v", exportErr, eraseErr)
	}

	ends[0]()
	for range 2 { // The first list must end its turn.
		if got := fmt.Sprint(c.pageSizes(0)); got != "[5]" {
			t.Errorf("with a free turn, the pages have %s records", got)
		}
	}
}
