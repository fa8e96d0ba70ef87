package clients

import (
	"fmt"
	"strconv"

	"github.com/valyala/fasthttp"

	"github.com/onced/onced/internal/harness"
)

// askAboutOrder takes the order of key i, and returns the fields of the reserve that answers "unpaid". The lookup takes no time.
func (k Keys) askAboutOrder(c *Client, key string, i int) ([]byte, error) {
	raw, err := c.call(key, "reserve", append(k.appendPays(c.begin("{"), i, "asks-"), '}'), fasthttp.StatusAccepted)
	c.findLeader()
	if err != nil {
		return nil, err
	}
	if c.results = scanResults(c.results[:0], raw, 2); len(c.results) != 1 {
		return nil, fmt.Errorf("reserve: unexpected question: %.200s", raw)
	}
	c.Lookups++
	b := append(k.appendPays(c.begin("{"), i, ""), `,"answer":{"status":"unpaid","token":`...)
	return append(strconv.AppendInt(b, c.results[0].token, 10), "}}"...), nil
}

// appendPays is like appendReserve. Its last field is pays, without the closing brace.
func (k Keys) appendPays(b []byte, i int, ownerPrefix string) []byte {
	b = append(k.appendReserve(b, i, ownerPrefix), `,"timeout":"30s","pays":{"proof":true,"order":"`...)
	return append(k.data.Append(b, harness.OrderBody, i), '"')
}
