package vectors_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net/http/httptest"
	"os"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
	raftnode "github.com/onced/onced/cluster"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/stored"
)

// operations is the content of operations.json, or of another file in its format.
type operations struct {
	Description []string
	PauseMs     int               `json:"pause_ms"`
	StepKeys    []json.RawMessage `json:"step_keys"`
	Cases       []struct {
		Name, Only string
		Calls      []onceCall
	}
}

// function describes the function of a call or of a step.
type function struct {
	Timeout  duration
	OnLapse  string `json:"on_lapse"`
	Does     action
	Lookup   *action
	Declined *predicate
	Expect   struct {
		Result any
		Error  string
		Retry  onced.Advice
	}
}

type onceCall struct {
	function
	Key            string
	Labels         client.Labels
	OncePer        guard `json:"once_per"`
	OneAtATime     guard `json:"one_at_a_time"`
	Account, Scope string
	Request        any
	Pays           *payment
	Record         map[string]any
	Pause          bool
	Stage          *struct{ Step string }
	During         *onceCall
	Runs, Asks     []string
	Steps          []struct {
		function
		Name  string
		Catch bool
	}
}

type action struct {
	Returns        any
	Throws         string
	NotFound       bool `json:"not_found"`
	ReturnsNothing bool `json:"returns_nothing"`
}

var thrown = map[string]error{"failure": errors.New("failure"), "not_executed": client.ErrNotExecuted}

func (a action) do() (any, error) {
	if a.NotFound {
		return nil, client.ErrNotFound
	}
	return a.Returns, thrown[a.Throws]
}

func (f function) check(t *testing.T, name string, result any, err error) {
	switch want := f.Expect.Error; {
	case want == "" && err == nil && reflect.DeepEqual(result, f.Expect.Result):
	case want == "any" && err != nil:
	case thrown[want] != nil && errors.Is(err, thrown[want]):
	case want != "" && errors.Is(err, &onced.Problem{Code: onced.Code(want)}) && (f.Expect.Retry == "" || f.Expect.Retry == onced.AsProblem(err).Advice()):
	default:
		t.Errorf("%s: got %v, %v; want %+v", name, result, err, f.Expect)
	}
}

func (f function) onLapse() onced.OnLapse {
	return map[string]onced.OnLapse{"retry": onced.Retry}[f.OnLapse]
}

// scenario runs the calls of one case.
type scenario struct {
	t      *testing.T
	keeper onced.Keeper
	key    string
	mu     sync.Mutex
	keys   map[[3]string]string // that the functions have received, by account, key of the call, and name
}

// note adds a name to a list, and checks the key that its function has received.
func (s *scenario) note(list *[]string, account, call, name, key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	*list = append(*list, name)
	if name == "operation" {
		if key != s.key+call {
			s.t.Errorf("the operation got the key %q", key)
		}
		return
	}
	this := [3]string{account, call, name}
	for step, known := range s.keys {
		if (step == this) != (known == key) {
			s.t.Errorf("%q got the key %s, and %q got %s", this, key, step, known)
		}
	}
	s.keys[this] = key
}

