// Package explain serves a page for each error code. The pages tell a person, such as someone whose
// payment has failed, what happened, whether it is safe to try again, and with which key. Both the HTTP
// API and the gateway serve them, and the "type" of an error links to its page.
package explain

import (
	"bytes"
	_ "embed"
	"fmt"
	"html/template"
	"net/http"
	"strconv"
	"strings"

	"github.com/onced/onced"
)

//go:embed problems.html
var problemsHTML string

var problemsTemplate = template.Must(template.New("problems").Parse(problemsHTML))

// entry is the explanation of a code, for the template.
type entry struct {
	onced.CodeInfo
	explanation
	Index string // the path of the list of codes
	Path  string
}

// Advice returns the usual values of "retry" in an error with this code.
func (e entry) Advice() string {
	if e.Code == onced.CodeOutcomeUnknown || e.Code == onced.CodeGuardUnknown {
		return string(onced.RetrySameKey + ", then " + onced.RetryStop)
	}
	return string(e.Retry)
}

// One sends the page for code. path is the path of the list of codes, with a trailing slash. It returns
// false and sends nothing if the code is unknown.
func One(w http.ResponseWriter, r *http.Request, path string, code onced.Code) bool {
	info := code.Info()
	if info.Code != code {
		return false
	}
	send(w, r, path, info)
	return true
}

// All sends a page that explains all codes. path is its path, with a trailing slash.
func All(w http.ResponseWriter, r *http.Request, path string) {
	send(w, r, path, onced.Codes...)
}

func send(w http.ResponseWriter, r *http.Request, path string, infos ...onced.CodeInfo) {
	var entries []entry
	for _, info := range infos {
		entries = append(entries, entry{info, explanations[info.Code], path, path + string(info.Code)})
	}
	var body bytes.Buffer
	contentType := "text/html; charset=utf-8"
	if prefersText(r.Header["Accept"]) {
		contentType = "text/plain; charset=utf-8"
		for _, e := range entries {
			fmt.Fprintf(&body, "%s\n%s (HTTP %d, retry: %s)\n\nWhat happened?\n  %s\n\nIs it safe to try again?\n  %s\n\nWith which key?\n  %s\n\n",
				e.Title, e.Code, e.Status, e.Advice(), e.Happened, e.Again, e.Key)
		}
	} else if err := problemsTemplate.Execute(&body, entries); err != nil {
		panic(err)
	}
	h := w.Header()
	h.Set("Content-Type", contentType)
	h.Set("Content-Length", strconv.Itoa(body.Len()))
	h.Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'")
	h.Set("Cache-Control", "max-age=3600")
	h.Set("Vary", "Accept")
	_, _ = w.Write(body.Bytes())
}

// prefersText reports whether the client accepts plain text but not HTML.
func prefersText(accept []string) bool {
	all := strings.ToLower(strings.Join(accept, ","))
	return strings.Contains(all, "text/plain") && !strings.Contains(all, "text/html")
}

// explanation answers the questions that a person has after an error. The texts are also in docs/errors.md, so run
// scripts/reference after changing them.
type explanation struct {
	Happened string // What happened?
	Again    string // Is it safe to try again?
	Key      string // With which key?
}

const (
	sameKey = "The same key. With another key, the operation could run twice."
	noKey   = "None. Do not send this request again."
)

