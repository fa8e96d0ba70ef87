// Looks keys up in the background, so that an outcome is settled even if no client retries.
//
// The node hands each question to one of the processes that poll with the name and the scope of its record.
'use strict'

const { setMaxListeners } = require('node:events')
const { checkName } = require('./features.cjs')
const { sleep } = require('./limits.cjs')
const { parseDuration } = require('./options.cjs')
const { shutdown } = require('./shutdown.cjs')

/** @import { Backend } from './types.cjs' */
/** @import { Lookup } from './lookups.cjs' */

/** @typedef {{ id: string, client: Backend, lookup: Lookup, close(): Promise<void> }} Registration */

const maxConcurrentLookups = 8
const maxPollPause = 30_000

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
  const name = checkName('the name of a lookup', lookup.name)
  const id = JSON.stringify([client.realm, name, scope])
  // The other function would not find this one's operations, so they would run again.
  if ([...registrations].some(other => other.id === id && other.lookup.find !== lookup.find)) {
    throw new TypeError(`onced: another function already has the lookup name ${JSON.stringify(name)} in this scope; ` +
      'give each function its own name, or close the first one')
  }
  const controller = new AbortController()
  setMaxListeners(2 * maxConcurrentLookups, controller.signal)
  const close = async () => {
    registrations.delete(registration)
    controller.abort()
  }
  const registration = { id, client, lookup, close }
  registrations.add(registration)
  poll(client, lookup, { name, scope, limit: maxConcurrentLookups }, controller.signal)
  return close
}

/** @type {(client: Backend) => void} */
function stopLookups(client) {
  for (const registration of registrations) if (registration.client === client) registration.close()
}

/**
 * Asks for questions, and answers them, until the signal is aborted. It does not keep the process alive.
 * @param {Backend} client
 * @param {Lookup} lookup
 * @param {{ name: string, scope: string, limit: number }} body
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
async function poll(client, lookup, body, signal) {
  for (let pause = 0, failures = 0; client.questions;) {
    await sleep(pause, true)
    if (signal.aborted || shutdown.isStopping()) return
    try {
      const { questions, poll_after: after } = await client.questions(body, signal)
      if (signal.aborted) return
      await Promise.all((questions ?? []).map(question => lookup.settle(client, question, signal)))
      failures = 0
      pause = Math.min(parseDuration(after), maxPollPause)
    } catch (error) {
      if (signal.aborted) return
      if (failures === 0) {
        lookup.log.warn(`onced: the background lookups of ${JSON.stringify(body.name)} have paused; check that the ` +
          `nodes are up, and upgrade them if they do not know lookups: ${error}`)
      }
      pause = Math.min(500 * 2 ** failures++, maxPollPause)
    }
  }
}

module.exports = { register, stopLookups }