func (s *scenario) call(c onceCall) {
	var runs, asks []string
	lookup := func(name string, a *action) func(context.Context, client.Question) (any, error) {
		if a == nil {
			return nil
		}
		return func(_ context.Context, q client.Question) (any, error) {
			s.note(&asks, q.Account, c.Key, name, q.Key)
			if q.Account != c.Account || q.Scope != c.Scope {
				s.t.Errorf("the lookup of %s got %+v", name, q)
			}
			return a.do()
		}
	}
	result, err := client.Once(s.t.Context(), s.keeper, s.key+c.Key, func(ctx context.Context, a client.Attempt) (any, error) {
		s.note(&runs, c.Account, c.Key, "operation", a.Key)
		if c.During != nil {
			s.call(*c.During)
		}
		for _, step := range c.Steps {
			result, err := client.Step(ctx, step.Name, func(_ context.Context, a client.Attempt) (any, error) {
				s.note(&runs, c.Account, c.Key, step.Name, a.Key)
				return step.Does.do()
			}, &client.StepOptions[any]{Lookup: lookup(step.Name, step.Lookup), OnLapse: step.onLapse(), Timeout: time.Duration(step.Timeout), Declined: step.Declined.function()})
			if step.check(s.t, step.Name, result, err); err != nil && !step.Catch {
				return nil, err
			}
		}
		return c.Does.do()
	}, &client.OnceOptions[any]{
		Request: c.Request, Account: c.Account, Scope: c.Scope, Steps: c.Steps != nil, Pays: c.Pays.in(s, &asks),
		Lookup: lookup("operation", c.Lookup), OnLapse: c.onLapse(), Timeout: time.Duration(c.Timeout),
		Labels: c.Labels, OncePer: c.OncePer.in(s), OneAtATime: c.OneAtATime.in(s), Declined: c.Declined.function(),
	})
	c.check(s.t, "the call", result, err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if asks = slices.Compact(asks); !slices.Equal(runs, c.Runs) || !slices.Equal(asks, c.Asks) {
		s.t.Errorf("ran %q and asked %q; want %q and %q", runs, asks, c.Runs, c.Asks)
	}
}

func readOperations(t *testing.T, name string) (o operations) {
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	decode(t, data, &o)
	return o
}

func TestStepKeys(t *testing.T) {
	run(t, readOperations(t, "operations.json").StepKeys, func(t *testing.T, c struct {
		onced.ID
		Name, Fingerprint, Step string
		StepSeed                string    `json:"step_seed"`
		StepKey                 onced.Key `json:"step_key"`
	}) {
		if seed := stored.StepSeed(c.ID, c.Fingerprint); seed != c.StepSeed || stored.StepKey(seed, c.Step) != c.StepKey {
			t.Errorf("got %s and %s", seed, stored.StepKey(seed, c.Step))
		}
	})
}

// runOperations runs the cases for a kind of keeper. They mostly wait, so they all run at the same time.
func runOperations(t *testing.T, name, kind string, keeper onced.Keeper) {
	file := readOperations(t, name)
	var cases sync.WaitGroup
	defer cases.Wait()
	for _, c := range file.Cases {
		if cmp.Or(c.Only, kind) != kind {
			continue
		}
		cases.Go(func() {
			t.Run(c.Name, func(t *testing.T) {
				s := &scenario{t: t, keeper: keeper, key: rand.Text(), keys: map[[3]string]string{}}
				for _, call := range c.Calls {
					if call.Pause && kind == "node" {
						time.Sleep(time.Duration(file.PauseMs) * time.Millisecond)
					}
					if call.Stage != nil {
						keeper.(*clienttest.MemoryClient).StageUnknown(s.key+call.Key, clienttest.Stage{Account: call.Account, Scope: call.Scope, Step: call.Stage.Step})
					}
					s.call(call)
					if call.Record != nil && kind == "node" {
						s.checkRecord(call)
					}
				}
			})
		})
	}
}

func TestOperationsInMemory(t *testing.T) {
	runOperations(t, "operations.json", "memory", clienttest.NewMemoryClient())
}

// runOnNode runs the cases of a file against a real node.
func runOnNode(t *testing.T, name string) {
	t.Parallel()
	addr, err := harness.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	node, err := raftnode.Open(t.Context(), raftnode.Config{NodeID: "n1", DataDir: t.TempDir(), ClusterAddr: addr})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Shutdown(context.Background())
	api := httptest.NewServer(httpapi.New(httpapi.Config{Keeper: node, Lookups: node, Cluster: node, Authenticator: httpapi.NoAuth{}}))
	defer api.Close()
	c, err := client.New(client.Config{Nodes: []string{api.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(context.Background())
	first := onced.ReserveRequest{ID: onced.ID{Key: "first"}, Steps: true} // The Client repeats it until the node is ready.
	if _, err := c.Reserve(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	runOperations(t, name, "node", c)
}
