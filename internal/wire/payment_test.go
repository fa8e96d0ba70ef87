package wire

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestPayment fixes the labels of an order, because records of all releases must agree on them.
func TestPayment(t *testing.T) {
	for fields, want := range map[string]string{
		`"pays":{"order":7}`: "map[order:7] {order payment false}",
		`"pays":{"order":["INV/7"],"name":"invoice","proof":true}`:              "map[order:INV/7] {order invoice true}",
		`"pays":{"order":["a/b","c%2F"]}`:                                       "map[order:a%2Fb/c%252F order.1:a/b order.2:c%2F]",
		`"pays":{"order":["A","0A1B2C3D-0000-4000-8000-00000000000F"]}`:         "order:A/0a1b2c3d-0000-4000-8000-00000000000f ",
		`"pays":{"order":7},"labels":{"order":"7"}`:                             "map[order:7] {order ",
		`"pays":{"order":7},"labels":{"order":8}`:                               "map[order:8 pays.order:7] {pays.order ",
		`"pays":{"order":7,"probes":true,"answer":{"token":3,"status":"paid"}}`: "map[order:7]",
		`"pays":{}`:                                             "has 0 parts",
		`"pays":{"order":[1,2,3,4,5]}`:                          "has 5 parts",
		`"pays":{"order":["shop",null]}`:                        "order.2 is empty",
		`"pays":{"order":1.5}`:                                  "expected a string, an integer, or a list",
		`"pays":{"order":["shop","null"]}`:                      "placeholder",
		`"pays":{"order":7,"prove":true}`:                       `"pays/prove" is unknown`,
		`"pays":{"order":7,"name":"é"}`:                         "printable ASCII",
		`"pays":{"order":7},"on_lapse":"retry"`:                 "cannot be used with",
		`"pays":{"order":7,"answer":{"status":"unpaid"}}`:       "the token of the answer is missing",
		`"pays":{"order":7,"answer":{"token":3,"status":"ok"}}`: `the status of the order is "ok"`,
	} {
		fields = `"fingerprint":"","timeout":"1s",` + fields
		r, err := DecodeReserve([]byte("{"+fields+"}"), id)
		got := fmt.Sprint(err)
		if err == nil {
			s := r.WithDefaults().WithDefaults().Subject
			got = fmt.Sprint(s.Labels, s.Pays)
			if again, err := DecodeReserve(EncodeReserve(r), id); err != nil || !cmp.Equal(r, again) {
				t.Errorf("%s: %v\n%s", fields, err, cmp.Diff(r, again))
			}
			batch, err := DecodeBatch(fmt.Appendf(nil, `{"operations":[{"op":"reserve","key":%q,"scope":%q,%s}]}`, id.Key, id.Scope, fields), id.Tenant)
			if err != nil || !cmp.Equal(any(r), batch[0].Request) {
				t.Errorf("%s: a batch has %+v, %v", fields, batch, err)
			}
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", fields, got, want)
		}
	}
}
