// Package surface tests that everything that a release offered to programs still exists.
//
// The directory testdata/RELEASE has a list for each part of a release, with one item on each line:
//
//	commands   commands, flags, and arguments, from the binary
//	variables  environment variables
//	settings   the YAML of a node and of a gateway, from the types that it is decoded into
//	values     the choices of flags and settings that the binary accepts
//	routes     the methods and paths that a running node and a running gateway serve
//	fields     the parameters, JSON fields, and error codes in the node's /openapi.yaml
//	redis      the commands and options that the Redis port accepts
//	metrics    names, types, and labels, after traffic
//	go         the packages that other modules can import
//	node       the entry points, exports, and types of the client for Node.js
//	python     the classes, functions, and arguments of the client for Python
//	java       the public types and members of the client for Java
//
// The test makes the same lists for the working tree, and names each line of a release that is missing. Additions
// pass. An item also counts if it works without being advertised, such as a hidden flag or an alias. For the Go
// packages, apidiff compares the release's source with the working tree. It compares method sets, so a method can
// move to an embedded type.
//
// To record a release, run this command with its tag or commit, and commit the new directory:
//
//	go test -C e2e/surface -tags e2e -run TestRecord -record v1.2.0
//
// It needs Node.js, Python, Maven, a JDK, and the packages that scripts/test setup installs. Never remove a line to make
// the test pass. If a release returned a wrong result, add the item to the variable corrected, with the reason.
package surface
