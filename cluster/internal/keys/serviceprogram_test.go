package keys_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/wire"
)

// program makes the random calls of one service, and writes down their results. It knows only what it has received.
// So two programs with the same seed make the same calls for as long as they get the same results.
type program struct {
	cluster *serviceCluster
	service string
	gateway string // the name under which it claims routes
	random  *rand.Rand

	recent   []onced.ID
	reserves map[onced.ID]onced.ReserveRequest // the last one of each key
	tokens   map[onced.ID]onced.Token          // the last one that it has received for each key
	owners   int

	aliases    map[string]string // for the values that can differ between clusters
	lines      []string          // of the current action
	transcript []string          // of all actions
	outcomes   map[string]int    // by service and outcome
}

func newProgram(c *serviceCluster, service, gateway string, seed uint64, outcomes map[string]int) *program {
	return &program{
		cluster: c, service: service, gateway: gateway, random: rand.New(rand.NewPCG(seed, 0)), outcomes: outcomes,
		reserves: map[onced.ID]onced.ReserveRequest{}, tokens: map[onced.ID]onced.Token{}, aliases: map[string]string{},
	}
}

func oneOf[T any](random *rand.Rand, options ...T) T { return options[random.IntN(len(options))] }

// oneIn returns true once in n calls, on average.
func (p *program) oneIn(n int) bool { return p.random.IntN(n) == 0 }

// act performs a random action, and returns its calls and their results.
func (p *program) act() string {
	p.lines = nil
	p.cluster.sweepRoutes()
	oneOf(p.random, p.begin, p.begin, p.begin, p.begin, p.retry, p.retry, p.retry, p.repeat, p.repeat, p.hold, p.batch,
		p.ask, p.ask, p.read, p.list, p.list, p.findRemembered, p.claim, p.useValue, p.settle, p.settle, p.administer)(p.id())
	text := strings.Join(p.lines, "\n")
	p.transcript = append(p.transcript, text)
	return text
}

func (p *program) count(outcome string) { p.outcomes[p.service+" "+outcome]++ }

// call sends a request as the service's gateway, or sometimes as its client. name is for the count of outcomes.
func (p *program) call(name, method, path, tenant string, body []byte, headers ...string) []byte {
	text := p.send(p.role(tenant), method, path, tenant, body, headers...)
	p.note(name, fmt.Sprintf("%s %s %s", tenant, method, path), text)
	return []byte(text)
}

// operate sends a request as an operator who names the service.
func (p *program) operate(name, method, path, tenant string, body []byte) []byte {
	text := p.send("operator", method, path, tenant, body)
	p.note(name, fmt.Sprintf("operator %s %s %s", tenant, method, path), text)
	return []byte(text)
}

func (p *program) role(tenant string) string {
	if tenant == "ann" && p.oneIn(4) {
		return "client"
	}
	return "gateway"
}

// send returns the body of a response. Operators see full names, so it removes their prefix.
func (p *program) send(role, method, path, tenant string, body []byte, headers ...string) string {
	headers = append(headers, httpapi.TenantHeader, tenant)
	if role != "operator" {
		_, text := p.cluster.send(tokenOf(p.service, role), method, path, body, headers...)
		return text
	}
	if len(p.cluster.services) > 1 {
		headers = append(headers, wire.ServiceHeader, p.service)
	}
	_, text := p.cluster.send(operatorToken, method, path, body, headers...)
	text = strings.ReplaceAll(text, `"private_service":"`+p.service+`",`, "")
	return strings.ReplaceAll(text, p.service+"/", "")
}

// note writes down a call, and counts its outcome.
func (p *program) note(name, request, response string) {
	var result struct{ Code, Outcome string }
	_ = json.Unmarshal([]byte(response), &result) // The body can be empty.
	p.count(name + " " + cmp.Or(result.Code, result.Outcome, "ok"))
	p.lines = append(p.lines, p.normalize(request+" -> "+strings.TrimSpace(response)))
}

var (
	// variableValues finds fencing tokens, and the digests that cover a full name.
	variableValues = regexp.MustCompile(`(?:token"?[: ]|"step_seed":"|"guard_digest":"|"key":"\d{4}-\d\d-\d\d\.)[0-9a-f]+\b`)
	stepKeys       = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)
	randomValues   = regexp.MustCompile(`"poll_after":"[^"]*"|"owner":"[A-Z2-7]{26}"`)
)

// normalize replaces the values that can differ between clusters. Equal values get equal aliases, and different values
// get different ones. Times stay, because all clusters have the same clock.
func (p *program) normalize(text string) string {
	text = randomValues.ReplaceAllString(text, "(random)")
	text = stepKeys.ReplaceAllStringFunc(text, p.alias)
	return variableValues.ReplaceAllStringFunc(text, func(match string) string {
		start := strings.LastIndexAny(match, `":. `) + 1
		return match[:start] + p.alias(match[start:])
	})
}

func (p *program) alias(value string) string {
	if p.aliases[value] == "" {
		p.aliases[value] = fmt.Sprintf("#%04d", len(p.aliases))
	}
	return p.aliases[value]
}
