package client_test

import (
	"context"
	"testing"
	"time"
	"unsafe"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

// Fiber hands out strings whose memory the next request overwrites, while an operation can outlast its request.
func TestStringsThatChangeAfterTheCall(t *testing.T) {
	for _, kind := range []string{"once", "named"} {
		t.Run(kind, func(t *testing.T) {
			memory := []byte("ann-1")
			reused := unsafe.String(&memory[0], len(memory))
			overwrite := func(context.Context, client.Attempt) (int, error) { return copy(memory, "bob-2"), nil }
			cluster := clienttest.NewMemoryClient()
			var err error
			if kind == "once" {
				_, err = client.Once(t.Context(), cluster, reused, overwrite, &client.OnceOptions[int]{Account: reused})
			} else {
				work := func(ctx context.Context, _ int) (int, error) { return client.Step(ctx, "work", overwrite, nil) }
				operation, registerErr := client.RegisterOperation(t.Context(), cluster, "shop/work", work,
					client.OperationOptions[int, int]{Timeout: time.Second})
				if registerErr != nil {
					t.Fatal(registerErr)
				}
				_, err = operation.Call(t.Context(), reused, reused, 0)
			}
			record, getErr := cluster.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "ann-1", Key: "ann-1"}})
			if err != nil || getErr != nil || record.State != onced.StateCompleted {
				t.Errorf("the call returned %v, and the key is %v (error: %v)", err, record.State, getErr)
			}
		})
	}
}
