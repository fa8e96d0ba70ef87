package apps

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/system"
)

// front is the process that receives the requests of a side.
type front int

const (
	application front = iota
	goProxy           // in front of the Go application
	gateway           // a standalone one, in front of the Go application
	nodes             // the leader's API
	redisPort         // the leader's
	redisServer
)

// side is one half of a comparison. Its zero value sends small charges to an unprotected Go application.
type side struct {
	front      front
	frontOnly  bool // the CPU time of a gateway's nodes does not count
	app        string
	protection protection

	call    call // nil means new charges
	replays bool
	callers int // 0 means featureCallers
	order   int // bytes of line items in a request
	// response and items are the bytes of line items in the Go application's response, and in each call of a worker.
	response, items int

	route     harness.Settings // options of the gateway's route
	usesTLS   bool             // between the gateway and the service
	isPrivate bool             // the gateway has the token of a private service
}

// startSide starts the processes of a side, and returns the IDs of those whose CPU time counts.
func (s *setup) startSide(ctx context.Context, name string, d side, source string) (v *variant, counted []int, err error) {
	if err := s.startStore(ctx, d); err != nil {
		return nil, nil, err
	}
	if items := cmp.Or(d.items, d.response); items > 0 {
		file := filepath.Join(s.Dir, "items.json")
		if err := os.WriteFile(file, []byte(orderItems(items)), 0o600); err != nil {
			return nil, nil, err
		}
		s.shopEnv = append(s.shopEnv, "ITEMS_FILE="+file)
	}
	if d.usesTLS {
		s.shopEnv = append(s.shopEnv, "CA_FILE="+s.authority())
	}
	shop, err := s.startShop(ctx, cmp.Or(d.app, goApp), cmp.Or(d.protection, unprotected), source)
	if err != nil {
		return nil, nil, err
	}
	addr, counted, err := s.startFront(ctx, d, shop, source)
	if err != nil {
		return nil, nil, err
	}

	v = newVariant(name, cmp.Or(d.protection, unprotected), addr, shop, nil)
	if d.front == gateway && d.route["mode"] != "observe" {
		v.protection = byOnced
	}
	v.hasOrders = d.front != application
	if d.order > 0 {
		v.requestEnd = `,"items":` + orderItems(d.order)
	}
	if d.response > 0 {
		v.responseEnd = `,"items":` + orderItems(d.response)
	}
	if d.replays {
		d.call = replay
	}
	if d.call != nil {
		v.other, err = d.call(ctx, v)
	}
	return v, counted, err
}

// startStore starts Redis or the nodes, if the side needs them.
func (s *setup) startStore(ctx context.Context, d side) error {
	switch {
	case d.protection == byRedis || d.front == redisServer:
		_, err := s.startRedis(ctx)
		return err
	case d.front == goProxy:
		return nil
	case d.isPrivate:
		if err := s.createPrivateService(ctx); err != nil {
			return err
		}
	}
	return s.startCluster(ctx, "")
}

// startFront returns the address for the requests of a side, and the IDs of the processes that count.
func (s *setup) startFront(ctx context.Context, d side, shop *shop, source string) (addr string, counted []int, err error) {
	switch d.front {
	case application:
		return shop.addr, shop.pids(), nil
	case redisServer:
		return s.redisAddr, []int{s.processes[0].PID()}, nil
	case goProxy:
		s.shopEnv = []string{"UPSTREAM=http://" + shop.addr}
		proxy, err := s.startShop(ctx, goApp, unprotected, source)
		if err != nil {
			return "", nil, err
		}
		return proxy.addr, []int{proxy.process.PID()}, nil
	}
	leader, err := s.cluster.WaitLeader(ctx)
	switch {
	case err != nil:
		return "", nil, err
	case d.front == nodes:
		return leader.API, s.nodePIDs(), nil
	case d.front == redisPort:
		return leader.Redis, s.nodePIDs(), nil
	}
	addr, pid, err := s.startStandalone(ctx, d, shop)
	if d.frontOnly {
		return addr, []int{pid}, err
	}
	return addr, append(s.nodePIDs(), pid), err
}

// authority returns the file to which the Go application writes its certificate.
func (s *setup) authority() string { return filepath.Join(s.Dir, "ca.pem") }

// startStandalone starts a gateway without a node.
func (s *setup) startStandalone(ctx context.Context, d side, shop *shop) (addr string, pid int, err error) {
	if addr, err = harness.FreeAddr(); err != nil {
		return "", 0, err
	}
	route := harness.Settings{"match": "POST /orders/{order}/charge"}
	maps.Copy(route, d.route)
	block := harness.Settings{
		"addr": addr, "upstream": "http://" + shop.addr, "account": "header:" + system.AccountHeader,
		"routes": []any{route},
	}
	if d.usesTLS {
		block["upstream"], block["upstream_ca"] = "https://"+shop.secureAddr, s.authority()
	}
	settings, err := yaml.Marshal(harness.Settings{
		"nodes": strings.Join(s.cluster.URLs(), ","), "http_addr": "127.0.0.1:0", "gateway": block,
	})
	if err != nil {
		return "", 0, err
	}
	file := filepath.Join(s.Dir, "gateway.yaml")
	if err := os.WriteFile(file, settings, 0o600); err != nil {
		return "", 0, err
	}
	process := &harness.Process{Args: []string{s.Onced, "gateway", "--config", file}}
	if d.isPrivate {
		process.Env = []string{"ONCED_TOKEN=" + s.serviceToken}
	}
	if err := s.start(ctx, process, addr); err != nil {
		return "", 0, err
	}
	return addr, process.PID(), nil
}

// createPrivateService writes a tokens file with an administrator and a private service.
func (s *setup) createPrivateService(ctx context.Context) error {
	var lines string
	for flags, token := range map[string]*string{
		"--tenant default --role admin,operator":  &s.adminToken,
		"--service shop --private --role gateway": &s.serviceToken,
	} {
		out, err := exec.CommandContext(ctx, s.Onced, strings.Fields("token new "+flags)...).Output()
		if err != nil {
			return fmt.Errorf("creating a token: %w", err)
		}
		secret, line, _ := strings.Cut(string(out), "\n")
		*token = secret
		lines += line
	}
	return os.WriteFile(s.tokensFile(), []byte(lines), 0o600)
}

func (s *setup) tokensFile() string { return filepath.Join(s.Dir, "tokens") }

// callsPerRequest returns how many keys a request uses. A worker uses many, so that its HTTP server hardly counts.
func (d side) callsPerRequest() int {
	if d.items > 0 {
		return workerCalls
	}
	return 1
}
