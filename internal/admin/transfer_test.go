package admin_test

import (
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// TestUnmatchableItems verifies that an item with the traces of a database or an editor fails, unless it is from an export.
func TestUnmatchableItems(t *testing.T) {
	key := func(key onced.Key) admin.Item { return admin.Item{ID: onced.ID{Key: key}} }
	guarded := func(name string) admin.Item {
		return admin.Item{Subject: &onced.Subject{Labels: map[string]string{"order": "7"}, OncePer: onced.Guard{Label: "order", Name: name}}}
	}
	own := "f1:" + strings.Repeat("-", 43)
	for _, c := range []struct {
		item admin.Item
		want string // "" if it is valid
	}{
		{key("a b,c"), ""},
		{key(onced.Key(strings.Repeat("k", onced.MaxKeyBytes))), ""},
		{key("k  "), "the key begins or ends with a space"},
		{key(`"k"`), "the key is in quotes"},
		{admin.Item{ID: onced.ID{Scope: "shop ", Key: "k"}}, "the scope begins or ends with a space"},
		{admin.Item{Request: "post /charge?next=/:id "}, ""},
		{admin.Item{Request: "POST /orders/{id}"}, "a placeholder"},
		{admin.Item{Request: "POST /charge\ufeff"}, "U+FEFF"},
		{guarded("POST /orders/{}/pay"), ""},
		{guarded("POST /orders/{order}/pay"), "no route would count"},
		{admin.Item{Fingerprint: new("v1")}, ""},
		{admin.Item{Fingerprint: &own}, ""},
		{admin.Item{Fingerprint: new(own + "=")}, "has another form"},
		{admin.Item{Fingerprint: new("v1\r")}, "U+000D"},
	} {
		item := c.item
		if item.Tenant, item.State = "acme", onced.StateUnknown; item.Key == "" {
			item.Key = "k"
		}
		if err := item.Validate(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v, want %q", item, err, c.want)
		}
		if item.Attempt = 1; item.Validate() != nil {
			t.Errorf("%+v: got %v for an exported item", item, item.Validate())
		}
	}
}
