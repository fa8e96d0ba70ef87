package wire

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
)

func TestEncodeBatch(t *testing.T) {
	reserve := onced.ReserveRequest{ID: onced.ID{Tenant: "other", Scope: `"s"`, Key: `k\`}, Fingerprint: "f", RouteDigest: "d"}
	release := onced.ReleaseRequest{ID: onced.ID{Tenant: "acme", Key: "k"}, Token: 7}
	got, err := DecodeBatch(EncodeBatch([]Call{
		{"reserve", reserve.ID, reserve.RouteDigest, EncodeReserve(reserve)},
		{"release", onced.ID{Key: "k"}, "", EncodeRelease(release)},
	}), "acme")
	if diff := cmp.Diff([]Operation{{Request: reserve}, {Request: release}}, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
	for _, fields := range []string{`"tenant":""`, `"tenant":"a b"`, `"tenant":"a","tenant":"b"`, `"route_digest":"d"`} {
		got, err := DecodeBatch([]byte(`{"operations":[{"op":"release","key":"k","token":1,`+fields+`}]}`), "acme")
		if err != nil || got[0].Err == nil {
			t.Errorf("%s: %+v, %v", fields, got, err)
		}
	}
}

func TestDecodeResults(t *testing.T) {
	got, err := DecodeResults([]byte(`{"later":[1], "results": [ {"status":201,"a":"]"} , {"code":"c","status":409}]}`), 2)
	want := []Result{{201, []byte(`{"status":201,"a":"]"}`)}, {409, []byte(`{"code":"c","status":409}`)}}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
	for _, body := range []string{
		``, `[]`, `{}`, `{"results":null}`, `{"results":[]}`, `{"results":[1]}`, `{"results":[{},{}]}`, `{"results":[{"status":200,`, `{"results":[{}]`,
	} {
		if got, err := DecodeResults([]byte(body), 1); err == nil {
			t.Errorf("%s: %v", body, got)
		}
	}
}
