//go:build e2e && linux

package releases

// report is what a release said about the data of a site. It is stored in report.json. Recordings are never written
// again, so its fields must keep their meaning.
type report struct {
	Peers     []string // see site
	Records   []object // as the API returned them
	LastToken float64  // no reservation has had a larger token
	Exchanges []exchange
	Values    []value
	Routes    []object // see site.routes
}

// exchange is a request that a client can repeat after an upgrade.
type exchange struct {
	Name    string
	Request request
	Expect  expectation
	// Response is what the release responded to the request. For runsAgain and isFound, it is the response to the first
	// request, if that has ended.
	Response response
}

// expectation says what happens when a request is repeated.
type expectation string

const (
	sameResponse expectation = ""           // It gets exchange.Response, and does not reach the service.
	runsAgain    expectation = "runs again" // It runs once: its key is unused, its route retries unknown outcomes, or one step remains.
	isFound      expectation = "is found"   // A lookup finds its response.
)

// value is a key of the Redis port.
type value struct {
	DB    int
	Key   []byte
	Reply []byte // to GET
}
