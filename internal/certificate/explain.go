package certificate

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
)

// Explain appends the fix to the error of a failed TLS handshake with a node or a gateway. It returns nil and other errors
// unchanged.
func Explain(err error) error {
	switch {
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return fmt.Errorf("%w; set --ca (RootCAs in Go) to the authority of that certificate, which must be current and name this host, or check that the node has this cluster's files", err)
	case errors.Is(err, http.ErrSchemeMismatch), errors.As(err, new(tls.RecordHeaderError)):
		return fmt.Errorf("%w; this port does not use TLS: check the port, or use http:// instead of https://", err)
	}
	return err
}
