// Looks keys and orders up, and resumes named operations in the background, so that they end even if no client retries.
//
// The node hands each question to one of the processes that poll with the name and the scope of its record.
'use strict'

const { setMaxListeners } = require('node:events')
const { detached } = require('./detached.cjs')
const { checkName } = require('./features.cjs')
const { hasProtected, isSupervisor } = require('./hosting.cjs')
const { sleep } = require('./limits.cjs')
const { parseDuration } = require('./options.cjs')
const { isRerun, originOf } = require('./reload.cjs')
const { awaitCalls } = require('./running.cjs')
const { delayServers } = require('./servers.cjs')
const { shutdown } = require('./shutdown.cjs')

/** @import { Backend, Log, Question } from './types.cjs' */
/** @import { Lookup } from './lookups.cjs' */

/**
 * @typedef {object} Poller
 * @property {Backend} client
 * @property {{ name: string, scope: string, operations?: true, order?: string }} query
 * @property {{ find: Function, log: Log }} lookup has the user's function; older copies of this file read it
 * @property {(question: Question, signal?: AbortSignal) => Promise<void>} handle
 * @property {(...args: any[]) => Promise<any>} [call] serves the callers of an operation, also those of the registrations that it replaces
 * @property {boolean} [polls] By default, a process polls unless it is a supervisor.
 */

/**
 * @typedef {Poller & { id: string, origin: import('./reload.cjs').Origin, owners: WeakSet<object>, replacedBy?: Registration,
 *   stop(): void, close(): Promise<void> }} Registration
 */

const lookupPolling = { noun: 'lookup', slots: 8, firstPause: 0, maxPause: 30_000 }
// The first pause lets the service finish its start.
const resumePolling = { noun: 'operation', slots: 16, firstPause: 1000, maxPause: 5000 }

/** @type {Set<Registration>} the open ones of all copies of this file in the process */
const registrations = /** @type {any} */ (process)[Symbol.for('onced.lookups')] ??= new Set()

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

/** @type {(poller: Poller) => () => Promise<void>} is like register, for orders */
const registerOrders = poller => startPoller(poller, lookupPolling).close

/**
 * Returns the registration that serves the callers of another one. In a build of Next.js, each copy keeps its callers,
 * because it could be a different function with the same steps.
 * @type {(registration: Registration) => Registration}
 */
function servingFor(registration) {
  while (registration.replacedBy && !registration.origin.steps) registration = registration.replacedBy
  return registration
}

/** Makes the servers close all named operations after a signal. Each call repeats it, because a handler can be added later. */
const joinShutdown = () => delayServers(() => {
  for (const registration of registrations) if (registration.query?.operations) registration.stop?.()
  return awaitCalls()
})

/** @type {(poller: Poller) => Registration} starts to resume the operations with a name */
function registerResumes(poller) {
  joinShutdown()
  // An operation can be registered during a request, whose AsyncLocalStorage its resumes must not see.
  return detached(() => startPoller({ ...poller, query: { ...poller.query, operations: true } }, resumePolling))
}

/** @type {(poller: Poller, polling: typeof lookupPolling) => Registration} */
function startPoller(poller, polling) {
  const { client, lookup, query: { name, scope, operations, order = '' } } = poller
  const id = JSON.stringify([client.realm, name, scope]) + (operations ? polling.noun : order && JSON.stringify(order))
  const origin = originOf(client, lookup.find)
  const namesakes = [...registrations].filter(other => other.id === id)
  const rivals = namesakes.filter(other => other.lookup.find !== lookup.find)
  // Each function would get the keys of the other one. The rivals share one function, so they are replaced together.
  if (rivals.length > 0 && !rivals.some(other => isRerun(other.origin, origin))) {
    throw new TypeError(`onced: another function already has the ${polling.noun} name ${JSON.stringify(name)} in this scope; ` +
      'give each function its own name, or close the first one; in Next.js, register it once, in globalThis')
  }
  const replaced = rivals.length > 0 || origin.isNext ? rivals : namesakes.filter(other => isRerun(other.origin, origin))
  const controller = new AbortController()
  setMaxListeners(2 * polling.slots, controller.signal)
  const stop = () => {
    registrations.delete(registration)
    controller.abort()
  }
  const close = async () => {
    stop()
    await (registration.replacedBy?.close() ?? awaitCalls(registration))
  }
  /** @type {Registration} */
  const registration = { ...poller, id, origin, stop, close, owners: replaced[0]?.owners ?? new WeakSet() }
  for (const other of replaced) Object.assign(other, { replacedBy: registration }).stop?.()
  registration.owners.add(registration).add(client)
  registrations.add(registration)
  if (poller.polls !== false) poll(registration, polling, controller.signal)
  return registration
}

/** @type {(client: unknown) => Registration[]} */
const pollersOf = client => [...registrations].filter(registration => registration.client === client)

/**
 * Asks for questions, and handles them, until the signal is aborted. It does not keep the process alive. Only its polls
 * are detached, because a lookup and its log can need the AsyncLocalStorage of the code that has registered them.
 * @param {Poller} poller
 * @param {typeof lookupPolling} polling
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
async function poll(poller, { noun, slots, firstPause, maxPause }, signal) {
  const { client, query, lookup: { log }, handle } = poller
  /** @type {Set<Promise<unknown>>} */
  const running = new Set()
  const isWanted = () => poller.polls || !isSupervisor() || !query.operations && hasProtected()
  for (let pause = firstPause, failures = 0; client.questions;) {
    await sleep(pause, true)
    while (!isWanted() && !signal.aborted) await sleep(resumePolling.firstPause, true)
    if (query.operations && !signal.aborted) joinShutdown()
    if (running.size >= slots) await Promise.race(running)
    if (signal.aborted || shutdown.isStopping()) return
    try {
      const ask = client.questions.bind(client, { ...query, limit: slots - running.size }, signal)
      const { questions, poll_after: after } = await detached(ask)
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
          `nodes are up: ${error}`)
      }
      pause = Math.min(500 * 2 ** failures++, maxPause)
    }
  }
}

module.exports = { joinShutdown, pollersOf, register, registerOrders, registerResumes, servingFor }
