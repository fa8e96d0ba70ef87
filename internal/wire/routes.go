package wire

import "github.com/onced/onced/internal/routelist"

// RouteHeader contains the ReserveRequest.RouteDigest of a reserve. It is not part of the body, because the nodes of
// earlier releases refuse fields that they do not know.
const RouteHeader = "Onced-Route"

// Claims is the body of POST /v1/routes.
type Claims struct {
	Routes []routelist.RouteClaim `json:"routes"`
}

// Accepted is the response to POST /v1/routes/accept.
type Accepted struct {
	Routes []routelist.Acceptance `json:"routes"`
}

// GapStart is the body of POST /v1/gap/start.
type GapStart struct {
	Digests []string `json:"digests"`
}

// GapEnd is the body of POST /v1/gap/end.
type GapEnd struct {
	Digests []string `json:"digests,omitempty"`
	All     bool     `json:"all,omitzero"`
}

// EncodePlain returns the JSON of a value whose type defines it.
func EncodePlain(v any) []byte { return encode(v) }

// DecodePlainRequest decodes a request into a value whose type defines its JSON.
func DecodePlainRequest(data []byte, into any) error { return decodeRequest(data, into, plainLimits) }

// DecodePlainResponse is like DecodePlainRequest, but ignores unknown fields.
func DecodePlainResponse(data []byte, into any) error { return decodeResponse(data, into) }
