package explain

import "github.com/onced/onced"

// explanation answers the questions that a person has after an error.
type explanation struct {
	Happened string // What happened?
	Again    string // Is it safe to try again?
	Key      string // With which key?
}

const (
	sameKey = "The same key. It guarantees that the operation does not run twice."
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
		"Yes. The result stays the same until someone uses the key.",
		sameKey,
	},
	onced.CodeRequestInProgress: {
		"The first request with this key is still running. This request started nothing.",
		"Yes. Wait for the time in Retry-After. After the first request has finished, you get its response.",
		sameKey,
	},
	onced.CodeConflict: {
		"The key was already used for a different request. This request started nothing.",
		"Not without a change. If you are retrying the earlier request, send exactly the same content.",
		"The same key for the earlier request. A new key only for a new operation.",
	},
	onced.CodeOutcomeUnknown: {
		"The operation was started, but it is not known whether it happened. For example, a payment may or may not have gone through. To be safe, the operation does not run again until this is known.",
		`Yes, if the error says "retry": "same_key". Wait for the time in Retry-After. You get the result as soon as it is known. No, if it says "retry": "stop". Someone must first check whether the operation happened.`,
		"The same key. With another key, the operation could happen twice.",
	},
	onced.CodeKeyExpired: {
		"The key was used before, and its response is no longer stored. This request started nothing.",
		"No. The operation is done.",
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
		"There is no need to. Look up the result in the application, for example in the list of payments.",
		noKey,
	},
	onced.CodeUpstreamUnavailable: {
		"The gateway cannot reach the service that runs the operation, for example because the service is restarting. Nothing was started. onced itself is working.",
		"Yes. Wait for the time in Retry-After.",
		sameKey,
	},
	onced.CodeRouteChanged: {
		"A gateway identifies requests in another way than the cluster expects, so it could miss the keys that are in use. Nothing was started. Only gateways get this error.",
		"Yes, after an operator has corrected the gateway's settings or accepted the change.",
		sameKey,
	},
	onced.CodeStepNotExecuted: {
		"In an earlier attempt, this step did not happen, and the operation then started another step. Running it now could repeat or contradict that one. Only the service that runs the operation gets this error.",
		"No. Continue the operation as if the step had been refused again.",
		noKey,
	},
	onced.CodeGuardInProgress: {
		"Another request for the same thing, such as a payment for the same order, is still running, or it is not known yet whether the order is paid. This request started nothing, and its key is still unused.",
		"Yes. Wait for the time in Retry-After. Whether it runs then depends on how the other request ends.",
		sameKey,
	},
	onced.CodeGuardUnknown: {
		"Another request for the same thing, such as a payment for the same order, was interrupted and may have taken effect. This request started nothing, and its key is still unused.",
		`While "retry" is "same_key", yes: the outcome can still be settled automatically. After "stop", someone must check the other request first.`,
		sameKey,
	},
	onced.CodePending: {
		"The request is stored, but its operation has not ended yet. It continues even if you do nothing.",
		"Yes, after the time in Retry-After, to get the result. If the advice is stop, the operation waits for a person.",
		"The same key. A new key can cancel the payment of this request.",
	},
	onced.CodePaymentCanceled: {
		"The operation was interrupted, and has charged nothing. Its order was paid or requested again meanwhile, or too much time has passed.",
		"No. Check the state of the order first.",
		"A new key, if the order is still unpaid.",
	},
	onced.CodeGuardDone: {
		"Another request for the same thing, such as a payment for the same order, has already been processed, or the order is paid. Nothing was started now.",
		"No. Look up the result in the application, for example on the page of the order. If a second one is intended, an operator can allow it.",
		"No key helps. A new one is refused in the same way.",
	},
	onced.CodeUnavailable: {
		"onced, which makes sure that the operation does not run twice, is temporarily unavailable or overloaded. If you tried to start an operation, it was not started. Other calls, such as complete or the call of a named operation, may have taken effect.",
		"Yes. Wait for the time in Retry-After.",
		sameKey,
	},
}
