// The orders of the client in memory. The Go package fsm is the reference.
'use strict'

const { OncedError } = require('./errors.cjs')
const { isIdle } = require('./memory-guards.cjs')

/** @import { Entry } from './memory.cjs' */

/**
 * @typedef {object} MemoryOrder
 * @property {string} name
 * @property {{ id: string, token: number }} [question] the open one, and the record that has it
 * @property {(() => void)[]} waiters
 */

/** @type {(order: MemoryOrder) => void} */
function endQuestion(order) {
  order.question = undefined
  for (const wake of order.waiters.splice(0)) wake()
}

/** @type {(code: string, retry?: string) => Error} */
function orderRefusal(code, retry) {
  const detail = code === 'guard_already_done' ? 'The order is already paid.' : 'It is not known yet whether the order is paid.'
  return Object.assign(new OncedError(code, `${detail} This request was not started.`, { retry }), { fromNode: true })
}

/**
 * Compares the result of a lookup with the records of its order. It changes nothing.
 * @param {Entry[]} entries
 * @param {string} status
 * @param {boolean} proof
 * @returns {{ code?: string, settled: Entry[] }} the refusal, and the records that the status changes
 */
function judgeOrder(entries, status, proof) {
  const standing = entries.filter(entry => !entry.record.declined && entry.record.order_status !== 'failed' && !isIdle(entry))
  if (standing.some(({ record }) => record.state === 'in_progress')) return { code: 'guard_in_progress', settled: [] }
  const open = standing.filter(entry => entry.record.state === 'unknown' && !entry.isResumable)
  if (status === 'paid') return { code: 'guard_already_done', settled: open }
  if (status !== 'unpaid' && status !== 'failed') return { code: 'guard_in_progress', settled: [] }
  const successes = standing.filter(({ record }) => record.state === 'completed')
  const settled = [...open, ...status === 'failed' ? successes : []].filter(entry => proof && entry.hasProof)
  if (settled.length === standing.length) return { settled }
  return { code: successes.some(entry => !settled.includes(entry)) ? 'guard_already_done' : 'guard_outcome_unknown', settled }
}

/**
 * Returns the question that precedes the payment of a named operation, or undefined if that step can start.
 * @param {Entry} operation
 * @param {string} step
 * @param {string} [status] the answer
 * @returns {object | undefined}
 */
function passPayment(operation, step, status) {
  const { record: { attempt, token }, steps = [], payment } = operation
  if (payment !== step && [...steps].some(({ record }) => record.step?.name === payment && !record.declined)) {
    throw new OncedError('invalid_request', 'an earlier step with pays was not declined', { retry: 'stop' })
  }
  if (attempt > 1) {
    if (status === 'paid') operation.canceled ??= 'The order was paid in another way.'
    if (operation.isReplaced) operation.canceled ??= 'A newer request for this order has replaced this one.'
    if (operation.canceled) {
      operation.record.steps = [...new Set(operation.record.steps).add(step)] // A later attempt passes it on its way to an undo.
      throw new OncedError('payment_canceled', `${operation.canceled} This request has charged nothing.`)
    }
    if (!status) return { order: true, token, within: '10s' }
    if (status !== 'unpaid' && status !== 'failed') throw orderRefusal('guard_in_progress')
  }
  operation.payment = step
}

module.exports = { endQuestion, judgeOrder, orderRefusal, passPayment }
