// Lookups ask the user's function whether an operation has happened.
//
// The node decides when to ask, lets one lookup run at a time, and knows whether "not found" counts yet. This module
// only runs the function, and sends an answer. Anything but a clear result or an explicit "not found" settles nothing.
'use strict'

const http = require('node:http')
const { types: is } = require('node:util')
const { NotExecuted, OncedError } = require('./errors.cjs')
const { isResponse } = require('./fetched.cjs')
const { lookupTime } = require('./limits.cjs')
const { markOf, markOfResult, shorten, toStore, withMark } = require('./marks.cjs')
const { Frame } = require('./nesting.cjs')
const { parseDuration } = require('./options.cjs')
const { outcomeOf, replayable } = require('./responses.cjs')
const { responseOf } = require('./results.cjs')

/** @import { Answer, Backend, Find, Log, Place, Question, Refusal, Response } from './types.cjs' */

const maxQuestions = 3 // of one call

/** Lookup is a user's function, and what the cluster knows about it. */
class Lookup {
  /**
   * @param {Find} find
   * @param {object} options
   * @param {Log} options.log
   * @param {string} [options.name] of those who look keys up in the background
   * @param {boolean} [options.byAccount]
   * @param {(found: unknown, isBackground: boolean) => Response} [options.encode] throws an error if a value is not a result
   * @param {(found: unknown) => unknown} [options.declined]
   */
  constructor(find, { log, name, byAccount = false, encode = responseOf, declined }) {
    this.find = find
    this.log = log
    this.name = name
    this.byAccount = byAccount
    this.encode = encode
    this.declined = declined
  }

  /**
   * Reserves a key, and answers the questions that come first.
   * @template {{ question?: Question }} Result
   * @param {Backend} client
   * @param {Place} place
   * @param {number} wait
   * @param {(wait: number, lookup: object) => Promise<Result>} reserve makes one call, with a new owner
   * @returns {Promise<Result>}
   */
  async reserve(client, place, wait, reserve) {
    const { account } = place
    const field = { name: this.name, account, by_account: this.byAccount || !account }
    const waitUntil = performance.now() + wait
    for (let asked = 0; asked < maxQuestions; asked++) {
      const result = await reserve(asked ? Math.max(waitUntil - performance.now(), 0) : wait, field)
      if (!result.question) return result
      await this.settle(client, { ...result.question, account })
    }
    throw new OncedError('outcome_unknown', 'lookups have not settled the outcome yet', { retry_after: 1 })
  }

  /**
   * Runs the function, and sends its answer. Errors are only logged, because the node asks again.
   * @param {Backend} client
   * @param {Question} question
   * @param {AbortSignal} [background] ends a lookup in the background
   * @returns {Promise<void>}
   */
  async settle(client, question, background) {
    const place = { scope: question.scope, account: question.account }
    let { answer } = await this.ask(question, background)
    while (!background?.aborted) {
      try {
        return void await client.answer(question, answer, place, background)
      } catch (error) {
        const { code } = /** @type {Refusal} */ (error)
        const shorter = ['response_too_large', 'invalid_request'].includes(code) && shorten(answer.response)
        if (code === 'stale_token' || background?.aborted) return // Someone else has settled the key, or will.
        if (!shorter) return this.log.warn(`onced: storing the result of a lookup failed: ${error}`)
        answer = { ...answer, response: shorter }
      }
    }
  }

  /**
   * Returns how an operation has ended whose response says that nothing has happened. Its handler has responded, so
   * "not found" counts at once.
   * @param {import('./operation.cjs').Operation} operation
   * @returns {Promise<import('./types.cjs').Ending>}
   */
  async verifyRelease({ id: { key, account, request }, attempt, settings }) {
    const { answer } = await this.ask({ key, account, request, attempt, within: `${lookupTime(Number(settings.timeout))}ms` })
    return { ...answer, outcome: answer.outcome === 'not_executed' ? 'not-executed' : answer.outcome }
  }

