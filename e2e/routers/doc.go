// Package routers tests the Go middleware in Echo, Gin, chi, and Fiber. It is a module of its own, so that these routers are
// not dependencies of onced. The keys are in memory, and the requests travel over real connections.
//
// Each setup is a way to add the middleware to a router, and has a handler for each way in which that router's handlers end.
package routers
