package importer

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/admin"
)

func TestPattern(t *testing.T) {
	for _, c := range []struct{ pattern, key, want string }{
		{"idem:{method}:{path}:{key}", "idem:POST:/charge:k", "Method:POST Path:/charge Scope: Key:k}"},
		{"idem:{method}:{path}:{key}", "idem:k", "does not have the form"},
		{"idem:{method}:{path}:{key}", "idem:POST:/a:b:c", "several ways"},
		{"idem:{method}:{path}:{key...}", "idem:POST:/a:b:c", "Path:/a Scope: Key:b:c}"},
		{"idem:{method}:{path...}:{key}", "idem:POST:/a:b:c", "Path:/a:b Scope: Key:c}"},
		{"{{account}}.{key}", "{ann}.a:b", "Account:ann Method: Path: Scope: Key:a:b}"},
		{"idem:*", "", "contains {key}"},
		{"{user}:{key}", "", "{user} is unknown"},
		{"{account...}:{key...}", "", "only one"},
	} {
		var r Request
		p, err := ParsePattern(c.pattern)
		if err == nil {
			r, err = p.parse(c.key)
		}
		if got := fmt.Sprintf("%+v %v", r, err); !strings.Contains(got, c.want) {
			t.Errorf("%s, %s: got %s, want %s", c.pattern, c.key, got, c.want)
		}
	}
	if p, _ := ParsePattern("a[1]:{key}:b"); p.Glob() != `a\[1\]:*` {
		t.Errorf("the glob is %s", p.Glob())
	}
}

func TestFormat(t *testing.T) {
	const charged = `201 [{Content-Type application/json}] {"id":1.0}`
	for _, c := range []struct {
		format              Format
		status, value, want string
	}{
		{value: `{"status":201,"body":{"id":1.0}}`, want: charged},
		{value: `{"status":"done","statusCode":"201","response":"{\"id\":1.0}"}`, want: charged},
		{value: `[{"id":1.0}, 201]`, want: charged},
		{value: `{"status":204}`, want: "204 [] "},
		{value: `{"status":200,"body":"x","headers":{"link":["a","b"],"content-type":"t","content-length":9,"set-cookie":"s"}}`,
			want: "200 [{Content-Type t} {Link a} {Link b}] x"},
		{value: `{"status":200,"body":"x","headers":{"a":"\n"}}`, want: "error"},
		{value: `{"status":200,"id":1}`, want: "error"},
		{value: `{"status":"PROCESSING","statusCode":200,"body":""}`, want: "unknown"},
		{value: "", want: "error"},
		{value: "{\"status\":200,\"body\":\"caf\xe9\"}", want: "error"},
		{value: `[{"id":1.0}, 201, 1]`, want: "error"},
		{value: `{"a":1,"b":2,"c":3,"status":201,"body":{"id":1.0}}`, want: charged},
		{Format{Status: 201}, "", `{"id":1.0}`, charged},
		{Format{Status: 201}, "", "__in_flight__", "unknown"},
		{Format{Status: 201, InFlight: []string{"1"}}, "", "1", "unknown"},
		{Format{Status: 201, InFlight: []string{"busy"}}, "", `{"state":"busy"}`, "unknown"},
		{Format{InFlight: []string{""}}, "", `[{"id":1.0}, 201]`, charged},
		{Format{Status: 201}, "completed", `{"id":1.0}`, charged},
		{Format{Status: 201}, "failed", `{}`, "error"},
		{Format{Status: 201}, "", `{"status":402,"body":{}}`, "error"},
		{Format{Status: 201}, "", `{"status":201,"body":{}}`, "error"},
		{Format{Status: 201}, "", `[{}, 402]`, "error"},
		{Format{Status: 201}, "", `{"status":402,"title":"declined"}`, "error"},
		{Format{Status: 201}, "", `{"error":"declined"}`, "error"},
		{Format{Status: 201}, "", `{"id":1,"status":"failed"}`, "error"},
		{Format{Status: 201}, "", `{"state":"busy"}`, "error"},
		{Format{Status: 201}, "", ``, "error"},
		{Format{Status: 201}, "", `1`, "error"},
		{Format{Status: 201}, "", `BUSY`, "error"},
		{Format{Status: 201}, "", `{}`, "error"},
		{Format{Status: 201}, "", `LOCKED`, "unknown"},
		{Format{Status: 201}, "", `"processing"`, "unknown"},
		{Format{Status: 201}, "", `"pending"`, "unknown"},
		{Format{Status: 201}, "", `null`, "unknown"},
		{Format{Status: 201}, "", `{"status":"__in_flight__"}`, "unknown"},
		{Format{Status: 201}, "", `{"state":"in_progress"}`, "unknown"},
		{Format{Status: 201}, "done", `{"id":1,"status":"pending"}`, `201 [{Content-Type application/json}] {"id":1,"status":"pending"}`},
		{value: `{"statusCode":201,"body":"eyJpZCI6MS4wfQ==","isBase64Encoded":true}`, want: charged},
		{value: `{"statusCode":201,"body":"?","isBase64Encoded":true}`, want: "error"},
		{value: `{"statusCode":201,"body":"H4sI","isBase64Encoded":true,"headers":{"content-encoding":"gzip"}}`, want: "error"},
		{status: "201", value: "null", want: "unknown"},
		{status: "201", value: `{"id":1.0}`, want: charged},
		{status: "pending", value: `{}`, want: "unknown"},
	} {
		got := "unknown"
		if r, err := c.format.response(c.status, nil, []byte(c.value)); err != nil {
			got = "error"
		} else if r != nil {
			got = fmt.Sprintf("%d %v %s", r.Status, r.Headers, r.Body)
		}
		if got != c.want {
			t.Errorf("%s %s: got %s, want %s", c.status, c.value, got, c.want)
		}
	}
}