  /**
   * Runs the function. Returns the answer for the node, and the value that its response stands for.
   * @param {Omit<Question, 'scope' | 'token'>} question
   * @param {AbortSignal} [background]
   * @returns {Promise<{ answer: Answer, found?: unknown }>}
   */
  async ask({ key, account, request, attempt, within: limit }, background) {
    const controller = new AbortController()
    const { signal } = controller
    const abort = () => controller.abort(new Error(`no result within ${limit}`))
    const aborted = new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)))
    const timer = setTimeout(abort, parseDuration(limit))
    if (background) timer.unref()
    background?.addEventListener('abort', abort)
    try {
      const finding = new Frame().run(() => this.find({ key, account, request, attempt, signal }))
      const found = await Promise.race([aborted, finding])
      if (found === null) return { answer: { outcome: 'not_executed' } }
      const flaw = flawOfFinding(found)
      if (flaw) throw new TypeError(`it returned ${flaw}; return what it found, or null if the operation has not happened`)
      const response = this.encode(found, Boolean(background))
      const mark = await Promise.race([aborted, markOfResult(this.declined, found, this.log)])
      return { answer: { outcome: 'executed', response: withMark(response, mark) }, found }
    } catch (error) {
      if (error instanceof NotExecuted) return { answer: { outcome: 'not_executed' } }
      if (!background?.aborted) this.log.error(`onced: the lookup of the key ${JSON.stringify(key)} failed:`, error)
      return { answer: { outcome: 'unknown', reason: signal.aborted ? 'the lookup took too long' : 'the lookup failed' } }
    } finally {
      clearTimeout(timer)
      background?.removeEventListener('abort', abort)
    }
  }
}

/** @type {(found: any) => Response} A value that cannot be encoded could mean "nothing", so it does not settle a step. */
function foundStep(found) {
  const response = responseOf(found)
  if (!response.body_omitted) return response
  throw new TypeError('its result cannot be encoded as JSON; return plain data, or null if the step has not happened')
}

/**
 * Returns what a value is if it may as well mean "not found" or "failed", or undefined if it is a result.
 * @param {unknown} found
 * @returns {string | undefined}
 */
function flawOfFinding(found) {
  if (!found) return found === '' ? 'an empty string' : String(found)
  if (Array.isArray(found) && found.length === 0) return 'an empty array'
  const object = /** @type {Record<string, unknown>} */ (found)
  if (Object.getPrototypeOf(found) === Object.prototype && Object.keys(object).length === 0) return 'an empty object'
  if ([object.rows, object.data].some(list => Array.isArray(list) && list.length === 0)) return 'a search result without matches'
  const isOfAxios = object.config && object.request && typeof object.status === 'number'
  if (isOfAxios && (Number(object.status) >= 300 || flawOfFinding(object.data))) return 'an HTTP response without a result'
  if (typeof found === 'function' || typeof found === 'symbol' || is.isGeneratorObject(found)) return 'code instead of data'
  if (found instanceof Error || is.isNativeError(found)) return 'an error'
  return isResponse(found) ? 'the Response of fetch' : undefined
}

/**
 * Returns the response that the lookup of a middleware has found, as it is stored.
 * @param {any} found
 * @param {{ maxResponse: number, keepHeaders: string[], omitResponse?: boolean }} settings
 * @param {boolean} mayHaveLabels
 * @returns {Response}
 */
function foundResponse(found, settings, mayHaveLabels) {
  const { status, headers: given = {}, body = '', ...others } = Object.hasOwn(found, 'status') ? found : { status: 0 }
  if (!Number.isInteger(status) || status < 200 || status > 999 || Object.keys(others).length > 0) {
    throw new TypeError('it must return a response, such as { status: 201, body: charge }, or null')
  }
  /** @type {Response['headers']} */
  const headers = {}
  for (const [name, value] of given?.[Symbol.iterator] ? given : Object.entries(given ?? {})) {
    http.validateHeaderName(name) // Otherwise, every replay would fail.
    http.validateHeaderValue(name, value)
    headers[name.toLowerCase()] = value
  }
  if (status === 404 || outcomeOf(status, headers['onced-outcome']) !== 'executed') {
    throw new TypeError(`its response with status ${status} is not a result; return null if the operation has not happened`)
  }
  if (typeof body?.then === 'function' || body?.[Symbol.asyncIterator]) {
    throw new TypeError('its body is a promise or a stream; expected text, bytes, or a value for JSON')
  }
  const isJSON = typeof body !== 'string' && !is.isUint8Array(body)
  const flaw = Object.hasOwn(found, 'body') && typeof found.body !== 'string' && flawOfFinding(found.body)
  if (flaw) throw new TypeError(`its body is ${flaw}; return null if the operation has not happened`)
  if (isJSON) headers['content-type'] ??= 'application/json'
  const bytes = Buffer.from(isJSON ? JSON.stringify(body) : body)
  const response = { status, headers: replayable(headers, settings), body: bytes, body_omitted: bytes.length > settings.maxResponse }
  return toStore(response, markOf(status, headers['onced-outcome'], mayHaveLabels), settings)
}

module.exports = { Lookup, foundResponse, foundStep, maxQuestions }
