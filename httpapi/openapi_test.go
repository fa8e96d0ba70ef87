package httpapi

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"mime"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/metrics"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/lab/testenv"
)

// described is an operation in the OpenAPI description.
type described struct {
	id, path, method string
	query            []string        // the parameters of the query, sorted
	params           []node          // all of them
	open             bool            // asks for no credentials
	restricted       bool            // not for the role client
	bodies           map[string]any  // the examples of its body, by name
	body             node            // the schema of its body; nil = none
	answers          map[string]node // by status
}

// operations returns every operation, by its id.
func (d description) operations() map[string]described {
	all := map[string]described{}
	for path, item := range d.root["paths"].(node) {
		shared := list(item.(node)["parameters"])
		for method, v := range item.(node) {
			operation, ok := v.(node)
			if !ok || method == "parameters" {
				continue
			}
			o := described{id: operation["operationId"].(string), path: path, method: strings.ToUpper(method), answers: map[string]node{}}
			tags := list(operation["tags"])
			o.restricted = slices.Contains(tags, any("operator")) || slices.Contains(tags, any("admin"))
			for _, p := range append(shared[:len(shared):len(shared)], list(operation["parameters"])...) {
				param := d.follow(p.(node))
				o.params = append(o.params, param)
				if param["in"] == "query" {
					o.query = append(o.query, param["name"].(string))
				}
			}
			slices.Sort(o.query)
			if security, ok := operation["security"]; ok && len(list(security)) == 0 {
				o.open = true
			}
			if body, ok := operation["requestBody"].(node); ok {
				content := body["content"].(node)["application/json"].(node)
				o.body, o.bodies = content["schema"].(node), map[string]any{}
				for name, example := range content["examples"].(node) {
					o.bodies[name] = example.(node)["value"]
				}
			}
			for status, answer := range operation["responses"].(node) {
				o.answers[status] = d.follow(answer.(node))
			}
			all[o.id] = o
		}
	}
	return all
}

// codes returns the problem codes that the description allows for a response; nil = the response is not a problem.
func (d description) codes(answer node) (codes []onced.Code) {
	for _, name := range list(answer["x-codes"]) {
		codes = append(codes, onced.Code(name.(string)))
	}
	return codes
}

// conforms compares a response with the description.
func (d description) conforms(o described, w *httptest.ResponseRecorder) error {
	answer, ok := o.answers[strconv.Itoa(w.Code)]
	if !ok {
		return fmt.Errorf("the description does not have the status %d", w.Code)
	}
	content, _ := answer["content"].(node)
	if len(content) == 0 {
		if w.Body.Len() > 0 {
			return errors.New("it has a body, which is not described")
		}
		return nil
	}
	media, _, err := mime.ParseMediaType(w.Header().Get("Content-Type"))
	if err != nil {
		return err
	}
	described, ok := content[media].(node)
	if !ok {
		return fmt.Errorf("the description does not have the media type %s", media)
	}
	for name, header := range answerHeaders(answer) {
		value := w.Header().Get(name)
		var v any = value
		if n, err := strconv.Atoi(value); err == nil {
			v = float64(n)
		}
		if value == "" && name == "Retry-After" { // only where it makes sense to say
			continue
		}
		if err := d.check(d.follow(header.(node))["schema"].(node), v); err != nil {
			return fmt.Errorf("%s %w", name, err)
		}
	}
	if !strings.HasSuffix(media, "json") {
		return nil
	}
	var value any
	if err := json.Unmarshal(w.Body.Bytes(), &value); err != nil {
		return err
	}
	if problem, _ := value.(node); w.Code >= 400 && !slices.Contains(list(answer["x-codes"]), problem["code"]) {
		return fmt.Errorf("has the code %v: expected one of %v", problem["code"], answer["x-codes"])
	}
	return d.check(described["schema"].(node), value)
}

func answerHeaders(answer node) node {
	headers, _ := answer["headers"].(node)
	return headers
}

