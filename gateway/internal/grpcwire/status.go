package grpcwire

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// ContentType is the content type of gRPC. A format can follow, as in application/grpc+proto.
const ContentType = "application/grpc"

// The names of gRPC's own metadata, in canonical form.
const (
	StatusHeader         = "Grpc-Status"
	MessageHeader        = "Grpc-Message"
	TimeoutHeader        = "Grpc-Timeout"
	EncodingHeader       = "Grpc-Encoding"
	AcceptEncodingHeader = "Grpc-Accept-Encoding"
	PushbackHeader       = "Grpc-Retry-Pushback-Ms"
)

// Is reports whether a request or a response has a content type of gRPC. gRPC-Web is a different protocol.
func Is(h http.Header) bool {
	lines := h["Content-Type"]
	if len(lines) == 0 || len(lines[0]) < len(ContentType) || !strings.EqualFold(lines[0][:len(ContentType)], ContentType) {
		return false
	}
	rest := strings.TrimLeft(lines[0][len(ContentType):], " \t")
	return rest == "" || rest[0] == '+' || rest[0] == ';'
}

// Code is the status of a call.
type Code uint8

// The codes, with their numbers in the protocol.
const (
	OK Code = iota
	Canceled
	Unknown
	InvalidArgument
	DeadlineExceeded
	NotFound
	AlreadyExists
	PermissionDenied
	ResourceExhausted
	FailedPrecondition
	Aborted
	OutOfRange
	Unimplemented
	Internal
	Unavailable
	DataLoss
	Unauthenticated
)

var names = [...]string{
	"OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS", "PERMISSION_DENIED",
	"RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS",
	"UNAUTHENTICATED",
}

// String returns the name of the code in gRPC's documentation.
func (c Code) String() string { return names[c] }

// ParseStatus returns the code in the lines of a grpc-status. It returns false unless there is one line with a number.
// A number that gRPC does not define means Unknown.
func ParseStatus(lines []string) (Code, bool) {
	if len(lines) != 1 {
		return Unknown, false
	}
	n, err := strconv.ParseUint(lines[0], 10, 31)
	if err != nil || n > uint64(Unauthenticated) {
		return Unknown, err == nil
	}
	return Code(n), true
}

// CodeForHTTP returns the code that gRPC's clients report for an HTTP response without a grpc-status.
func CodeForHTTP(status int) Code {
	switch status {
	case http.StatusBadRequest:
		return Internal
	case http.StatusUnauthorized:
		return Unauthenticated
	case http.StatusForbidden:
		return PermissionDenied
	case http.StatusNotFound:
		return Unimplemented
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return Unavailable
	}
	return Unknown
}

// Status returns the headers of a response that has only a status. gRPC calls such a response Trailers-Only.
func Status(code Code, message string) http.Header {
	var encoded strings.Builder
	for _, c := range []byte(message) {
		if c < ' ' || c > '~' || c == '%' {
			fmt.Fprintf(&encoded, "%%%02X", c)
		} else {
			encoded.WriteByte(c)
		}
	}
	return http.Header{
		"Content-Type": {ContentType}, StatusHeader: {strconv.Itoa(int(code))}, MessageHeader: {strings.TrimSpace(encoded.String())},
	}
}