func TestTarget(t *testing.T) {
	gateway, err := routes.Compile(routes.Config{Upstream: "http://payments:3000", Tenant: "single", Routes: []routes.Route{
		{Match: "POST /charge", Retention: "720h", Tombstone: "48h"},
		{Match: "POST /orders/{id}", RetentionByStatus: map[string]routes.Duration{"201": "30h"}},
	}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		target     Target
		path, want string
	}{
		{Target{}, "", "the account is not known"},
		{Target{Gateway: gateway}, "/charge", "720h0m0s 48h0m0s <nil>"},
		{Target{Gateway: gateway}, "", "720h0m0s 48h0m0s <nil>"},
		{Target{Gateway: gateway}, "/orders/1", "30h0m0s 0s <nil>"},
		{Target{Gateway: gateway, Retention: time.Hour}, "/charge", "1h0m0s 48h0m0s <nil>"},
		{Target{Gateway: gateway}, "/orders/:id", "has a placeholder"},
		{Target{Gateway: gateway}, "/search", "--skip-unprotected"},
	} {
		e := Entry{Item: admin.Item{Response: &onced.Response{Status: 201}}}
		err := c.target.place(&e, Request{Method: "POST", Path: c.path, Key: "k"}, nil)
		if got := fmt.Sprint(e.Item.Retention, e.Item.Tombstone, err); !strings.Contains(got, c.want) {
			t.Errorf("%q: got %s, want %s", c.path, got, c.want)
		}
	}
}

func TestMessagesHaveNoCredentials(t *testing.T) {
	for _, rest := range []string{"://u:secret%@127.0.0.1", "://127.0.0.1:1/secret@h", ":u:secret@h", " password=secret", "://u:secret@127.0.0.1:1/x?sslmode=x"} {
		for _, err := range []error{new(Redis).Open(t.Context(), "redis"+rest), new(Postgres).Open(t.Context(), "postgres"+rest)} {
			if err == nil || strings.Contains(err.Error(), "secret") {
				t.Errorf("%s: got the error %v", rest, err)
			}
		}
	}
	gateway, err := routes.Compile(routes.Config{Upstream: "http://payments:3000", Tenant: "authorization"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	pattern, _ := ParsePattern("{account}:{key}")
	r := Redis{Pattern: pattern, Target: Target{Gateway: gateway}}
	if names := r.name("Bearer secret:k") + r.name("Bearer secret"); strings.Contains(names, "secret") {
		t.Errorf("the names of the keys are %s", names)
	}
}
