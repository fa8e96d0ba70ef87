package wire

import (
	"errors"

	"github.com/onced/onced/internal/admin"
)

type rememberedBody struct {
	Operations []admin.RememberedOperation `json:"operations"`
}

// EncodeRemembered returns remembered operations as JSON.
func EncodeRemembered(operations []admin.RememberedOperation) []byte {
	return encode(rememberedBody{operations})
}

// DecodeRemembered is the inverse of EncodeRemembered.
func DecodeRemembered(data []byte) ([]admin.RememberedOperation, error) {
	var b rememberedBody
	if err := decodeResponse(data, &b); err != nil {
		return nil, err
	}
	if b.Operations == nil {
		return nil, errors.New("the response is not a list of remembered operations")
	}
	return b.Operations, nil
}
