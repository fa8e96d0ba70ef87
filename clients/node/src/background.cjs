// Looks keys up and resumes named operations in the background, so that they end even if no client retries.
//
// The node hands each question to one of the processes that poll with the name and the scope of its record.
'use strict'

const { AsyncResource } = require('node:async_hooks')
const { setMaxListeners } = require('node:events')
const { checkName } = require('./features.cjs')
const { isSupervisor } = require('./hosting.cjs')
const { sleep } = require('./limits.cjs')
const { parseDuration } = require('./options.cjs')
const { awaitCalls } = require('./running.cjs')
const { shutdown } = require('./shutdown.cjs')

/** @import { Backend, Log, Question } from './types.cjs' */
/** @import { Lookup } from './lookups.cjs' */

/**
 * @typedef {object} Poller
 * @property {Backend} client
 * @property {{ name: string, scope: string, operations?: true }} query
 * @property {{ find: unknown, log: Log }} lookup has the user's function; older copies of this file read it
 * @property {(question: Question, signal?: AbortSignal) => Promise<void>} handle
 * @property {boolean} [polls] By default, a process polls unless it is a supervisor.
 */

/** @typedef {Poller & { id: string, owners: WeakSet<object>, stop(): void, close(): Promise<void> }} Registration */

const lookupPolling = { noun: 'lookup', slots: 8, firstPause: 0, maxPause: 30_000 }
// The first pause lets the service finish its start.
const resumePolling = { noun: 'operation', slots: 16, firstPause: 1000, maxPause: 5000 }

/** @type {Set<Registration>} the open ones of all copies of this file in the process */
const registrations = /** @type {any} */ (process)[Symbol.for('onced.lookups')] ??= new Set()

/** An operation can be registered during a request, whose AsyncLocalStorage its resumes must not see. */
const startupContext = new AsyncResource('onced')

/**
 * Starts to answer the questions for a lookup's name.
 * @param {Backend} client
 * @param {Lookup} lookup
 * @param {string} scope
 * @returns {() => Promise<void>} stops it
 */
function register(client, lookup, scope) {
  const query = { name: checkName('the name of a lookup', lookup.name), scope }
  return startPoller({ client, query, lookup, handle: (question, signal) => lookup.settle(client, question, signal) }, lookupPolling).close
}

/** @type {(poller: Poller) => Registration} starts to resume the operations with a name */
function registerResumes(poller) {
  return startupContext.runInAsyncScope(() => startPoller({ ...poller, query: { ...poller.query, operations: true } }, resumePolling))
}

/** @type {(poller: Poller, polling: typeof lookupPolling) => Registration} */
function startPoller(poller, polling) {
  const { client, lookup, query: { name, scope, operations } } = poller
  const id = JSON.stringify([client.realm, name, scope]) + (operations ? polling.noun : '')
  // Each function would get the keys of the other one.
  if ([...registrations].some(other => other.id === id && other.lookup.find !== lookup.find)) {
    throw new TypeError(`onced: another function already has the ${polling.noun} name ${JSON.stringify(name)} in this scope; ` +
      'give each function its own name, or close the first one')
  }
  const controller = new AbortController()
  setMaxListeners(2 * polling.slots, controller.signal)
  const stop = () => {
    registrations.delete(registration)
    controller.abort()
  }
  const close = async () => {
    stop()
    await awaitCalls(registration)
  }
  const registration = { ...poller, id, stop, close, owners: new WeakSet() }
  registration.owners.add(registration).add(client)
  registrations.add(registration)
  if (poller.polls !== false) poll(registration, polling, controller.signal)
  return registration
}

/** @type {(client: unknown) => Registration[]} */
const pollersOf = client => [...registrations].filter(registration => registration.client === client)

/**
 * Asks for questions, and handles them, until the signal is aborted. It does not keep the process alive.
 * @param {Poller} poller
 * @param {typeof lookupPolling} polling
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
async function poll(poller, { noun, slots, firstPause, maxPause }, signal) {
  const { client, query, lookup: { log }, handle } = poller
  /** @type {Set<Promise<unknown>>} */
  const running = new Set()
  for (let pause = firstPause, failures = 0; client.questions;) {
    await sleep(pause, true)
    while (!poller.polls && isSupervisor() && !signal.aborted) await sleep(resumePolling.firstPause, true)
    if (running.size >= slots) await Promise.race(running)
    if (signal.aborted || shutdown.isStopping()) return
    try {
      const { questions, poll_after: after } = await client.questions({ ...query, limit: slots - running.size }, signal)
      if (signal.aborted || shutdown.isStopping()) return
      for (const question of questions ?? []) {
        /** @type {Promise<unknown>} */
        const task = Promise.allSettled([handle(question, signal)]).then(() => running.delete(task))
        running.add(task)
      }
      failures = 0
      pause = Math.min(parseDuration(after), lookupPolling.maxPause)
    } catch (error) {
      if (signal.aborted) return
      if (failures === 0) {
        log.warn(`onced: the background ${noun}s of ${JSON.stringify(query.name)} have paused; check that the ` +
          `nodes are up, and upgrade them if they do not know ${noun}s: ${error}`)
      }
      pause = Math.min(500 * 2 ** failures++, maxPause)
    }
  }
}

module.exports = { pollersOf, register, registerResumes }
