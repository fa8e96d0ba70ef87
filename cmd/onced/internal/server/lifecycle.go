// Package server runs the process behind onced serve, onced gateway, and onced dev.
//
// All three have one life cycle: lifeCycle.start and lifeCycle.stop list its steps in order. They differ in the backend
// that keeps the keys, which is a node in this process for [RunNode], and a remote cluster for [RunGateway].
//
// The order of the steps ensures that:
//   - An address in use is reported before anything is written.
//   - Requests are accepted only when everything that they use exists.
//   - The ports stay open until load balancers have seen the health checks fail.
//   - The backend stays open until the requests in flight have finished and their outcomes are recorded.
//   - SIGHUP works until the backend is closed, because recording an outcome may need a new token or certificate.
package server

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/tracing"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/metrics"
)

// backend is what differs between a node and a standalone gateway. The life cycle calls the methods in about this
// order.
type backend interface {
	plan() plan
	// readCredentials reads the files with tokens and certificates.
	readCredentials() error
	// certificates returns the certificates in use, for the metrics.
	certificates() []admin.Certificate
	// open provides the keys. After an error, nothing needs to be closed.
	open(context.Context) error
	// openHandlers creates everything on top of the keys except the gateway.
	openHandlers() error
	// gatewayDeps is called only if the plan has routes.
	gatewayDeps() gateway.Deps
	// logStart logs the addresses, and warns of settings that are valid but may be a mistake.
	logStart()
	// reload reads the files again at SIGHUP.
	reload()
	// work starts the background work, which ends with ctx. wait returns when it has ended.
	work(ctx context.Context) (wait func())
	// done returns a channel that is closed when the backend has stopped by itself, and err returns the reason.
	done() <-chan struct{}
	err() error
	close(context.Context) error
}

// plan contains the settings that the life cycle itself uses.
type plan struct {
	httpAddr, gatewayAddr, redisAddr string          // the last two are empty if there is no such port
	routes                           *gateway.Config // nil without a gateway
	tracing                          tracing.Config
	metricsByTenant                  bool
	shutdownDelay                    config.Delay
	drainTimeout                     time.Duration
}

// lifeCycle starts and stops the listeners of a process and their backend. The backend embeds it.
type lifeCycle struct {
	listeners
	process Process
	backend backend

	// start sets these fields.
	exporter    *tracing.Tracer // nil if tracing is off
	registry    *prometheus.Registry
	metrics     *metrics.Metrics
	stopReloads func()
	cancelWork  func()
	waitForWork func()
	serving     atomic.Bool // set when the listeners and the backend are complete
}

func newLifeCycle(p Process, b backend) *lifeCycle {
	return &lifeCycle{listeners: listeners{log: p.Log}, process: p, backend: b}
}

// run serves until the context ends or something fails.
func (c *lifeCycle) run(ctx context.Context) error {
	paceCollector()
	if err := c.start(ctx); err != nil {
		return err
	}
	failure := c.wait(ctx)
	return errors.Join(failure, c.stop(ctx))
}

// start returns when the process accepts requests. After an error, it leaves nothing open.
func (c *lifeCycle) start(ctx context.Context) (err error) {
	p := c.backend.plan()
	defer func() {
		if err != nil {
			c.closePorts()
			c.stopTracing(ctx)
		}
	}()

	if err := c.backend.readCredentials(); err != nil {
		return cli.Refuse(disk.Explain(err))
	}
	if err := c.startTracing(ctx, p.tracing); err != nil {
		return cli.Refuse(err)
	}
	if err := c.listen(p.httpAddr, p.gatewayAddr, p.redisAddr); err != nil {
		return cli.Refuse(err)
	}

	c.registry = c.newRegistry(c.backend.certificates)
	if err := c.backend.open(ctx); err != nil {
		return err
	}
	c.metrics = metrics.New(metrics.Options{Registry: c.registry, ByTenant: p.metricsByTenant})
	err = c.backend.openHandlers()
	if err == nil && p.routes != nil {
		err = c.openGateway(*p.routes, c.backend.gatewayDeps())
	}
	if err != nil {
		return errors.Join(cli.Refuse(disk.Explain(err)), c.closeBackend(ctx))
	}
	if c.gateway != nil {
		c.registry.MustRegister(metrics.GatewayCounts(c.gateway.TotalCounts))
	}

	c.serve()
	c.serving.Store(true)
	c.backend.logStart()

	c.stopReloads = reloadOnHangup(c.process.Hangups, c.backend.reload)
	workCtx, cancel := context.WithCancel(ctx)
	c.cancelWork, c.waitForWork = cancel, c.backend.work(workCtx)
	return nil
}

// wait returns nil when the context has ended and the shutdown delay is over, or the error when something has failed.
func (c *lifeCycle) wait(ctx context.Context) error {
	failure := c.serveUntil(ctx)
	if failure == nil {
		c.log.Info("stopping", "drain_timeout", c.backend.plan().drainTimeout)
		failure = c.delayShutdown()
	}
	if failure != nil && !cli.Refused(failure) {
		c.log.Error("stopping after a failure", "error", failure)
	}
	return failure
}

// serveUntil returns nil when the context has ended, or the error when something has failed.
func (c *lifeCycle) serveUntil(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-c.backend.done():
		return c.backend.err()
	case failure := <-c.failed:
		return failure
	}
}

// delayShutdown fails the health checks, and serves until load balancers have noticed or another signal arrives.
func (c *lifeCycle) delayShutdown() error {
	c.stopping.Store(true)
	delay := c.backend.plan().shutdownDelay.Duration(c.checks.watched(time.Now()))
	if delay == 0 {
		return nil
	}
	// Outside of the delay, a second signal ends the process. Here, that would cut off requests for no reason.
	ctx, restore := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer restore()
	ctx, cancel := context.WithTimeout(ctx, delay)
	defer cancel()
	c.log.Info("serving until load balancers have seen the health checks fail; signal again to skip this", "shutdown_delay", delay)
	return c.serveUntil(ctx)
}

// stop undoes start. It takes every step even if an earlier one has failed.
func (c *lifeCycle) stop(ctx context.Context) error {
	c.cancelWork()
	err := c.drain(ctx, c.backend.plan().drainTimeout)
	err = errors.Join(err, c.closeBackend(ctx))
	c.stopReloads()
	c.waitForWork() // A backup destination that hangs must not delay the handover of leadership.
	c.stopTracing(ctx)
	if err == nil {
		c.log.Info("stopped")
	}
	return err
}

// closeTimeout limits how long a node takes to leave its cluster, and a gateway to cancel its reservations.
const closeTimeout = 10 * time.Second

func (c *lifeCycle) closeBackend(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	return c.backend.close(ctx)
}
