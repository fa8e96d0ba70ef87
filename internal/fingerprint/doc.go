// Package fingerprint determines whether two HTTP requests are the same operation. A fingerprint covers the
// method, the path, the query, and the body (docs/routes.md), and is equal for two requests with the same
// meaning.
//
// When in doubt, it treats requests as different: a body that is not clearly valid JSON or multipart is
// compared byte by byte. A false difference causes an error, but a false match could hide a second payment.
//
// A fingerprint is an HMAC, so that reading the table is not enough to guess the content of a request. Its
// prefix is the version of the algorithm. Any change to the fingerprint of any request requires a new
// version. Otherwise, nodes with different releases would report conflicts.
package fingerprint
