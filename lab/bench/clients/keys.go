package clients

import (
	"bytes"
	"fmt"
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
)

// Keys is a set of new keys, which are random UUIDs, and of their responses.
type Keys struct {
	Retention func(i int) time.Duration // of key i
	Tombstone time.Duration             // only onced has tombstones

	data          harness.Data
	body, escaped *harness.Pattern
	headers       string // the field of a response in JSON, with its comma; "" = none
}

// NewKeys returns keys with the default retention whose responses are charges of the given size.
func NewKeys(bytes int) Keys {
	return newKeys(harness.ChargeResponse(bytes), `"headers":[["Content-Type","application/json"]],`)
}

// NewNoiseKeys is like NewKeys, but the responses are random characters and have no headers.
func NewNoiseKeys(bytes int) Keys { return newKeys(harness.Noise(bytes), "") }

func newKeys(body *harness.Pattern, headers string) Keys {
	return Keys{data: harness.NewData(), body: body, escaped: body.Escaped(), headers: headers}.Keep(onced.DefaultRetention)
}

// Keep returns the same keys with another retention.
func (k Keys) Keep(retention time.Duration) Keys {
	k.Retention = func(int) time.Duration { return retention }
	return k
}

// From returns the same kind of keys, but those of data.
func (k Keys) From(data harness.Data) Keys {
	k.data = data
	return k
}

// Key returns key i.
func (k Keys) Key(i int) string { return k.data.Key(i) }

// appendReserve appends the fields of a reserve, without braces. Its owner allows it to be repeated.
func (k Keys) appendReserve(b []byte, i int, ownerPrefix string) []byte {
	b = k.data.Append(append(b, `"fingerprint":"`...), harness.Fingerprint, i)
	b = k.data.Append(append(append(b, `","owner":"`...), ownerPrefix...), harness.Owner, i)
	if k.Tombstone > 0 {
		b = append(strconv.AppendInt(append(b, `","tombstone":"`...), k.Tombstone.Milliseconds(), 10), "ms"...)
	}
	return append(strconv.AppendInt(append(b, `","retention":"`...), k.Retention(i).Milliseconds(), 10), `ms"`...)
}

// appendNew is like appendReserve, for a key that c does not expect to be replayed.
func (k Keys) appendNew(c *Client, b []byte, i int) []byte {
	if c.Guarded {
		b = k.data.Append(append(b, `"once_per":{"label":"order","name":"POST /orders/{}/pay"},"labels":{"order":"`...), harness.OrderBody, i)
		b = append(b, `"},`...)
	}
	return k.appendReserve(b, i, "")
}

// appendComplete appends the fields of a complete, without braces.
func (k Keys) appendComplete(b []byte, i int, token int64) []byte {
	b = strconv.AppendInt(append(b, `"token":`...), token, 10)
	b = append(append(b, `,"response":{"status":201,`...), k.headers...)
	return append(k.appendBody(b, i), '}')
}

func (k Keys) appendBody(b []byte, i int) []byte {
	return append(k.data.Append(append(b, `"body":"`...), k.escaped, i), '"')
}

// call sends the fields, which follow an opening brace, and returns the response.
func (c *Client) call(key, verb string, fields []byte, want int) ([]byte, error) {
	c.buffer = append(fields, '}')
	status, raw, err := c.post("/v1/keys/"+key+"/"+verb, c.buffer)
	if err == nil && status != want {
		err = fmt.Errorf("%s: status %d: %.200s", verb, status, raw)
	}
	return raw, err
}

// begin returns the client's buffer with the beginning of a request's body.
func (c *Client) begin(text string) []byte { return append(c.buffer[:0], text...) }

// Pair reserves key i, which must be unused, and completes it.
func (k Keys) Pair(c *Client, i int) (err error) {
	c.useLeader()
	key := k.Key(i)
	var fields []byte
	if !c.Pays {
		fields = k.appendNew(c, c.begin("{"), i)
	} else if fields, err = k.askAboutOrder(c, key, i); err != nil {
		return err
	}
	raw, err := c.call(key, "reserve", fields, fasthttp.StatusCreated)
	c.findLeader()
	if err != nil {
		return err
	}
	if c.results = scanResults(c.results[:0], raw, 1); len(c.results) != 1 {
		return fmt.Errorf("reserve: unexpected response: %.200s", raw)
	}
	_, err = c.call(key, "complete", k.appendComplete(c.begin("{"), i, c.results[0].token), fasthttp.StatusOK)
	c.findLeader()
	return err
}

