// The errors of onced.
'use strict'

/** The status, the advice, and the title of each error (spec §5.12). */
const codes = {
  idempotency_key_required: [400, 'fix', 'An idempotency key is required'],
  idempotency_key_invalid: [400, 'fix', 'The idempotency key is invalid'],
  invalid_request: [400, 'fix', 'The request is invalid'],
  unauthenticated: [401, 'fix', 'The credentials are missing or unknown'],
  forbidden: [403, 'fix', 'The credentials do not allow this request'],
  key_not_found: [404, 'fix', 'The key has no record'],
  request_in_progress: [409, 'same_key', 'The first request with this key is still running'],
  idempotency_conflict: [409, 'fix', 'The key was used for a different request'],
  outcome_unknown: [409, 'same_key', 'The operation may have happened'],
  key_expired: [409, 'stop', 'The key has expired'],
  stale_token: [409, 'stop', 'The caller no longer holds the reservation'],
  already_completed: [409, 'stop', 'The record is already completed'],
  response_not_kept: [409, 'stop', 'The operation is done, but its response was not kept'],
  step_not_executed: [409, 'stop', 'The operation has continued without this step'],
  guard_in_progress: [409, 'same_key', 'Another request for the same thing is still running'],
  guard_outcome_unknown: [409, 'same_key', 'Another request for the same thing may have taken effect'],
  guard_already_done: [409, 'stop', 'Another request for the same thing has already been processed'],
  operation_pending: [409, 'same_key', 'The request is stored, but its operation has not ended yet'],
  payment_canceled: [409, 'stop', 'The operation was interrupted, and will not make its payment'],
  response_too_large: [413, 'fix', 'The response is too large to store'],
  request_too_large: [413, 'fix', 'The request is too large'],
  rate_limited: [429, 'same_key', 'Too many requests'],
  quota_exceeded: [429, 'same_key', 'Too many idempotency keys are in use'],
  unavailable: [503, 'same_key', 'onced is temporarily unavailable'],
}

class OncedError extends Error {
  name = 'OncedError'
  /**
   * @param {string} code
   * @param {string} detail
   * @param {{ retry?: string, retry_after?: number }} [advice]
   */
  constructor(code, detail, { retry = codes[code][1], retry_after: retryAfter } = {}) {
    super(`${code}: ${detail}`)
    Object.assign(this, { code, detail, status: codes[code][0], retry, retryAfter })
  }
}

/** When errors were created, and when they left a call, by a counter. All copies of this file share it; see nesting.cjs. */
const errorTimes = process[Symbol.for('onced.errors')] ??= { now: 0, created: new WeakMap(), left: new WeakMap() }

/** The function of Client.once throws NotExecuted to say that nothing happened, so that it can run again. */
class NotExecuted extends Error {
  name = 'NotExecuted'
  constructor(...args) {
    super(...args)
    errorTimes.created.set(this, errorTimes.now)
  }
}

/** Returns the error for the first client. canChange says whether a retry can find out more. */
function outcomeUnknown(canChange) {
  const advice = canChange
    ? 'It does not run again until its outcome is known.'
    : 'Do not repeat it until it has been checked.'
  const error = new OncedError('outcome_unknown', `This operation may have happened. ${advice}`)
  return Object.assign(error, { status: 504, ...canChange ? { retryAfter: 1 } : { retry: 'stop' } })
}

/** @type {(isStopped: boolean) => OncedError} returns the error for a named operation that has not ended */
const operationPending = isStopped => isStopped
  ? new OncedError('operation_pending', 'The request is stored, and waits for a person. Do not send it again with a new key.', { retry: 'stop' })
  : new OncedError('operation_pending', 'The request is stored, and is being processed.', { retry_after: 1 })

/** @type {() => OncedError} */
const otherRequest = () => new OncedError('idempotency_conflict', 'the key was first used for a different request')

/** @type {() => OncedError} */
const alreadyPaid = () => new OncedError('guard_already_done', 'The order is already paid. Do not send this request again, even with a new key.')

/** @type {(code: unknown) => boolean} */
const isGuardCode = code => ['guard_in_progress', 'guard_outcome_unknown', 'guard_already_done'].includes(String(code))

/**
 * Reports whether an error is the refusal of a guard. It can be from another copy of this file.
 * @type {(error: any) => boolean}
 */
const isGuardRefusal = error => error?.name === 'OncedError' && isGuardCode(error.code)

/**
 * Returns the error for an operation that may have happened before it threw an error. The caller would take the refusal
 * of a guard for its own, which means that nothing ran and that its key is unused.
 * @param {unknown} error
 * @param {boolean} canChange see outcomeUnknown
 * @returns {unknown}
 */
const afterPossibleEffect = (error, canChange) => isGuardRefusal(error) ? Object.assign(outcomeUnknown(canChange), { cause: error }) : error

module.exports = {
  NotExecuted, OncedError, afterPossibleEffect, alreadyPaid, codes, errorTimes, isGuardCode, isGuardRefusal, operationPending,
  otherRequest, outcomeUnknown,
}
