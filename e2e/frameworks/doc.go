// Package frameworks tests the middleware of all three languages under real frameworks.
// docs/internals/frameworks.md describes the services that the tests start.
package frameworks
