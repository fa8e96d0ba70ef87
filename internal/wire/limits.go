package wire

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"

	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/routelist"
)

// An element of two bytes, such as {}, can need hundreds of bytes of memory. Arrays are therefore checked while they
// are decoded, and not afterward.

// eachElement calls decode for each element of an array, with its index. It stops at the first error.
func eachElement(dec *jsontext.Decoder, decode func(i int) error) error {
	if kind := dec.PeekKind(); kind != '[' {
		return &json.SemanticError{JSONKind: kind}
	}
	if _, err := dec.ReadToken(); err != nil {
		return err
	}
	for i := 0; dec.PeekKind() != ']'; i++ {
		if err := decode(i); err != nil {
			return err
		}
	}
	_, err := dec.ReadToken()
	return err
}

// upTo decodes each []T, and refuses one with more than max elements. It leaves null to the other rules.
func upTo[T any](max int, elements string) *json.Unmarshalers {
	return json.UnmarshalFromFunc(func(dec *jsontext.Decoder, list *[]T) error {
		if dec.PeekKind() != '[' {
			return errors.ErrUnsupported
		}
		*list = []T{}
		return eachElement(dec, func(i int) error {
			if i == max {
				return fmt.Errorf("expected at most %d %s", max, elements)
			}
			*list = append(*list, *new(T))
			return json.UnmarshalDecode(dec, &(*list)[i])
		})
	})
}

// plainLimits are the limits of the arrays in requests whose types define their JSON.
var plainLimits = json.WithUnmarshalers(json.JoinUnmarshalers(
	upTo[routelist.RouteClaim](routelist.MaxClaims, "routes"),
	upTo[routelist.RouteSetting](routelist.MaxRouteSettings, "settings"),
	upTo[string](routelist.MaxRoutes, "digests"),
	upTo[reports.ObservedCount](reports.MaxReportEntries, "entries in each report"),
	upTo[reports.UnmatchedCount](reports.MaxReportEntries, "entries in each report"),
	upTo[reports.Warning](reports.MaxReportEntries, "entries in each report"),
	json.UnmarshalFromFunc(rejectNull),
))
