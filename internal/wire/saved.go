package wire

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/usertext"
)

// DecodeSavedList is like DecodeList, for a list that a person may have edited. It stops after max records.
func DecodeSavedList(data []byte, max int) (onced.ListResult, error) {
	var b listBody
	err := json.Unmarshal(data, &b, json.WithUnmarshalers(json.JoinUnmarshalers(
		upTo[*recordBody](max, "records"),
		fromText(func(s *state, text []byte) error { return s.UnmarshalText(bytes.ToLower(text)) }),
		fromText(func(i *onced.Instant, text []byte) (err error) {
			*i, err = usertext.ParseExpiry(string(text)) // These times say whether an operation may still be running.
			return err
		}),
	)))
	if err != nil {
		return onced.ListResult{}, errors.New(describe(err))
	}
	return b.page()
}

// fromText decodes each T that is written as a string with parse, which receives it without outer spaces.
func fromText[T any](parse func(v *T, text []byte) error) *json.Unmarshalers {
	return json.UnmarshalFromFunc(func(dec *jsontext.Decoder, v *T) error {
		if dec.PeekKind() != '"' {
			return errors.ErrUnsupported
		}
		token, err := dec.ReadToken()
		if err != nil {
			return err
		}
		return parse(v, bytes.TrimSpace([]byte(token.String())))
	})
}