// Replay reserves key i, which must be completed, and verifies the replayed response. The client
// stays at its node, because every node can replay.
func (k Keys) Replay(c *Client, i int) error {
	raw, err := c.call(k.Key(i), "reserve", k.appendReserve(c.begin("{"), i, ""), fasthttp.StatusOK)
	if err == nil && !(bytes.Contains(raw, []byte(`"replayed":true`)) && bytes.Contains(raw, k.appendBody(c.buffer[:0], i))) {
		err = fmt.Errorf("%s was not replayed with the stored response", k.Key(i))
	}
	return err
}

// Remembered reserves key i, whose record must have ended, and verifies that it is refused with key_expired.
func (k Keys) Remembered(c *Client, i int) error {
	raw, err := c.call(k.Key(i), "reserve", k.appendReserve(c.begin("{"), i, ""), fasthttp.StatusConflict)
	if err == nil && !bytes.Contains(raw, []byte(onced.CodeKeyExpired)) {
		err = fmt.Errorf("%s was refused for another reason: %.200s", k.Key(i), raw)
	}
	return err
}

// Reuse reserves key i for another request, which succeeds only after the key has expired.
func (k Keys) Reuse(c *Client, i int) error {
	_, err := c.call(k.Key(i), "reserve", c.begin(`{"fingerprint":"another"`), fasthttp.StatusCreated)
	return err
}

// batchRetries is how often a client retries the operations of a batch that a busy node has
// rejected.
const batchRetries = 50

// BatchSize is the number of keys in a batch.
const BatchSize = 100

// Batch reserves the keys of batch i with one call and completes them with another one.
func (k Keys) Batch(c *Client, i int) error {
	c.useLeader()
	first := i * BatchSize
	var keys [BatchSize]string
	var tokens [BatchSize]int64
	err := c.batch(fasthttp.StatusCreated, tokens[:], func(b []byte, i int) []byte {
		keys[i] = k.Key(first + i)
		return k.appendNew(c, append(append(append(b, `"op":"reserve","key":"`...), keys[i]...), `",`...), first+i)
	})
	if err != nil {
		return err
	}
	return c.batch(fasthttp.StatusOK, tokens[:], func(b []byte, i int) []byte {
		return k.appendComplete(append(append(append(b, `"op":"complete","key":"`...), keys[i]...), `",`...), first+i, tokens[i])
	})
}

// batch sends an operation for each token and sets the tokens to those that it receives.
func (c *Client) batch(want int64, tokens []int64, appendFields func(b []byte, i int) []byte) error {
	pending := make([]int, len(tokens))
	for i := range pending {
		pending[i] = i
	}
	for try := 0; len(pending) > 0; try++ {
		b := c.begin(`{"operations":[`)
		for _, i := range pending {
			b = append(appendFields(append(b, '{'), i), "},"...)
		}
		c.buffer = append(b[:len(b)-1], "]}"...)
		status, raw, err := c.post("/v1/batch", c.buffer)
		c.findLeader()
		if err != nil {
			return err
		}
		if c.results = scanResults(c.results[:0], raw, 2); status != fasthttp.StatusOK || len(c.results) != len(pending) {
			return fmt.Errorf("batch: status %d: %.200s", status, raw)
		}
		var rejected []int
		for j, r := range c.results {
			switch {
			case r.status == want:
				tokens[pending[j]] = r.token
			case r.status == fasthttp.StatusServiceUnavailable && try < batchRetries:
				rejected = append(rejected, pending[j])
			default:
				return fmt.Errorf("an operation in a batch has the status %d, expected %d", r.status, want)
			}
		}
		if pending = rejected; len(pending) > 0 {
			time.Sleep(200 * time.Millisecond)
		}
	}
	return nil
}
