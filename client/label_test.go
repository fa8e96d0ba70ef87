package client_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

// Programs compare these types, and use them as the keys of maps.
var _ map[struct {
	client.Attempt
	question client.Question
	stage    clienttest.Stage
	reserve  onced.ReserveRequest
	list     onced.ListRequest
}]bool

type uuid [2]byte

func (u uuid) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%x", u[:]), nil }

func TestLabelValues(t *testing.T) {
	type orderID string
	for want, values := range map[string][]any{
		"7":        {7, uint8(7), 7.0, "7", orderID("7"), new(7), time.July, big.NewInt(7), json.Number("7.0"), json.RawMessage(`"7"`)},
		"12345678": {12345678.0},
		"0":        {0, math.Copysign(0, -1)},
		"0a0b":     {uuid{10, 11}, &uuid{10, 11}},
		"":         {nil, (*int)(nil), uuid{}, "<nil>", math.NaN(), math.Inf(1), float64(1 << 53), float32(7), []byte("7"), json.Number("1e3"), time.Now(), "\xff"},
	} {
		for _, value := range values {
			memory := clienttest.NewMemoryClient()
			_, err := client.Once(t.Context(), memory, "k", func(context.Context, client.Attempt) (int, error) { return 1, nil },
				&client.OnceOptions[int]{Account: "acme", Labels: client.Labels{"order": value}, OncePer: payment})
			if want == "" {
				wantCode(t, err, onced.CodeInvalidRequest)
			} else if s := recordOf(t, memory, "").Subject; !s.HasLabel("order", want) {
				t.Errorf("%#v: got %+v and %v, want %q", value, s, err, want)
			}
		}
	}
}
