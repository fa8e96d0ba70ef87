// Combines concurrent calls into batches, because a request costs far more than the call in it.
//
// A batch is only a shortcut for the first try of a call. Whatever it does not decide goes on alone, so nothing is ever
// sent again from here.
'use strict'

const { scheduler } = require('node:timers/promises')
const { accountOf, errorOf, tenantOf } = require('./api.cjs')
const { detached } = require('./detached.cjs')
const { within } = require('./limits.cjs')
const { refusalReason, turnedAway } = require('./outage.cjs')

/** @typedef {{ json?: any, uncertain?: boolean }} Share a call's result in a batch, or whether it may have been sent */
/** @typedef {{ key: string, text: string, resolve(share: Share): void }} Member */
/** @typedef {{ cluster: string, members: Member[], size: number, began: number }} Batch */
/** @typedef {{ open?: Batch, sent?: Promise<unknown> }} Lane has the batch that gathers calls, and the last one in flight */

const gatherTime = 5 // for which a batch waits for the one before it, and then for more calls
const batchTimeout = 500 // A replay must not wait long for neighbors that need a majority.
const batchPause = 5000 // for which all calls are sent alone after a batch has failed
const minBatchedTimeout = 2000 // A call with a shorter timeout or lease cannot afford a batch that fails.
const maxMembers = 100
const maxBatchSize = 64 << 10

class Batches {
  inFlight = 0 // the client's calls that a batch or a node has not answered yet
  /** @type {Lane} */
  #reserves = {}
  /** @type {Lane} Reserves must not delay the calls of holders (spec §3.8). */
  #holders = {}
  #pausedUntil = 0

  /**
   * @param {() => string | undefined} cluster returns the ID of the cluster if the current node is known to enforce it
   * @param {(body: string, timeout: number) => Promise<any>} send sends a batch to that node once
   * @param {(message: string) => void} warn
   */
  constructor(cluster, send, warn) {
    this.cluster = cluster
    this.send = send
    this.warn = warn
  }

  /**
   * Adds a call to a batch. Returns undefined if it must be sent alone.
   * @param {string} op
   * @param {string} key
   * @param {(wait: number) => any} body
   * @param {{ scope?: string, account?: unknown }} [place]
   * @returns {Promise<Share> | undefined}
   */
  join(op, key, body, { scope, account } = {}) {
    const cluster = this.inFlight > 0 && performance.now() >= this.#pausedUntil && this.cluster()
    if (!cluster) return
    const fields = body(0)
    // A node pauses before it repeats a reserve with an answer. And only the account may choose the tenant.
    if (fields.pays?.answer || 'tenant' in fields) return
    if (parseFloat(fields.lease) < minBatchedTimeout) return
    const max = fields.response ? 16 << 10 : 1 << 10 // A node applies max_request_bytes only to single calls.
    if (fields.response?.body?.length > max) return // The body would otherwise be encoded only to be measured.
    const json = JSON.stringify(fields)
    if (json === '{}') return // It lacks its token.
    if (Buffer.byteLength(json) > max) return
    const name = accountOf(account)
    const head = JSON.stringify({ op, key, scope: String(scope || ''), tenant: name ? tenantOf(name) : undefined })
    const text = `${head.slice(0, -1)},${json.slice(1)}`

    const lane = op === 'reserve' ? this.#reserves : this.#holders
    const batch = lane.open ??= { cluster, members: [], size: 0, began: performance.now() }
    const { members } = batch
    if (members.length === 0) detached(() => this.#gather(lane, batch))
    if (members.some(member => member.key === key)) return
    this.inFlight++
    return new Promise(resolve => {
      members.push({ key, text, resolve })
      batch.size += Buffer.byteLength(text)
      if (members.length === maxMembers || batch.size > maxBatchSize) lane.open = undefined
    })
  }

  /**
   * Sends a batch after a turn of the event loop in which no call has joined it.
   * It never waits for a single call, which can be waiting for a key.
   * @type {(lane: Lane, batch: Batch) => Promise<void>}
   */
  async #gather(lane, batch) {
    if (lane.sent) await within(gatherTime, lane.sent)
    const end = performance.now() + gatherTime
    let size
    do { // A server accepts only one connection in each turn.
      size = batch.members.length
      await scheduler.yield() // Fake timers replace setImmediate, but not this function.
    } while (batch.members.length > size && performance.now() < end)
    if (lane.open === batch) lane.open = undefined
    const sent = lane.sent = this.#exchange(batch)
    const shares = await sent
    if (lane.sent === sent) lane.sent = undefined
    this.inFlight -= batch.members.length
    batch.members.forEach((member, i) => member.resolve(shares[i] ?? {}))
  }

  /** @type {(batch: Batch) => Promise<Share[]>} returns no shares if it sends nothing */
  async #exchange({ cluster, members, began }) {
    const isLate = performance.now() - began > batchTimeout // The event loop was blocked, so calls may have expired.
    if (members.length === 1 || isLate || cluster !== this.cluster()) return []
    const body = `{"operations":[${members.map(member => member.text)}]}`
    const { status, json, unsent, error } = await this.send(body, batchTimeout).catch(error => ({ error }))
    const results = json?.results
    const isComplete = status === 200 && Array.isArray(results) && results.length === members.length
    const isValid = isComplete && members.every(({ key }, i) => results[i] && (results[i].key ?? key) === key) // A replay has no key.
    if (isValid) return results.map(json => ({ json }))
    this.#pausedUntil = performance.now() + batchPause
    try {
      this.warn(`onced: a batch failed; sending its calls one by one: /v1/batch: ${error ?? json?.detail ?? `unexpected response with status ${status}`}`)
    } catch { /* No caller could receive the error of the log, and the members must go on. */ }
    return members.map(() => ({ uncertain: !unsent }))
  }
}

/**
 * Returns the result of a call, or throws its final refusal. Without a result, the call goes on alone.
 * @param {Share} share
 * @param {(result: any) => unknown} isValid
 * @param {number} wait what the call would have had outside a batch
 * @returns {{ result?: object, uncertain?: boolean }}
 */
function readShare(share, isValid, wait) {
  if (!share.json) return share
  const { status, ...result } = share.json
  if (status < 300 && isValid(result)) return { result }
  if (refusalReason(result) && result.refused !== 'no_leader') throw turnedAway(result, false)
  if (result.refused) return {}
  const error = errorOf({ status, json: result })
  const mayWait = wait > 0 && status === 409 && result.retry === 'same_key'
  if (!error || mayWait || result.code === 'invalid_request') return { uncertain: !error }
  throw Object.assign(error, { uncertain: false })
}

module.exports = { Batches, minBatchedTimeout, readShare }