// TestOpenAPIRoutes verifies that the description has the same paths and parameters as the API.
func TestOpenAPIRoutes(t *testing.T) {
	d, err := readDescription()
	if err != nil {
		t.Fatal(err)
	}
	want, got := map[string]string{}, map[string]string{}
	for _, o := range d.byID {
		want[o.method+" "+o.path] = strings.Join(o.query, " ")
	}
	cfg := whole(&scripted{}, nil)
	cfg.Metrics = metrics.New(metrics.Options{Registry: prometheus.NewRegistry()})
	a := &api{Config: cfg.withDefaults()}
	for path, m := range a.routes() {
		for method, e := range m {
			got[method+" "+path] = strings.Join(slices.Sorted(slices.Values(e.params)), " ")
		}
	}
	for _, path := range []string{"/healthz", "/readyz", "/problems/", "/problems/{code}", "/openapi.yaml"} {
		got["GET "+path] = ""
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v, described (-) and served (+):\n%s", err, diff)
	}
}

// TestOpenAPICodes verifies that the description has all problem codes.
func TestOpenAPICodes(t *testing.T) {
	d, err := readDescription()
	if err != nil {
		t.Fatal(err)
	}
	var want, got []string
	for _, info := range onced.Codes {
		want = append(want, string(info.Code))
	}
	for _, name := range choicesOf(d.follow(node{"$ref": "#/components/schemas/Code"})) {
		got = append(got, name.(string))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// TestOpenAPIFields verifies that the description has the same fields as the API, and that its
// examples are valid.
func TestOpenAPIFields(t *testing.T) {
	d, err := readDescription()
	if err != nil {
		t.Fatal(err)
	}
	expected := regexp.MustCompile(`expected only ([a-z_0-9, ]+)"`)
	for _, o := range d.byID {
		if o.body == nil {
			continue
		}
		w := d.send(o, whole(&scripted{}, nil), `{"no_such_member":1}`)
		m := expected.FindStringSubmatch(w.Body.String())
		if m == nil {
			t.Errorf("%s: %s", o.id, w.Body)
			continue
		}
		want := slices.Sorted(strings.SplitSeq(m[1], ", "))
		schema := d.follow(o.body)
		if got := slices.Sorted(maps.Keys(schema["properties"].(node))); !slices.Equal(got, want) || schema["additionalProperties"] != false {
			t.Errorf("%s takes %v, described are %v", o.id, want, got)
		}
		for name, example := range o.bodies {
			text, err := json.Marshal(example)
			if err != nil {
				t.Fatal(err)
			}
			var value any
			if err := json.Unmarshal(text, &value); err != nil {
				t.Fatal(err)
			}
			if err := d.check(o.body, value); err != nil {
				t.Errorf("%s: the example %s %v", o.id, name, err)
			}
			if w := d.send(o, whole(fitting(o.id), nil), string(text)); w.Code >= 300 || strings.Contains(w.Body.String(), `"status":4`) {
				t.Errorf("%s: the example %s is answered with %d %s", o.id, name, w.Code, w.Body)
			}
		}
	}
}

// fitting returns a Keeper whose results match the operation.
func fitting(operation string) *scripted {
	k := &scripted{record: running, result: onced.ReserveResult{Record: running}}
	if operation == "complete" || operation == "resolve" || operation == "get" {
		k.record = completed
	}
	k.page.Records = []onced.Record{completed, running}
	return k
}

// whole returns a configuration with all calls. err is the error of its Admin.
func whole(k onced.Keeper, err error) Config {
	cfg := config(k)
	cfg.Admin = &fakeAdmin{member: admin.Member{ID: "n4", Address: "10.0.0.4:8481", Role: "learner"}, backup: backupOf("all", 3), err: err}
	return cfg
}

// send sends a request with all example parameters. An empty body means that of the first example.
func (d description) send(o described, cfg Config, body string, headers ...string) *httptest.ResponseRecorder {
	path, query := o.path, url.Values{}
	for _, p := range o.params {
		example := fmt.Sprint(p["example"])
		switch name := p["name"].(string); {
		case p["example"] == nil:
		case p["in"] == "path":
			path = strings.Replace(path, "{"+name+"}", url.PathEscape(example), 1)
		case p["in"] == "query":
			query.Set(name, example)
		case p["in"] == "header":
			headers = append([]string{name, example}, headers...)
		}
	}
	if body == "" && o.body != nil {
		text, err := json.Marshal(o.bodies[slices.Sorted(maps.Keys(o.bodies))[0]])
		if err != nil {
			panic(err)
		}
		body = string(text)
	}
	if len(query) > 0 {
		path += "?" + query.Encode()
	}
	return do(cfg, o.method, path, body, headers...)
}

// TestOpenAPIResponses verifies that the API can return every response in the description.
func TestOpenAPIResponses(t *testing.T) {
	d, err := readDescription()
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range d.byID {
		for status, answer := range o.answers {
			codes := d.codes(answer)
			if codes == nil {
				t.Run(o.id+"/"+status, func(t *testing.T) { d.exercise(t, o, status, "") })
			}
			for _, code := range codes {
				t.Run(o.id+"/"+string(code), func(t *testing.T) { d.exercise(t, o, status, code) })
			}
		}
	}
}

// namedCluster is a cluster with an ID.
type namedCluster struct{ fixed }

func (namedCluster) Membership() (node, clusterID string, members int) { return "n1", "ours", 1 }

// exercise causes a response and compares it with the description.
func (d description) exercise(t *testing.T, o described, status string, code onced.Code) {
	ring := &keyring{t: t}
	client, all := ring.add("acme", tokens.RoleClient, ""), ring.add("acme", tokens.AllRoles, "")
	keeper := fitting(o.id)
	cfg := secured(ring, keeper, false)
	cfg.Admin = whole(keeper, nil).Admin
	info := admin.MemberInfo{Version: "v1", API: "http://h:2", StartedAt: at, DiskFreeBytes: 2, DiskMinBytes: 1, Certificates: []admin.Certificate{{Name: "http_tls_cert", IssuedAt: at, ExpiresAt: at}},
		Backup:     &admin.BackupStatus{IntervalMs: 1, NewestAt: at, RunningSince: at, Error: "so"},
		Encryption: &admin.MemberEncryption{Keys: []string{"a"}, InUse: []string{""}, Backups: []admin.BackupsFor{{Key: "b", Location: "/b", Count: 1, Newest: "n"}}},
		Traffic:    &admin.Traffic{WriteLatency: []admin.LatencyBucket{{LeMs: 0.5, Count: 1}}}}
	cfg.Cluster = fixed{status: admin.ClusterStatus{NodeID: "n1", Role: "leader", Leader: "n1", Members: []admin.Member{{ID: "n1", Address: "h:1", Voter: true, Role: "leader", AppliedIndex: 1, NotReady: "so", MemberInfo: info}},
		UnknownKeys: []admin.UnknownKeys{{Route: "POST /pay", Count: 2, Since: 1500}}, Hints: []string{"so"}}}
	headers := []string{"Authorization", "Bearer " + all}
	if o.id == "events" && code == "" { // The stream ends when the token is revoked, here before the first event.
		valid, n := cfg.Authenticator, 0
		cfg.Authenticator = authFunc(func(r *http.Request) (Caller, error) {
			if n++; n > 2 {
				return Caller{}, errors.New("revoked")
			}
			return valid.Authenticate(r)
		})
	}
	if o.id == "events" && code == onced.CodeUnavailable {
		testenv.NotInThisRun(t, "TestTooManyStreams covers this case")
	}
	if o.id == "profile" && code == onced.CodeUnavailable {
		testenv.NotInThisRun(t, "TestSecondRecordingIsRefused covers this case")
	}
	body := ""
	switch code {
	case "":
		if o.id == "reserve" && status == "200" {
			keeper.result = onced.ReserveResult{Replayed: true, Record: completed}
		}
		if o.id == "reserve" && status == "202" {
			keeper.result = onced.ReserveResult{Question: &question}
		}
	case onced.CodeUnauthenticated:
		headers = nil
	case onced.CodeForbidden:
		headers = []string{"Authorization", "Bearer " + client}
		if !o.restricted { // a client may, but not for this tenant
			o.params = slices.DeleteFunc(slices.Clone(o.params), func(p node) bool { return p["name"] == TenantHeader })
			headers = append(headers, TenantHeader, "globex")
		}
	case onced.CodeKeyInvalid:
		o.path = strings.Replace(o.path, "{key}", "%00", 1)
	case onced.CodeInvalidRequest:
		o.params = append(slices.Clone(o.params), node{"name": "no_such", "in": "query", "example": "x"})
		if o.id == "problem" {
			o.params = []node{{"name": "code", "in": "path", "example": "no_such"}}
		}
		if refused, err := strconv.Atoi(status); err == nil && refused > 400 && o.restricted { // what the cluster refuses has a status of its own
			o.params = o.params[:len(o.params)-1]
			cfg.Admin = whole(keeper, admin.MembershipErrorf(refused, "so")).Admin
		}
	case onced.CodeRequestTooLarge:
		body = strings.Repeat(" ", maxBatchBytes+1)
	case onced.CodeResponseTooLarge:
		cfg.MaxResponseBytes = 1
	case onced.CodeUnavailable:
		cfg.Cluster = fixed{err: errors.New("no leader")}
		if slices.Contains([]string{"batch", "whoami", "cluster", "diagnosis", "report", "metrics"}, o.id) { // They need no leader.
			cfg.Cluster, headers = namedCluster{}, append(headers, "Onced-Cluster", "another")
		}
		cfg.Admin = whole(keeper, onced.Problemf(code, "so")).Admin
		keeper.err = &onced.Problem{Code: code, Detail: "so", Record: &running}
	default:
		keeper.err = &onced.Problem{Code: code, Detail: "so", Record: &running}
	}
	w := d.send(o, cfg, body, headers...)
	if strconv.Itoa(w.Code) != status || code != "" && !strings.Contains(w.Body.String(), `"code":"`+string(code)+`"`) {
		t.Fatalf("got %d %s", w.Code, w.Body)
	}
	if err := d.conforms(o, w); err != nil {
		t.Errorf("%d %s: %v", w.Code, w.Body, err)
	}
}

// TestOpenAPIErrors verifies that the errors of invalid requests are in the description.
func TestOpenAPIErrors(t *testing.T) {
	d, err := readDescription()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range refusals() {
		if c.status == 404 || c.name == "key empty, get" {
			continue // no path of theirs
		}
		o, ok := d.operationOf(c.method, c.path)
		if !ok {
			t.Errorf("%s: the description does not have %s %s", c.name, c.method, c.path)
			continue
		}
		if err := d.conforms(o, do(config(&scripted{}), c.method, c.path, c.body, c.headers...)); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

// TestOpenAPISizes verifies the responses to bodies that are too large.
func TestOpenAPISizes(t *testing.T) {
	d, err := readDescription()
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range d.byID {
		if o.body == nil {
			continue
		}
		if w := d.send(o, whole(&scripted{}, nil), strings.Repeat(" ", maxBatchBytes+1)); w.Code != 413 || d.conforms(o, w) != nil {
			t.Errorf("%s: %d %s: %v", o.id, w.Code, w.Body, d.conforms(o, w))
		}
	}
}

// operationOf returns the described operation for a request.
func (d description) operationOf(method, target string) (described, bool) {
	path, _, _ := strings.Cut(target, "?")
	for _, o := range d.byID {
		if o.method == method && d.pattern("^"+d.pattern(`\\\{\w+\\\}`).ReplaceAllString(regexp.QuoteMeta(o.path), `[^/]*`)+"$").MatchString(path) {
			return o, true
		}
	}
	return described{}, false
}

// TestOpenAPIPage verifies that the API serves its description, and that the checks of these tests
// find errors.
func TestOpenAPIPage(t *testing.T) {
	w := do(config(&scripted{}), "GET", "/openapi.yaml", "")
	if w.Code != 200 || !strings.HasPrefix(w.Body.String(), "openapi: 3.1.0\n") || w.Header().Get("Content-Type") != "application/yaml" {
		t.Errorf("%d %v %.80s", w.Code, w.Header(), w.Body)
	}
	d, err := readDescription()
	if err != nil {
		t.Fatal(err)
	}
	released := node{"$ref": "#/components/schemas/Released"}
	for _, bad := range []any{1.0, map[string]any{}, map[string]any{"key": 1.0}, map[string]any{"key": "k", "more": 1.0}} {
		if d.check(released, bad) == nil {
			t.Errorf("%v is taken for a release's answer", bad)
		}
	}
	if err := d.check(released, map[string]any{"key": "k"}); err != nil {
		t.Error(err)
	}
}
