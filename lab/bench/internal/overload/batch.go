package overload

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/valyala/fasthttp"
)

// batchSize is about what a busy client combines.
const batchSize = 32

// throughBatch is an operation that reserves batchSize keys once, of which last is the last. It completes those that it gets.
func (s *service) throughBatch(ctx context.Context, c *caller, last int) error {
	first := last - batchSize + 1
	c.head = appendNumber(c.head[:0], "POST /v1/batch"+commonHead+"Onced-Tenant: account-", last/batchSize%accounts)
	c.body = append(c.body[:0], `{"operations":[`...)
	for i := first; i <= last; i++ {
		c.body = append(s.appendReserve(s.appendCall(c.body, "reserve", i), i), ',')
	}
	c.body = append(c.body[:len(c.body)-1], "]}"...)
	if err := c.send(ctx, fasthttp.StatusOK); err != nil {
		return err
	}

	c.refusedAt = time.Now()
	c.body = append(c.body[:0], `{"operations":[`...)
	for n, result := range bytes.Split(c.response.Body(), []byte("},{")) {
		switch i := first + n; {
		case bytes.Contains(result, []byte(`"status":201`)):
			s.count(i)
			c.body = append(s.appendComplete(s.appendCall(c.body, "complete", i), result, i), ',')
		case bytes.Contains(result, []byte(`"unavailable"`)):
			c.refused++
			if !bytes.Contains(result, []byte(`"refused"`)) { // It may have taken effect.
				c.body = append(s.appendCancel(s.appendCall(c.body, "release", i), i), ',')
			}
		default:
			return fmt.Errorf("unexpected result: %.300s", result)
		}
	}
	if bytes.HasSuffix(c.body, []byte("[")) { // There is nothing to complete or cancel.
		return nil
	}
	c.body = append(c.body[:len(c.body)-1], "]}"...)
	return c.complete(ctx)
}

func (s *service) appendCall(b []byte, op string, i int) []byte {
	b = append(append(b, `{"op":"`...), op...)
	return append(append(append(b, `","key":"`...), s.data.Key(i)...), `",`...)
}
