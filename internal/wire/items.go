package wire

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// maxImportValues limits the JSON values in an import, each of which needs far more memory than its text. It is enough
// for one response with as many headers as fit into MaxHeaderBytes.
const maxImportValues = 1_000_000

// decodeItems decodes an item or the body of an import. Even its token can be null, because databases write their
// empty columns that way.
func decodeItems(data []byte, v any) error {
	_, isImport := v.(*importBody)
	if err := checkCounts(data, isImport); err != nil {
		return err
	}
	return decodeRequest(data, v, json.WithUnmarshalers(nil))
}

// checkCounts refuses too many items or values before any of them needs memory. It leaves syntax errors to the decoder,
// which stops at the same place or earlier.
func checkCounts(data []byte, isImport bool) error {
	dec := jsontext.NewDecoder(bytes.NewBuffer(data), anyText)
	for values := 0; values <= maxImportValues; {
		token, err := dec.ReadToken()
		if err != nil || dec.StackDepth() == 0 {
			return nil
		}
		if kind := token.Kind(); kind != ']' && kind != '}' {
			values++
		}
		if isImport && dec.StackDepth() >= 2 {
			if kind, items := dec.StackIndex(2); kind == '[' && items > admin.MaxImportItems {
				return invalid("the request has more than %d items; send them in several calls", admin.MaxImportItems)
			}
		}
	}
	return onced.Problemf(onced.CodeRequestTooLarge, "the JSON has more than %d values, such as headers; send fewer at once", maxImportValues)
}
