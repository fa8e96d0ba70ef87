package fsm_test

import (
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
)

// importTest is a table with a clock that the test sets. Its methods use the key importID.
type importTest struct {
	*testing.T
	keeper  *fsmtest.Keeper
	now     onced.Instant
	maxKeys int64
	request string // of the reserves
}

var (
	importID      = onced.ID{Tenant: "t", Scope: "0", Key: "k"}
	unknownItem   = admin.Item{ID: importID, State: onced.StateUnknown}
	inFlightValue = admin.Item{ID: importID, State: onced.StateUnknown, Value: new("in flight")}
)

func completedItem(status int) admin.Item {
	return admin.Item{ID: importID, State: onced.StateCompleted, Response: &onced.Response{Status: status}, Retention: time.Hour}
}

func withRequest(item admin.Item, request string) admin.Item {
	item.Request = request
	return item
}

func valueItem(data string) admin.Item {
	return admin.Item{ID: importID, State: onced.StateCompleted, Value: &data, Retention: time.Hour}
}

func (t *importTest) store(item admin.Item, want admin.ImportOutcome) {
	t.Helper()
	got, err := t.keeper.Import(t.Context(), admin.ImportRequest{Items: []admin.Item{item}, MaxKeys: t.maxKeys})
	if err != nil || got[0] != want {
		t.Fatalf("got the outcome %v, %v, want %d", got, err, want)
	}
}

// reserve expects a replay with this status, a problem with this code, or "reserved".
func (t *importTest) reserve(fingerprint string, want any) {
	t.Helper()
	r, err := t.keeper.Reserve(t.Context(), onced.ReserveRequest{ID: importID, Fingerprint: fingerprint, Request: t.request, OnLapse: onced.Retry})
	var got any = "reserved"
	if err != nil {
		got = onced.CodeOf(err)
	} else if r.Replayed {
		got = r.Record.Response.Status
	}
	if got != want {
		t.Fatalf("reserving: got %v, want %v", got, want)
	}
}

func (t *importTest) wantValue(want string) {
	t.Helper()
	r, err := t.keeper.ReadValues(t.Context(), redistable.ReadValuesRequest{Tenant: "t", Scope: "0", Keys: []string{"k"}})
	t.must(nil, err)
	got := ""
	if r.Values[0] != nil {
		got = string(r.Values[0].Data)
	}
	if got != want {
		t.Fatalf("the value is %q, want %q", got, want)
	}
}

