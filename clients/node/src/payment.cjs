// The option pays (spec §3.19).
//
// The node takes the order, and decides what its status means. This module only runs the user's lookup, and repeats the
// reserve with the answer.
'use strict'

const { registerOrders } = require('./background.cjs')
const { OncedError, alreadyPaid } = require('./errors.cjs')
const { checkName, refuseFlaws } = require('./features.cjs')
const { lookupTime } = require('./limits.cjs')
const { maxQuestions } = require('./lookups.cjs')
const { parseDuration } = require('./options.cjs')
const { flawOfLabel, isPlainObject, labelText } = require('./subject.cjs')

/** @import { Backend, Log, PaymentField, Pays, Question, Refusal } from './types.cjs' */

const maxOrderParts = 4
const maxOrderInput = 16 << 10 // bytes
const observedLookupTime = 1000 // by which a lookup can delay a request that runs in any case
const orderStatuses = ['paid', 'unpaid', 'failed', 'pending']

/**
 * Returns the option pays with its defaults. Throws a TypeError if it is invalid.
 * @param {any} value
 * @param {boolean} hasRequest whether the order is a function of a request
 * @param {string[]} [more] the further fields that it can have
 * @returns {Pays | undefined}
 */
function readPays(value, hasRequest, more = ['lookupName']) {
  if (value === undefined) return undefined
  if (!isPlainObject(value)) throw new TypeError('onced: pays must be an object, as in { order, lookup }')
  const { order, lookup, proof = false, name = 'payment', ...others } = value
  const other = Object.keys(others).find(field => !more.includes(field))
  refuseFlaws([
    [other !== undefined, `pays has no field ${other}; expected ${['order, lookup, proof, name', ...more].join(', ')}`],
    [hasRequest && typeof order !== 'function', 'pays.order must be a function of the request, as in req => req.params.order'],
    [!hasRequest && typeof order === 'function', "pays.order is a function; once expects the order itself, such as 'A-1042'"],
    [typeof lookup !== 'function', `pays.lookup must be a function of the order that returns one of ${orderStatuses.join(', ')}`],
    [typeof proof !== 'boolean', 'pays.proof must be true or false'],
  ])
  const lookupName = others.lookupName === undefined ? undefined : checkName('pays.lookupName', others.lookupName)
  return { order, lookup, lookupName, proof, name: checkName('pays.name', name) }
}

/**
 * Returns the parts of an order as text. Throws an OncedError if one is invalid.
 * @param {unknown} order
 * @returns {string[]}
 */
function partsOfOrder(order) {
  const invalid = (/** @type {string} */ flaw) => new OncedError('invalid_request', `${flaw}; nothing was started`)
  const parts = Array.isArray(order) ? order : [order]
  if (parts.length === 0 || parts.length > maxOrderParts) throw invalid(`the order has ${parts.length} parts instead of 1 to ${maxOrderParts}`)
  return Array.from(parts, (part, i) => {
    const flaw = flawOfLabel(part)
    if (flaw) throw invalid(`${parts.length > 1 ? `part ${i + 1} of ` : ''}the order ${flaw}`)
    return labelText(part)
  })
}

/** Payment is the order that one operation pays. */
class Payment {
  /**
   * @param {Pays} pays whose order is a value
   * @param {string | undefined} account
   * @param {Log} log
   */
  constructor({ order, lookup, lookupName, proof, name, within }, account, log) {
    /** @type {PaymentField} for a reserve without an answer */
    this.field = { order: partsOfOrder(order), name, proof, within }
    const input = lookupName && JSON.stringify({ order, account }, (_, value) => typeof value === 'bigint' ? { bigint: `${value}` } : value)
    if (input && Buffer.byteLength(input) <= maxOrderInput) this.field.lookup = { name: lookupName, input }
    this.find = (/** @type {AbortSignal} */ signal) => lookup(order, { signal, account })
    this.log = log
  }

