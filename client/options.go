package client

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// Outcome is how an operation ended.
type Outcome = protect.Outcome

const (
	Executed    = protect.Executed    // The operation happened. Duplicates get its response.
	NotExecuted = protect.NotExecuted // The operation did not happen. A retry runs it.
	Unknown     = protect.Unknown     // The operation may have happened.
)

// Mode is what Middleware does with duplicates.
type Mode string

const (
	// Protect runs each operation once.
	Protect Mode = "protect"
	// Observe passes every request to the handler, even if the cluster is down. It records the first request with each
	// key, and reports to the cluster what Protect would have done.
	Observe Mode = "observe"
	// Emergency keeps selling while the cluster has no majority. It is like Observe, but a request with Pays runs only
	// if the lookup of its order returns onced.OrderUnpaid or OrderFailed.
	Emergency Mode = "emergency"
)

// observes reports whether requests run without a reservation.
func (m Mode) observes() bool { return m == Observe || m == Emergency }

// Options configures Middleware. Only Account is required.
type Options struct {
	// Account returns the account that a request belongs to, such as an email address. It must not trust the
	// client. Use the result of your authentication. An error or "" rejects the request. See HeaderAccount and
	// SingleAccount.
	Account func(*http.Request) (string, error)
	// Key returns the ID of a request's operation, such as a form field or the ID of a webhook's event. nil means the
	// Idempotency-Key header. The function gets a copy of the request, so it can read the body or call FormValue. ""
	// means that the request has no key. After an error, nothing runs, and the client gets a 503, or the error if it
	// is an *onced.Problem. These keys have their own scope, which ends with "key:function".
	Key func(*http.Request) (string, error)
	// Scope returns the scope of the request's key. nil means the default scope. If several services or
	// environments share a cluster, each one needs its own scope. Otherwise, a request can get the response that
	// another service has stored for the same key, and does not run.
	Scope func(*http.Request) string
	// Mode is Protect, Observe, or Emergency. "" means Protect.
	Mode Mode
	// Methods are the HTTP methods that are protected, in upper case. nil means POST and PATCH, and also a PUT or DELETE
	// that has an Idempotency-Key header. Its scope ends with "method:PUT" or "method:DELETE", and it does not use Key,
	// Labels, Lookup, or Steps. If Pays or a guard of these Options would apply to it, it is refused.
	Methods []string
	// Optional passes requests without a key to the handler, without protection.
	Optional bool
	// Fingerprint identifies the content of a request. nil means the default of the gateway: method, path,
	// query, and body, with JSON compared by meaning. The path includes a prefix that http.StripPrefix has removed.
	Fingerprint func(r *http.Request, body []byte) string
	// Outcome determines how the operation ended from the status of the handler's response. nil means
	// DefaultOutcome. A handler can override it by setting the Onced-Outcome header to executed, declined,
	// not-executed, or unknown.
	Outcome func(status int) Outcome
	// KeepHeaders lists headers to replay that are left out by default: Set-Cookie, WWW-Authenticate, and Date.
	KeepHeaders []string
	// OmitResponse stores only the status of a response, without its body and headers. The first client still gets all
	// of it. A retry does not run, and gets response_not_kept. The results of steps are still stored.
	OmitResponse bool

	// Pays pays each order once, whatever the keys of its requests. It requires Timeout, and a key even with Optional.
	Pays Pays
	// Labels returns what a request is about, such as Labels{"order": r.PathValue("order")}. Like Key, the function gets a
	// copy of the request. After an error, a request with OncePer or OneAtATime is refused as for Key, and others run
	// without labels. If the middleware directly wraps an http.ServeMux, the copy has the path values that the handler will get.
	Labels func(*http.Request) (Labels, error)
	// OncePer refuses a new key while another key with the same value of the guard's label is running, is unknown, or may
	// have succeeded. A response with a 4xx status, or with the header Onced-Outcome set to declined, lets a new key run.
	//
	// The default Name is the Scope, the method, and the pattern of the route. A Name is required without a pattern, for the
	// pattern of a subtree, and for one that lacks a prefix of the path. A guarded request needs a key even with Optional. Unless its method
	// is safe, such as GET, that must be in Methods.
	OncePer onced.Guard
	// OneAtATime is like OncePer, but refuses a new key only while another one is running or unknown. For an amount that
	// is due once, such as a refund, use Pays.
	OneAtATime onced.Guard
	// Routes has the labels and guards of single routes, for a middleware that covers several. Its keys are patterns of
	// http.ServeMux with a method and the whole path, such as "POST /orders/{order}/pay", whatever router the service uses.
	Routes map[string]Route

	Lease     time.Duration // 0 = onced.DefaultLease
	Retention time.Duration // 0 = onced.DefaultRetention
	Tombstone time.Duration // how long the key is refused after that; 0 = see docs/how-it-works.md#late-retries
	Wait      time.Duration // how long a duplicate waits for the running request, or a guarded one for its turn; 0 = 10 seconds for a browser's form; negative = never
	OnLapse   onced.OnLapse // what happens when the lease expires

	// Timeout ends the context of the handler, which must then return. If it does not, the lease is no longer
	// renewed, and the outcome becomes unknown. 0 means that the handler can run forever.
	Timeout time.Duration

	// Lookup returns the response of an operation whose outcome is unknown, or ErrNotFound, after which a retry runs the
	// operation again. It is asked for a duplicate, in the background, and for each new key in the gap after a restore. It
	// is also asked before a 401 or 429 without the header Onced-Outcome releases the key. It
	// requires LookupName, and a Timeout by which the operation has either taken effect or never will. Only the provider's
	// own idempotency key protects against a process that freezes for longer. Observe and Emergency ignore Lookup.
	Lookup func(context.Context, Question) (*Response, error)
	// LookupName is a name that all instances of this service share and that nothing else in the cluster uses, such as
	// "shop/charge". A process can create only one Middleware for each name and scope.
	LookupName string
	// LookupScopes lists all scopes that Scope returns, so that their keys are looked up without waiting for a request.
	// It is required if both Lookup and Scope are set. A request with another scope gets a 503.
	LookupScopes []string
	// LookupByAccount declares that Lookup never finds the operation of another account, or that there is only one
	// account. Without it, an operation that is found in a gap becomes unknown.
	LookupByAccount bool
	// LookupContext stops the lookups in the background when it ends. They also stop when the Client is closed. It can be nil.
	LookupContext context.Context
	// Steps declares that the handler has effects only in calls of Step. A retry then runs it again after an interruption.
	Steps bool
	// OnUnknown is called if this process has reported an unknown outcome, except with onced.Retry, or if a duplicate finds
	// one. It runs in its own goroutine, once for each attempt. nil means Config.OnUnknown.
	OnUnknown func(UnknownOutcome)

	MaxRequest  int64 // the maximum length of a request body; 0 = 1 MiB
	MaxResponse int64 // the maximum length of a stored response body; 0 = 1 MiB

	// CallTimeout limits the time for reserving the key, and for storing the response before the client
	// gets an error. 0 means 10 seconds.
	CallTimeout time.Duration
	// RecordFor is how long the middleware keeps trying to store the response after CallTimeout. 0 means 5
	// minutes.
	RecordFor time.Duration

	// Lost is called at most once for a request, while its handler runs, if the reservation is lost or its
	// lease is about to expire because it cannot be renewed.
	Lost   func(r *http.Request, problem *onced.Problem)
	Logger *slog.Logger // nil = none, but slog.Default reports mistakes in guards and Methods, and the failures of Pays
}

