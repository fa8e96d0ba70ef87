package server

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/wire"
)

// network is a state of a cluster, as the gateway sees it.
type network struct {
	// hosts has the nodes that respond at each address in turn. "old" runs an earlier release, "stray" has its own
	// cluster, "503" is a proxy without nodes, and "untrusted" has a certificate of another authority.
	hosts   map[string]string
	members string // a name can end with :down or :learner

	mu    sync.Mutex
	calls map[string]int
}

func (n *network) RoundTrip(r *http.Request) (*http.Response, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	names := strings.Fields(n.hosts[r.URL.Host])
	if len(names) == 0 {
		return nil, errors.New("connection refused")
	}
	n.calls[r.URL.Host]++
	status := admin.ClusterStatus{ClusterID: "ours"}
	for member := range strings.FieldsSeq(n.members) {
		id, role, _ := strings.Cut(member, ":")
		status.Members = append(status.Members, admin.Member{ID: id, Role: role, Voter: role != "learner", MemberInfo: admin.MemberInfo{API: "http://" + id}})
	}
	w := httptest.NewRecorder()
	switch name := names[n.calls[r.URL.Host]%len(names)]; name {
	case "old":
	case "untrusted":
		return nil, &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}
	case "503":
		w.WriteHeader(http.StatusServiceUnavailable)
	case "stray":
		status.ClusterID = "theirs"
		fallthrough
	default:
		w.Header().Set(wire.NodeHeader, name)
		w.Header().Set(wire.ClusterHeader, status.ClusterID)
		w.Header().Set(wire.MembersHeader, fmt.Sprint(len(status.Members)))
	}
	err := json.NewEncoder(w).Encode(status)
	return w.Result(), err
}

func TestCheck(t *testing.T) {
	type hosts = map[string]string
	all := hosts{"a": "a", "b": "b", "c": "c"}
	for _, c := range []struct {
		name, list    string
		before, hosts hosts // in the first and the second check
		members, want string
	}{
		{"complete", "a b c", all, all, "a b c", ""},
		{"two are down", "a b c", all, hosts{"a": "a"}, "a b:down c:down", ""},
		{"two were always down", "a b c", nil, hosts{"a": "a"}, "a b:down c:down", ""},
		{"two are out of reach", "a b c", all, hosts{"a": "a"}, "a b c", ""},
		{"one was replaced", "a b c", all, hosts{"a": "a", "b": "b"}, "a b d", ""},
		{"two were replaced", "a b c", all, hosts{"a": "a"}, "a d e", "only 1 of 3 members"},
		{"a replacement is down", "a b c", all, hosts{"a": "a"}, "a d e:down", "only 1 of 3 members"},
		{"two were replaced before the start", "a b c", nil, hosts{"a": "a", "b": "503"}, "a d e", "add d at http://d, e at http://e to nodes"},
		{"replaced at the same addresses", "a b c", all, hosts{"a": "a", "b": "d", "c": "e"}, "a d e", ""},
		{"grown to five", "a b c", all, all, "a b c d e", ""},
		{"grown to six", "a b c", all, all, "a b c d e f", "only 3 of 6 members"},
		{"grown from one", "a", all, all, "a b c", "only 1 of 3 members"},
		{"growing from one", "a", all, all, "a b:learner", ""},
		{"two names for one node", "a b", nil, hosts{"a": "a", "b": "a"}, "a b c", "only 1 of 3 members"},
		{"a load balancer", "lb", nil, hosts{"lb": "a b c"}, "a b c", ""},
		{"a load balancer with a favorite", "lb", nil, hosts{"lb": "a"}, "a b c", ""},
		{"two load balancers", "x y", nil, hosts{"x": "a b", "y": "a b"}, "a b c d e", ""},
		{"an earlier release", "a b c", nil, hosts{"a": "a", "b": "old", "c": "old"}, "a b c", ""},
		{"two are not trusted", "a b c", nil, hosts{"a": "a", "b": "untrusted", "c": "untrusted"}, "a b c", ""},
		{"another cluster", "a b c", all, hosts{"a": "a", "b": "b", "c": "stray"}, "a b c", "node stray at http://c belongs to another cluster, theirs"},
		{"another cluster behind a load balancer", "lb", nil, hosts{"lb": "a b stray"}, "a b c", "belongs to another cluster"},
	} {
		var urls []string
		for host := range strings.FieldsSeq(c.list) {
			urls = append(urls, "http://"+host)
		}
		n := &network{hosts: c.before, members: "a b c", calls: map[string]int{}}
		checker := newNodeListChecker(urls, n, func() string { return "" })
		if _, seen := checker.Check(t.Context(), "ours"); seen != (c.before != nil) {
			t.Errorf("%s: the first check has seen nodes: %t", c.name, seen)
		}
		n.hosts, n.members = c.hosts, c.members
		if got, _ := checker.Check(t.Context(), "ours"); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestCertificateProblem(t *testing.T) {
	const rejected = "http://b (x509: certificate signed by unknown authority)"
	n := &network{members: "a b c", calls: map[string]int{}}
	checker := newNodeListChecker([]string{"http://a", "http://b"}, n, func() string { return "" })
	for _, step := range []struct{ b, want string }{{"untrusted", rejected}, {"", ""}, {"untrusted", rejected}, {"b", ""}} {
		n.hosts = map[string]string{"a": "a", "b": step.b}
		checker.Check(t.Context(), "ours")
		if got := checker.CertificateProblem(); !strings.Contains(got, step.want) || (got == "") != (step.want == "") {
			t.Errorf("b is %q: got %q, want %q", step.b, got, step.want)
		}
	}
}
