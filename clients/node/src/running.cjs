// Keeps track of the running calls and resumes of named operations, so that a shutdown can wait for them.
'use strict'

const { AsyncLocalStorage } = require('node:async_hooks')
const { setImmediate: nextTurn } = require('node:timers/promises')
const { within } = require('./limits.cjs')
const { shutdown } = require('./shutdown.cjs')

/**
 * @typedef {object} RunningCall
 * @property {WeakSet<object>} owners the registrations and the clients whose close waits for it
 * @property {number} timeout the longest one of the operation and its steps so far
 * @property {(what: string) => void} warn
 * @property {Promise<unknown>} [ended]
 * @property {boolean} [isClosing] Its function has called close.
 */

/** How long close waits in addition to the timeout. */
const closeMargin = 30_000

/** @type {{ calls: Set<RunningCall>, enclosing: AsyncLocalStorage<RunningCall[]> }} shared by all copies of this file */
const inFlight = /** @type {any} */ (process)[Symbol.for('onced.running')] ??= { calls: new Set(), enclosing: new AsyncLocalStorage() }

/** @returns {RunningCall[]} the running calls whose function has led to this code */
const enclosingCalls = () => inFlight.enclosing.getStore()?.filter(call => inFlight.calls.has(call)) ?? []

/** @type {(call: RunningCall, result: Promise<unknown>) => Promise<unknown>} counts a call as running until it has its result */
async function trackCall(call, result) {
  inFlight.calls.add(call)
  call.ended = Promise.allSettled([result]).then(async () => {
    await nextTurn() // The caller can send its response before the process exits.
    inFlight.calls.delete(call)
    shutdown.end(call)
  })
  return result
}

/** @type {(call: RunningCall, fn: () => unknown) => unknown} runs the user's function for a call */
function runInside(call, fn) {
  shutdown.begin(call)
  return inFlight.enclosing.run([...enclosingCalls(), call], fn)
}

/** @type {(owner?: object) => Promise<void>} waits for the calls of an owner, or for all, but not for those that start later */
async function awaitCalls(owner) {
  const start = performance.now()
  const own = enclosingCalls()
  const awaited = [...inFlight.calls].filter(call => !owner || call.owners.has(owner))
  for (const call of own) call.isClosing = true // Such calls wait neither for themselves nor for each other.
  for (;;) {
    const calls = awaited.filter(call => inFlight.calls.has(call) && !(own.length > 0 && call.isClosing))
    const left = start + Math.max(...calls.map(call => call.timeout)) + closeMargin - performance.now()
    if (left <= 0) return calls.forEach(call => call.warn('is still running, but close has reached its time limit'))
    await within(left, Promise.all(calls.map(call => call.ended)))
  }
}

module.exports = { awaitCalls, enclosingCalls, runInside, trackCall }