const (
	defaultCallTimeout = 10 * time.Second
	defaultRecordFor   = 5 * time.Minute
)

func (o Options) withDefaults() Options {
	if o.Account == nil {
		panic("client: Middleware requires Options.Account")
	}
	if o.Methods == nil {
		o.Methods = []string{http.MethodPost, http.MethodPatch}
	}
	for _, method := range o.Methods {
		if err := protect.CheckMethod(method); err != nil {
			panic("client: Options.Methods: " + err.Error())
		}
	}
	if o.Mode != "" && o.Mode != Protect && !o.Mode.observes() {
		panic(fmt.Sprintf("client: Options.Mode is %.80q; expected %q, %q, or %q", o.Mode, Protect, Observe, Emergency))
	}
	if o.OmitResponse && len(o.KeepHeaders) > 0 {
		panic("client: Options.KeepHeaders has no effect with OmitResponse, which stores no headers; remove one of them")
	}
	if o.Outcome == nil {
		o.Outcome = DefaultOutcome
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	setDefault(&o.Lease, onced.DefaultLease)
	setDefault(&o.MaxRequest, 1<<20)
	setDefault(&o.MaxResponse, 1<<20)
	setDefault(&o.CallTimeout, defaultCallTimeout)
	setDefault(&o.RecordFor, defaultRecordFor)
	return o
}

func setDefault[T ~int64](value *T, otherwise T) {
	if *value == 0 {
		*value = otherwise
	}
}

// DefaultOutcome applies the same rules as the gateway: 307, 308, 401, 421, 425, and 429 mean NotExecuted,
// 408 and 5xx mean Unknown, and all others mean Executed. A 5xx does not prove that nothing happened. For
// example, http.TimeoutHandler sends 503 while its handler is still running.
func DefaultOutcome(status int) Outcome { return protect.StatusOutcome(status) }

// HeaderAccount returns the value of a header as the account. Your authentication layer must set the header
// before the middleware.
func HeaderAccount(name string) func(*http.Request) (string, error) {
	return func(r *http.Request) (string, error) {
		switch values := r.Header.Values(name); len(values) {
		case 0:
			return "", nil
		case 1:
			return values[0], nil
		default:
			return "", onced.Problemf(onced.CodeInvalidRequest, "the request has %d %s headers; expected one", len(values), name)
		}
	}
}

// SingleAccount uses the same account for all requests.
func SingleAccount(name string) func(*http.Request) (string, error) {
	return func(*http.Request) (string, error) { return name, nil }
}
