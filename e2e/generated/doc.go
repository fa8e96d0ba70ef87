// Package generated tests the clients that openapi-generator makes from httpapi/openapi.yaml with its default options.
//
// The programs in testdata make the same calls in each language. Each runs against a restored node, whose fencing tokens
// exceed 2^32, and again through a proxy that adds fields and values, as a later release may.
//
// The test needs Maven, a JDK, and the packages that scripts/test installs for Node.js and Python. To try
// another version of the generator, run:
//
//	go test -tags e2e,long -v -timeout 30m ./e2e/generated -generator 7.10.0
package generated
