// A standard Response that says that its function has failed. It is treated like a thrown error, so it is never stored.
'use strict'

const { NotExecuted } = require('./errors.cjs')
const { headersOf, isResponse } = require('./fetched.cjs')
const { noteStatus } = require('./nesting.cjs')
const { outcomeOf } = require('./responses.cjs')

/** @import { Frame } from './nesting.cjs' */

/** @type {WeakMap<object, { frame: Frame, response: Response }>} what each error of checkResponse stands for */
const failedResponses = new WeakMap()

/**
 * Returns the outcome of a function that has returned a Response. Only its own Onced-Outcome says that nothing has happened.
 * A status, or the header of another service, can follow an effect.
 * @param {Response} response
 * @param {Frame} frame of the function
 * @returns {string}
 */
function outcomeOfResponse({ status, headers, url }, frame) {
  const report = headers.get('onced-outcome')
  const isFetched = Boolean(url)
  if (report === 'not-executed' && isFetched) return 'unknown'
  if (report !== null) return outcomeOf(status, report)
  if (status >= 200 && status < 400) return 'executed'
  const mayBeRunning = isFetched && status === 409
  const isResult = status >= 400 && outcomeOf(status) === 'executed' && !mayBeRunning && !frame.statuses.has(status)
  return isResult ? 'executed' : 'unknown'
}

/** @type {(value: unknown, frame: Frame) => unknown} returns the result of a function, unless it is a failure */
function checkResponse(value, frame) {
  if (!isResponse(value)) return value
  const outcome = outcomeOfResponse(value, frame)
  if (outcome === 'executed') return value
  const Failure = outcome === 'not-executed' ? NotExecuted : Error
  const error = new Failure(`the function returned a Response with the status ${value.status}`, { cause: value })
  failedResponses.set(error, { frame, response: value })
  throw error
}

/**
 * Returns the Response that checkResponse has replaced with an error, and throws any other error. The Response loses its
 * Onced-Outcome, which says nothing about the code around the call.
 * @param {any} error
 * @param {Frame} frame of the function
 * @returns {Response}
 */
function failedResponse(error, frame) {
  const failure = failedResponses.get(error)
  if (failure?.frame !== frame) throw error
  const { response, response: { status, statusText } } = failure
  noteStatus(status)
  if (!response.url && response.headers.get('onced-outcome') !== 'not-executed') return response
  const headers = new Headers(headersOf(response))
  if (!response.url) headers.delete('onced-outcome')
  return new Response(response.bodyUsed ? null : response.body, { status, statusText, headers })
}

module.exports = { checkResponse, failedResponse }
