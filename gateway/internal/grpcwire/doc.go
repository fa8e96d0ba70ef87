// Package grpcwire reads and writes the parts of gRPC's protocol that a proxy needs: the content type, the frames around
// messages, and the status. It does not decode messages, and keeps gRPC's libraries out of the binary.
//
// The protocol is described in doc/PROTOCOL-HTTP2.md of https://github.com/grpc/grpc.
package grpcwire