var explanations = map[onced.Code]explanation{
	onced.CodeKeyRequired: {
		"The request has no idempotency key, but this operation requires one. Nothing was started.",
		"Yes, after you have added a key.",
		"A new key for each operation, for example a random UUID. Use the same key for all retries of that operation.",
	},
	onced.CodeKeyInvalid: {
		"The idempotency key is invalid, for example because it is empty, too long, or sent twice. Nothing was started.",
		"Yes, after you have corrected the key.",
		"A valid key. Use it for all retries of the operation.",
	},
	onced.CodeInvalidRequest: {
		"The request is invalid, or a part of it is missing. The error's detail says what is wrong. This request started nothing.",
		`Yes, after you have corrected the request. If the error says "retry": "same_key", send it again without a change.`,
		sameKey,
	},
	onced.CodeUnauthenticated: {
		"The request has no valid credentials. Nothing was started.",
		"Yes, with valid credentials.",
		sameKey,
	},
	onced.CodeForbidden: {
		"The credentials do not allow this request. Nothing was started.",
		"Only with credentials that allow it.",
		sameKey,
	},
	onced.CodeKeyNotFound: {
		"The key has no record. It was never used, it was released, or its record has expired.",
		"Yes, but you get the same error until someone uses the key.",
		sameKey,
	},
	onced.CodeRequestInProgress: {
		"The first request with this key is still running. This request started nothing.",
		"Yes. Wait for the time in Retry-After. After the first request has finished, you get its response.",
		sameKey,
	},
	onced.CodeConflict: {
		"The key was already used for a different request. This request started nothing.",
		`Not without a change. If you are retrying the earlier request, send exactly the same content. If the error says "retry": "stop", do not send it again, even with a new key, until someone has checked what the earlier request did.`,
		"The same key to retry the earlier request. Use a new key only for a new operation.",
	},
	onced.CodeOutcomeUnknown: {
		"The operation was started, but it is not known whether it happened. For example, a payment may or may not have gone through. To be safe, the operation does not run again until this is known.",
		`Yes, if the error says "retry": "same_key". Wait for the time in Retry-After. You get the result as soon as it is known. No, if it says "retry": "stop". Someone must first check whether the operation happened.`,
		"The same key. With another key, the operation could happen twice.",
	},
	onced.CodeKeyExpired: {
		"The key was used before, and its response is no longer stored. This request started nothing.",
		"No. The first request with this key was processed. Find its result in the application.",
		"None. Use a new key only for a new operation.",
	},
	onced.CodeStaleToken: {
		"The caller no longer holds the reservation: another attempt has taken over, or this one has ended. This call changed nothing, but an earlier copy of it may have taken effect.",
		"No. Stop the operation and check what happened. If you start another attempt, use a new owner for it.",
		noKey,
	},
	onced.CodeAlreadyCompleted: {
		"The operation is already completed, and its record cannot be changed.",
		"No. To get the stored response, reserve the key again.",
		noKey,
	},
	onced.CodeResponseTooLarge: {
		"The operation's response is too large to store. The caller still holds the reservation.",
		`Yes. Complete the record with a smaller response, or without its body ("body_omitted": true).`,
		sameKey,
	},
	onced.CodeRequestTooLarge: {
		"The request is too large. This request started nothing.",
		"Only with a smaller request.",
		sameKey,
	},
	onced.CodeRateLimited: {
		"This account is sending too many requests. This request started nothing.",
		"Yes. Wait for the time in Retry-After. Operations that are already running are not affected.",
		sameKey,
	},
	onced.CodeQuotaExceeded: {
		"This account has too many idempotency keys in use. This request started nothing, and its key is still unused.",
		"Yes, after older keys have expired or the limit has been raised. Keys that are in use keep working.",
		sameKey,
	},
	onced.CodeResponseNotKept: {
		"The operation is done. It ran once, but its response was not kept, because it was too large, it was erased, or the service stores no responses for this request.",
		`There is usually no need to. Find the result in the application, for example in the list of payments. If the error says "retry": "same_key", the response cannot be loaded right now, so try again after the time in Retry-After.`,
		"Only the same key. With another key, the operation could run twice.",
	},
	onced.CodeUpstreamUnavailable: {
		"The service that runs the operation cannot be reached, keeps failing, or is too far behind. Nothing was started. onced itself is working.",
		"Yes. Wait for the time in Retry-After.",
		sameKey,
	},
	onced.CodeRouteChanged: {
		"The settings of a gateway's route have changed, so that the gateway might not recognize the retry of an earlier request. Nothing was started. Only gateways get this error.",
		"Yes, after an operator has corrected the gateway's settings or accepted the change.",
		sameKey,
	},
	onced.CodeStepNotExecuted: {
		"In an earlier attempt, this step did not happen, and the operation then started another step. Running the skipped step now could repeat or contradict the other step. Only the service that runs the operation gets this error.",
		"No. Continue the operation as if the step had been refused again.",
		noKey,
	},
	onced.CodeGuardInProgress: {
		"Another request for the same thing, such as a payment for the same order, is still running, or it is not known yet whether the order is paid. This request started nothing, and its key is still unused.",
		"Yes. Wait for the time in Retry-After. Whether your request then runs depends on how the other one ends.",
		sameKey,
	},
	onced.CodeGuardUnknown: {
		"Another request for the same thing, such as a payment for the same order, was interrupted and may have taken effect. This request started nothing, and its key is still unused.",
		`Yes, if the error says "retry": "same_key", because the outcome of the other request can still be settled automatically. No, if it says "retry": "stop". Someone must first check whether the other request took effect.`,
		sameKey,
	},
	onced.CodePending: {
		"The request is stored, but its operation has not ended yet. It continues even if you do nothing.",
		`Yes. Wait for the time in Retry-After, and send the request again to get the result. If the error says "retry": "stop", the operation waits for an operator, and a retry does not help.`,
		"The same key. A new key can cancel the payment of this request.",
	},
	onced.CodePaymentCanceled: {
		"The operation was interrupted, and has charged nothing. In the meantime, its order was paid in another way, a newer request for the order arrived, or too much time passed.",
		"No. Check the state of the order first.",
		"A new key, if the order is still unpaid.",
	},
	onced.CodeGuardDone: {
		"Another request for the same thing, such as a payment for the same order, has already been processed, or the order is paid. This request started nothing.",
		"No. Find the result in the application, for example on the page of the order. If the operation is meant to run a second time, an operator can allow that.",
		"No key helps. A new one is refused in the same way.",
	},
	onced.CodeUnavailable: {
		"onced, which makes sure that the operation does not run twice, is temporarily unavailable or overloaded. If you tried to start an operation, it was not started, unless it is a named operation, which may have been stored. Other calls, such as complete, may have taken effect.",
		"Yes. Wait for the time in Retry-After.",
		sameKey,
	},
}
