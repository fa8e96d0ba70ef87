//go:build e2e && linux

package frameworks

import (
	"testing"
)

// framework says how to start the service of a framework.
type framework struct {
	name    string
	runtime string   // "node", "python3", or "go"
	program string   // replaces the runtime in PATH
	args    []string // of the runtime

	build func() ([]string, error) // prepares the service, and returns the arguments that replace args
}

var frameworks = []framework{
	{name: "express4", runtime: "node", args: []string{"services/node/express.cjs", "express4"}},
	{name: "express5", runtime: "node", args: []string{"services/node/express.cjs", "express"}},
	{name: "fastify", runtime: "node", args: []string{"services/node/fastify.cjs"}},
	{name: "koa", runtime: "node", args: []string{"services/node/koa.cjs"}},
	{name: "nest", runtime: "node", args: []string{"services/node/nest.cjs"}},
	{name: "hono", runtime: "node", args: []string{"services/node/hono.cjs"}},
	next,
	{name: "fastapi", runtime: "python3", args: []string{"services/python/fastapi_service.py"}},
	{name: "django", runtime: "python3", args: []string{"services/python/django_service.py"}},
	{name: "django-ninja", runtime: "python3", args: []string{"services/python/ninja_service.py"}},
	{name: "flask", runtime: "python3", args: []string{"services/python/flask_service.py"}},
	{name: "nethttp", runtime: "go"},
}

// TestScenarios runs every scenario against every framework.
func TestScenarios(t *testing.T) {
	for _, f := range frameworks {
		t.Run(f.name, f.runScenarios)
	}
}

// runScenarios starts the framework's service, and runs the scenarios against it.
func (f framework) runScenarios(t *testing.T) {
	f.require(t)
	t.Parallel()
	p := newProvider(t, sharedNode(t))
	shared := f.start(t, p, options{})
	for _, s := range scenarios() {
		t.Run(s.name, func(t *testing.T) { s.run(newOrder(t, shared)) })
	}
}
