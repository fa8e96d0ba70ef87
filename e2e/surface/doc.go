// Package surface tests that what the manual of the last release shows still exists. It reads that manual from Git.
//
//	TestGoExamples  The Go code blocks and the Go programs in examples compile against the working tree.
//	TestGoNames     The Go names in the text exist in the three promised packages.
//	TestTables      The reference still has each command, flag, setting, route option, API call and field,
//	                error code, and metric.
//	TestLibraries   The libraries for Node.js, Python, and Java still declare the names that the manual uses.
//
// The tests find missing names, but no change of behavior. After a release, set the constant release to its commit, and
// empty the list removed.
package surface