func (t *importTest) must(_ any, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (t *importTest) wait(d time.Duration) { t.now = t.now.Add(d) }

func TestImport(t *testing.T) {
	for name, test := range map[string]func(t *importTest){
		"the first retry sets the fingerprint": func(t *importTest) {
			t.store(completedItem(201), admin.ImportAdded)
			t.reserve("a", 201)
			t.wait(time.Second)
			t.store(completedItem(201), admin.ImportPresent)
			t.reserve("b", onced.CodeConflict)
			t.reserve("a", 201)
		},
		"an item can have a fingerprint": func(t *importTest) {
			item := completedItem(201)
			item.Fingerprint = new("")
			t.store(item, admin.ImportAdded)
			t.reserve("a", onced.CodeConflict)
			item.Fingerprint = new("a")
			t.store(item, admin.ImportConflict)
		},
		"a second import completes an unknown record": func(t *importTest) {
			t.store(unknownItem, admin.ImportAdded)
			t.wait(2 * onced.MaxRetention)
			t.reserve("a", onced.CodeOutcomeUnknown)
			t.store(completedItem(201), admin.ImportUpdated)
			t.store(unknownItem, admin.ImportConflict)
			t.store(completedItem(402), admin.ImportConflict)
			t.reserve("b", onced.CodeConflict)
			t.reserve("a", 201)
		},
		"another request with the same key does not complete it": func(t *importTest) {
			t.store(withRequest(unknownItem, "POST /charge"), admin.ImportAdded)
			t.store(withRequest(completedItem(201), "POST /refund"), admin.ImportConflict)
			t.reserve("a", onced.CodeOutcomeUnknown)
		},
		"only the same request sets the fingerprint": func(t *importTest) {
			t.store(withRequest(completedItem(201), "post /charge/a,b"), admin.ImportAdded)
			for _, t.request = range []string{"POST /refund", "PUT /charge/a,b", "POST http://shop/charge/c", "/charge/a%2", "/%zz", "put"} {
				t.reserve("", onced.CodeConflict)
			}
			t.request = "POST https://shop:8443/Charge/a%2C%42/?c (X-Forwarded-Host: example.com)"
			t.reserve("a", 201)
		},
		"a later import adds the request and the tombstone": func(t *importTest) {
			t.store(completedItem(201), admin.ImportAdded)
			item := withRequest(completedItem(201), "POST /charge")
			item.Tombstone = time.Hour
			t.store(item, admin.ImportPresent)
			t.store(completedItem(201), admin.ImportPresent)
			t.request = "POST /refund"
			t.reserve("a", onced.CodeConflict)
			t.request = "the caller's own description"
			t.reserve("a", 201)
			t.wait(time.Hour)
			t.reserve("a", onced.CodeKeyExpired)
		},
		"the application starts a key again": func(t *importTest) {
			result, marker := completedItem(201), inFlightValue
			result.Tombstone, marker.Retention = time.Hour, 24*time.Hour
			t.store(result, admin.ImportAdded)
			t.store(valueItem("done"), admin.ImportAdded)
			for _, want := range []admin.ImportOutcome{admin.ImportConflict, admin.ImportAdded} {
				t.store(unknownItem, want)
				t.store(marker, want)
				t.wait(time.Hour)
			}
			t.reserve("a", onced.CodeOutcomeUnknown)
			// A delayed copy of the first import does not release the key early.
			t.store(result, admin.ImportUpdated)
			t.store(valueItem("done"), admin.ImportUpdated)
			t.wait(20 * time.Hour)
			t.reserve("a", 201)
			t.wantValue("done")
		},
		"nobody takes over": func(t *importTest) {
			t.store(unknownItem, admin.ImportAdded)
			_, err := t.keeper.Reserve(t.Context(), onced.ReserveRequest{ID: importID, Takeover: 1})
			if onced.CodeOf(err) != onced.CodeOutcomeUnknown {
				t.Errorf("got %v, want outcome_unknown", err)
			}
		},
		"a reservation is kept": func(t *importTest) {
			t.reserve("a", "reserved")
			t.store(completedItem(201), admin.ImportConflict)
			t.store(unknownItem, admin.ImportConflict)
			t.reserve("a", onced.CodeRequestInProgress)
		},
		"the response of an operator is kept": func(t *importTest) {
			t.store(unknownItem, admin.ImportAdded)
			t.must(t.keeper.Resolve(t.Context(), onced.ResolveRequest{ID: importID, Response: &onced.Response{Status: 200}}))
			t.store(completedItem(201), admin.ImportConflict)
			t.store(unknownItem, admin.ImportConflict)
			t.reserve("a", 200)
		},
		"retention counts from the last import and never shrinks": func(t *importTest) {
			for _, step := range []struct {
				retention time.Duration
				want      admin.ImportOutcome
			}{{time.Hour, admin.ImportAdded}, {time.Hour, admin.ImportPresent}, {time.Second, admin.ImportPresent}} {
				for _, item := range []admin.Item{completedItem(201), valueItem("done")} {
					item.CreatedAt, item.Retention = 1, step.retention
					t.store(item, step.want)
				}
				t.wait(25 * time.Minute)
			}
			t.reserve("a", 201)
			t.wantValue("done")
			t.wait(10 * time.Minute)
			t.reserve("a", "reserved")
			t.wantValue("")
		},
		"an expired item is stored only as a tombstone": func(t *importTest) {
			item := completedItem(201)
			item.ExpiresAt = t.now
			t.store(item, admin.ImportExpired)
			item.Tombstone = time.Hour
			t.store(item, admin.ImportAdded)
			t.reserve("a", onced.CodeKeyExpired)
		},
		"the quota refuses only new keys": func(t *importTest) {
			t.maxKeys = 1
			t.store(unknownItem, admin.ImportAdded)
			other := unknownItem
			other.Key = "other"
			t.store(other, admin.ImportOverQuota)
			t.store(valueItem("done"), admin.ImportOverQuota)
			t.store(completedItem(201), admin.ImportUpdated)
		},
		"a result replaces a marker": func(t *importTest) {
			t.store(inFlightValue, admin.ImportAdded)
			t.store(valueItem("done"), admin.ImportUpdated)
			t.store(inFlightValue, admin.ImportConflict)
			t.wantValue("done")
		},
		"a later value replaces a restored one": func(t *importTest) {
			set := redistable.ValueWrite{Key: "k", Action: redistable.SetValue, Data: []byte("in flight")}
			t.must(t.keeper.WriteValues(t.Context(), redistable.WriteValuesRequest{Tenant: "t", Scope: "0", Writes: []redistable.ValueWrite{set}}))
			restore, item := t.keeper.Save(), valueItem("done")
			t.wait(time.Second)
			item.CreatedAt = t.now
			t.store(item, admin.ImportConflict)
			restore()
			t.store(item, admin.ImportUpdated)
			t.wantValue("done")
		},
		"a key that has run since a restore keeps its record": func(t *importTest) {
			t.reserve("a", "reserved")
			restore, item := t.keeper.Save(), completedItem(201)
			item.Fingerprint, item.Attempt, item.CreatedAt = new("a"), 2, t.now
			t.wait(time.Minute)
			restore()
			t.reserve("a", "reserved")
			t.store(item, admin.ImportConflict)
			restore()
			t.store(item, admin.ImportUpdated)
			t.reserve("a", 201)
		},
		"another cluster's use of a restored key does not free its order": func(t *importTest) {
			paying := func(order string) admin.Item {
				item := completedItem(201)
				item.Fingerprint, item.Attempt, item.CreatedAt = new("a"), 1, t.now
				item.Subject = &onced.Subject{Labels: map[string]string{"order": order}, OncePer: onced.Guard{Label: "order", Name: "pay"}}
				return item
			}
			t.store(paying("7"), admin.ImportAdded)
			restore := t.keeper.Save()
			t.wait(time.Minute)
			restore()
			t.store(paying("8"), admin.ImportConflict)
			t.store(paying("7"), admin.ImportUpdated)
		},
		"the row of a table need not have the headers of the cluster's response": func(t *importTest) {
			r, err := t.keeper.Reserve(t.Context(), onced.ReserveRequest{ID: importID, Fingerprint: "a"})
			t.must(nil, err)
			response := &onced.Response{Status: 201, Headers: []onced.Header{{Name: "Server", Value: "shop"}}}
			t.must(t.keeper.Complete(t.Context(), onced.CompleteRequest{ID: importID, Token: r.Record.Token, Response: response}))
			t.store(completedItem(201), admin.ImportPresent)
			t.store(completedItem(200), admin.ImportConflict)
			other := completedItem(201)
			other.Response.Body = []byte("another charge")
			t.store(other, admin.ImportConflict)
		},
		"an erased item gives its guard to a record without labels": func(t *importTest) {
			t.store(completedItem(201), admin.ImportAdded)
			item := completedItem(201)
			item.Subject = &onced.Subject{Labels: map[string]string{"order": "7"}, OncePer: onced.Guard{Label: "order", Name: "pay"}}
			item.Erased = true
			t.store(item, admin.ImportUpdated)
			_, err := t.keeper.Reserve(t.Context(), onced.ReserveRequest{ID: onced.ID{Tenant: "t", Key: "new"}, Subject: item.Subject})
			if onced.CodeOf(err) != onced.CodeGuardDone {
				t.Errorf("got %v, want guard_already_done", err)
			}
		},
		"the value of an application is kept": func(t *importTest) {
			t.store(inFlightValue, admin.ImportAdded)
			set := redistable.ValueWrite{Key: "k", Action: redistable.SetValue, Data: []byte("new")}
			t.must(t.keeper.WriteValues(t.Context(), redistable.WriteValuesRequest{Tenant: "t", Scope: "0", Writes: []redistable.ValueWrite{set}}))
			t.store(valueItem("old"), admin.ImportConflict)
			t.wantValue("new")
		},
	} {
		t.Run(name, func(t *testing.T) {
			it := &importTest{T: t, now: 1_800_000_000_000}
			it.keeper = fsmtest.NewKeeper(func() onced.Instant { return it.now })
			test(it)
		})
	}
}

// TestValueEncoding verifies that only an imported value has an encoding that older releases do not know.
func TestValueEncoding(t *testing.T) {
	for imported, want := range map[bool]string{false: "\x01\x02\x00\x00\x00x", true: "\x81\x02\x00\x00\x00x"} {
		encoded := (&fsm.Value{Data: []byte("x"), WrittenAt: 1, Imported: imported}).Append(nil)
		if v, err := fsm.DecodeValue(encoded); string(encoded) != want || err != nil || v.Imported != imported {
			t.Errorf("got %q, which decodes to %+v, %v; want %q", encoded, v, err, want)
		}
	}
}
