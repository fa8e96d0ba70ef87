// Runs a function under a reservation, for Client.once and for steps.
'use strict'

const { types: is } = require('node:util')
const { completion } = require('./api.cjs')
const { limitTime } = require('./deadline.cjs')
const { NotExecuted, afterPossibleEffect, isGuardRefusal, outcomeUnknown } = require('./errors.cjs')
const { isResponse, keepBody } = require('./fetched.cjs')
const { callTimeout, within } = require('./limits.cjs')
const { markOfResult, withMark } = require('./marks.cjs')
const { ThrownRedirect } = require('./redirects.cjs')
const { responseOf, resultOf } = require('./results.cjs')

/** @import { Operation } from './operation.cjs' */
/** @import { Response } from './types.cjs' */

/**
 * Throws an error unless a value is a function that can be an operation.
 * @param {string} caller
 * @param {unknown} fn
 */
function checkFunction(caller, fn) {
  if (typeof fn !== 'function' || is.isGeneratorFunction(fn)) {
    throw new TypeError(`onced: ${caller} requires a function that does its work when it is called`)
  }
}

/** @type {(value: unknown) => unknown} returns a value unless it is code, such as the result of () => charge */
function checkResult(value) {
  if (typeof value !== 'function' && !is.isGeneratorObject(value)) return value
  throw new TypeError('onced: the result is a function or a generator, so its work may not have run')
}

/** @type {(value: unknown, response: Response) => unknown} returns a result as its replays will */
const asStored = (value, response) => response.body_omitted ? value : resultOf(/** @type {any} */ (completion)(response).response, response)

/** @type {(value: unknown, operation: Operation) => Promise<Response>} returns the response that stores a result */
async function encodeResult(value, { client, settings: { declined, log = client.log } }) {
  if (value instanceof ThrownRedirect) { // The option declined is not called for a redirect.
    const response = await encodeResult(value.value, /** @type {any} */ ({ client, settings: {} }))
    response.headers['onced-thrown'] = 'redirect'
    return response
  }
  if (!isResponse(value)) return withMark(responseOf(value), declined && await markOfResult(declined, value, log))
  await keepBody(value)
  const response = responseOf(value)
  if (!value.url && value.headers.get('onced-outcome') === 'declined') return withMark(response, 'declined')
  return withMark(response, declined && await markOfResult(declined, asStored(value, response), log))
}

/**
 * Returns the stored result of an operation, or runs fn and stores its result.
 * @param {Operation} operation
 * @param {(reservation: any) => unknown} fn
 * @returns {Promise<unknown>}
 */
async function perform(operation, fn) {
  const stored = await operation.reserve()
  if (stored) return operation.replay(stored.response)
  const { timeout, steps, onLapse } = operation.settings
  const endLimit = timeout ? limitTime(operation, timeout) : undefined
  let value
  operation.frame.mayHaveEffect = !steps
  try {
    value = checkResult(await fn(operation.reservation()))
  } catch (error) {
    // The refusal of an inner call says nothing about what fn did before it. With steps, their records do.
    const outcome = error instanceof NotExecuted || steps && isGuardRefusal(error) ? 'not-executed' : 'unknown'
    const stop = await operation.endSteps()
    await within(callTimeout, operation.record({ outcome, reason: operation.reasonOf(error) }))
    if (stop) throw stop.error
    if (steps && !operation.mayHaveRunBefore) throw error
    throw afterPossibleEffect(error, operation.canRecover || onLapse === 'retry')
  } finally {
    operation.frame.mayHaveEffect = false
    endLimit?.()
  }
  const stop = await operation.endSteps()
  const response = await encodeResult(value, operation)
  const result = await within(callTimeout, operation.record({ outcome: 'executed', response }))
  if (stop) throw stop.error
  if (result?.other) return operation.replay(result.other.response)
  if (!result?.recorded) throw outcomeUnknown(operation.canChange(result))
  return asStored(value, response)
}

module.exports = { asStored, checkFunction, checkResult, encodeResult, perform }
