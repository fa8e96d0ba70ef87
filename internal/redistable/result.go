package redistable

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// CheckResult returns an error if an application would not take result as the result of the operation that has stored
// marker in key. Most libraries then run the operation again.
func (l MarkerList) CheckResult(key string, marker, result []byte, now time.Time) error {
	pattern, _ := l.Find(marker)
	before, after := parseObject(marker), parseObject(result)
	if _, isMarker := l.Find(result); isMarker || bytes.Equal(marker, result) {
		return errors.New("the value says that the operation is in progress; expected the result that the application would have stored")
	}
	switch {
	case isPowertools(before):
		return checkPowertools(before, after, now)
	case isNodeIdempotency(key, before), before.text("status") == "IN_PROGRESS" && len(before) == 1 && after.text("status") == "COMPLETE":
		return checkNodeIdempotency(before, after)
	case pattern.Field != "" && after == nil:
		return errors.New("the value is not a JSON object like the marker, so the application could run the operation again; " +
			"expected the result that it would have stored")
	case pattern.Prefix != "" && len(result) == 0:
		return errors.New("the value is empty, so the application could run the operation again; expected the result that it would have stored")
	}
	return nil
}

// IsOfLibrary reports whether a value is a marker of Powertools for AWS Lambda or of node-idempotency.
func IsOfLibrary(key string, value []byte) bool {
	if !bytes.Contains(value, []byte("PROGRESS")) {
		return false
	}
	o := parseObject(value)
	return isPowertools(o) || isNodeIdempotency(key, o)
}

func isPowertools(marker object) bool {
	return marker.text("status") == "INPROGRESS" && marker["expiration"] != nil
}

// isNodeIdempotency also looks at the key, because the marker of a request without a body has only a status.
func isNodeIdempotency(key string, marker object) bool {
	return marker.text("status") == "IN_PROGRESS" && (marker["fingerPrint"] != nil || strings.HasPrefix(key, "node-idempotency:"))
}

// checkPowertools follows the versions for Python and TypeScript. They overwrite a record that they cannot read, that is
// not completed, or that has expired. Without data, the middleware for Middy has no response to return.
func checkPowertools(marker, result object, now time.Time) error {
	earliest, _ := strconv.ParseFloat(string(marker["expiration"]), 64)
	expiration, err := strconv.ParseFloat(string(result["expiration"]), 64)
	problem := ""
	switch {
	case result.text("status") != "COMPLETED":
		problem = `the value is not a JSON object with the status COMPLETED`
	case result["data"] == nil:
		problem = `the value has no data`
	case result["expiration"] != nil && (err != nil || expiration < earliest || expiration <= float64(now.Unix())):
		problem = `the expiration in the value has passed, is earlier than that of the marker, or is not a number`
	case marker["validation"] != nil && result.text("validation") != marker.text("validation"):
		return fmt.Errorf("the value has another validation than the marker, so Powertools would refuse the retries; expected %s",
			example(`"status":"COMPLETED","data":...`, marker, "validation"))
	default:
		return nil
	}
	return fmt.Errorf("%s, so Powertools could run the operation again; expected %s with the function's result as data "+
		"(for Python, its JSON in a string)", problem, example(`"status":"COMPLETED","data":...`, marker, "validation"))
}

// checkNodeIdempotency follows @node-idempotency/core, whose plugins run the handler unless they get a response.
func checkNodeIdempotency(marker, result object) error {
	problem := ""
	switch {
	case result.text("status") != "COMPLETE" || parseObject(result["response"]) == nil:
		problem = "the value is not a JSON object with the status COMPLETE and a response, so node-idempotency could run the operation again"
	case result.text("fingerPrint") != marker.text("fingerPrint"):
		problem = "the value has another fingerPrint than the marker, so node-idempotency would refuse the retries"
	default:
		return nil
	}
	return fmt.Errorf("%s; expected %s", problem,
		example(`"status":"COMPLETE","response":{"body":...,"additional":{"statusCode":201}}`, marker, "fingerPrint"))
}

// example returns a JSON object with the members, and with the marker's hash of the request if it has one.
func example(members string, marker object, hash string) string {
	if marker[hash] != nil {
		members += fmt.Sprintf(",%q:%.200q", hash, marker.text(hash))
	}
	return "{" + members + "}"
}
