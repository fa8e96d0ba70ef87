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

module.exports = { endQuestion, judgeOrder, orderRefusal }