  /**
   * Reserves a key, and answers the questions about its order. It returns a question about the key.
   * @template {{ question?: Question }} Result
   * @param {number} wait
   * @param {(wait: number, pays: PaymentField, previous?: Result) => Promise<Result>} reserve makes one call, with a new owner
   * @returns {Promise<Result>}
   */
  async reserve(wait, reserve) {
    const waitUntil = performance.now() + wait
    let result = await reserve(wait, this.field)
    for (let late = 0; result.question?.order;) {
      if (wait === 0 && ++late > maxQuestions) {
        throw new OncedError('request_in_progress', 'the order has changed during each of its lookups', { retry_after: 1 })
      }
      const answer = { token: result.question.token, status: await this.status(parseDuration(result.question.within)) }
      wait = Math.max(waitUntil - performance.now(), 0)
      result = await reserve(wait, { ...this.field, answer }, result)
    }
    return result
  }

  /** @returns {Promise<PaymentField>} the field for an operation that runs in any case, and therefore gets no question */
  async observe() {
    return { ...this.field, answer: { status: await this.status(observedLookupTime) } }
  }

  /**
   * Is like observe, but throws the refusal of an order that may be paid. It needs no cluster.
   * @param {number} timeout of the operation
   * @returns {Promise<PaymentField>}
   */
  async admit(timeout) {
    const status = await this.status(lookupTime(timeout))
    if (status === 'unpaid' || status === 'failed') return { ...this.field, answer: { status } }
    if (status === 'paid') throw alreadyPaid()
    throw new OncedError('guard_in_progress', 'A payment of the order may still succeed.', { retry_after: 1 })
  }

  /**
   * Runs the lookup. After a failure, it logs the reason and returns "unknown".
   * @param {number} limit in milliseconds
   * @returns {Promise<string>}
   */
  async status(limit) {
    const controller = new AbortController()
    const { signal } = controller
    const aborted = new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)))
    const timer = setTimeout(() => controller.abort(new Error(`no result within ${limit} ms`)), limit)
    try {
      const status = await Promise.race([aborted, this.find(signal)])
      if (typeof status === 'string' && orderStatuses.includes(status)) return status
      const text = typeof status === 'string' ? JSON.stringify(status.slice(0, 40)) : status ? `a value of the type ${typeof status}` : status
      throw new TypeError(`it returned ${text}; expected one of ${orderStatuses.join(', ')}`)
    } catch (error) {
      // The first argument of console.error is a format, so it must not contain the order.
      this.log.error('onced: the lookup of an order failed:', JSON.stringify(this.field.order.join('/')), error)
      return 'unknown'
    } finally {
      clearTimeout(timer)
    }
  }
}

/**
 * Starts to settle the interrupted payments that have the lookupName and the name of pays.
 * @param {Backend} client
 * @param {Pays} pays
 * @param {Log} log
 * @returns {() => Promise<void>} stops it
 */
function lookUpOrders(client, pays, log) {
  /** @type {(question: Question, background?: AbortSignal) => Promise<void>} Errors are only logged, because the node asks again. */
  const handle = async (question, background) => {
    try {
      const { order, account } = JSON.parse(String(question.input), (_, value) => value?.bigint ? BigInt(value.bigint) : value)
      const status = await new Payment({ ...pays, order }, account, log).status(parseDuration(question.within))
      await client.answer(question, { order_status: status, proof: pays.proof }, { scope: question.scope, account }, background)
    } catch (error) {
      const isOutdated = /** @type {Refusal} */ (error).code === 'stale_token'
      if (!isOutdated && !background?.aborted) log.warn(`onced: storing the status of an order failed: ${error}`)
    }
  }
  const query = { name: checkName('pays.lookupName', pays.lookupName), scope: '', order: pays.name }
  return registerOrders({ client, query, lookup: { find: pays.lookup, log }, handle })
}

module.exports = { Payment, lookUpOrders, readPays }
