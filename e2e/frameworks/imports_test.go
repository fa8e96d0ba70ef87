//go:build e2e && linux

package frameworks

import (
	"os/exec"
	"path"
	"strings"
	"sync"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// imports has the npm packages or Python modules that each service needs, by the name of its file. They include those of
// common.cjs or common.py, those that a framework loads for the service, and those that only some requests need.
var imports = map[string]string{
	"express.cjs": "compression express-jwt http-errors multer stripe", // and the Express in its argument
	"fastify.cjs": "fastify @fastify/compress @fastify/error @fastify/jwt @fastify/multipart stripe",
	"koa.cjs":     "koa koa-compress koa-jwt koa-mount @koa/bodyparser @koa/multer @koa/router multer stripe",
	"nest.cjs": "@nestjs/common @nestjs/core @nestjs/jwt @nestjs/platform-express " +
		"class-transformer class-validator compression reflect-metadata rxjs stripe",
	"hono.cjs":      "hono @hono/node-server stripe",
	"next":          "next react react-dom stripe",
	"pays.cjs":      "express http-errors",
	"pays-hono.cjs": "hono @hono/node-server",

	"fastapi_service.py": "fastapi jwt pydantic python_multipart stripe uvicorn",
	"django_service.py":  "django gunicorn jwt rest_framework rest_framework_simplejwt stripe",
	"ninja_service.py":   "django gunicorn jwt pydantic rest_framework rest_framework_simplejwt stripe", // and Ninja
	"flask_service.py":   "flask flask_compress flask_jwt_extended gunicorn jwt stripe werkzeug",
	"pays_fastapi.py":    "fastapi jwt uvicorn",
	"pays_django.py":     "django gunicorn jwt rest_framework",
}

// importable has a key for each file whose Python modules a test has found. Importing them takes up to a second.
var importable sync.Map

// require skips the test unless everything that the service imports is installed.
func (f framework) require(t *testing.T) {
	t.Helper()
	testenv.Processes(t)
	if f.runtime == "go" {
		return
	}
	file := path.Base(f.args[0])
	names := strings.Fields(imports[file])
	if len(names) == 0 {
		t.Fatalf("add %s to the variable imports", file)
	}
	if f.runtime == "node" {
		testenv.NodeModules(t, append(names, f.args[1:]...)...)
		return
	}
	if _, ok := importable.Load(file); ok {
		return
	}
	testenv.Python(t, names...)
	if file == "ninja_service.py" {
		requireNinja(t)
	}
	importable.Store(file, true)
}

// requireNinja skips the test without Django Ninja, which cannot be imported without Django's settings.
func requireNinja(t *testing.T) {
	t.Helper()
	const script = "import importlib.metadata; importlib.metadata.version('django-ninja')"
	if exec.Command("python3", "-c", script).Run() != nil {
		t.Skip("needs the Python package django-ninja, which scripts/test setup installs (Debian package python3-venv)")
	}
}
