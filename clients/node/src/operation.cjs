// Steps 2 and 4 of a protected request: reserves its key, and records its outcome.
'use strict'

const { randomUUID } = require('node:crypto')
const { completion } = require('./api.cjs')
const { OncedError, otherRequest } = require('./errors.cjs')
const { nodeTooOld } = require('./features.cjs')
const { maxGrantAge, recordTimeout, sleep } = require('./limits.cjs')
const { shorten } = require('./marks.cjs')
const { Frame } = require('./nesting.cjs')
const { resultOf } = require('./results.cjs')
const { shutdown } = require('./shutdown.cjs')
const { hasOtherTag } = require('./tags.cjs')
const { announceUnknown } = require('./unknown.cjs')
const { byOperation } = require('./unmatched.cjs')

/** These refusals mean that the caller no longer holds its reservation. */
const lostCodes = ['stale_token', 'already_completed', 'outcome_unknown']

/** After these refusals, the outcome cannot be stored. A reserve gets stale_token only for a step or a resume. */
const finalCodes = [
  'request_in_progress', 'idempotency_conflict', 'key_expired', 'outcome_unknown', 'stale_token', 'guard_already_done',
]

/** The nodes count this reason as a crash. */
const processEnded = { outcome: 'unknown', reason: 'the process ended before the operation' }

/** @type {(name: string, fn: any, options?: unknown) => Promise<unknown>} */
const stepWithoutSteps = async () => {
  throw new TypeError('onced: step requires an operation with steps; set the option steps: true')
}

/** Operation reserves a key, renews the lease, and records the outcome. */
class Operation {
  token = 0 // 0 while there is no reservation
  attempt = 0
  frame = new Frame() // of its function or handler
  wouldRefuse = '' // the refusal of a guard that the reserve has ignored
  #ignoresGuards = false // The operation runs in any case, or has already run.
  seed = '' // of the keys of its steps
  /** @type {object | undefined} what its reserves have in addition */
  fields
  /** @type {string[]} the steps that earlier attempts have begun */
  earlierSteps = []
  /** @type {import('./types.cjs').KeyRecord | undefined} the node's response to the outcome */
  lastRecord
  unstarted = { outcome: 'not-executed' } // how it ends if the process exits between its reserve and its start
  #owner // of the reservation
  #onStop
  stopped = new Promise(resolve => { this.#onStop = resolve }) // when nothing is left to record
  #leaseEnds = 0 // in the cluster's time
  #granted = 0 // when the last successful reserve or renew was sent, in this process's time
  #expired = false // The lease had ended before it was renewed.
  #ending // how the operation ended
  #recording // the result of the last call of record
  #timer // of the next renewal
  #lost = new AbortController()

  /**
   * @param {import('./types.cjs').Backend} client
   * @param {import('./types.cjs').Settings} settings
   * @param {import('./types.cjs').Identity} id
   */
  constructor(client, settings, id) {
    this.client = client
    this.settings = settings
    this.id = id
    this.options = { account: id.account, scope: settings.scope } // of all calls
    this.#changeOwner()
  }

  #changeOwner() {
    this.#owner = randomUUID() + this.id.tag
  }

  /** Step 2. Returns the stored response of a duplicate, or undefined if the operation can start now. */
  async reserve(wait = this.settings.wait) {
    const { lease } = this.settings
    const refuseIfStopping = () => {
      if (!shutdown.isStopping() || this.fields?.step) return // A running operation can finish its steps.
      throw new OncedError('unavailable', 'the service is shutting down; nothing was started')
    }
    try {
      refuseIfStopping()
      shutdown.begin(this)
      const granted = await this.#reserveAndAnswer(wait)
      if (granted.replayed) {
        this.stop()
        return granted
      }
      // Others may conclude that an operation never happened if it does not start soon after its last renewal.
      const isRecent = () => performance.now() - this.#granted < Math.min(lease, maxGrantAge)
      for (let i = 0; i < 5 && !isRecent() && !this.#expired; i++) await this.#renew()
      if (!isRecent() || this.#expired) throw new Error('the lease may have ended before the operation could start')
      refuseIfStopping()
    } catch (error) {
      if (!this.token) {
        if (error.code === 'outcome_unknown' && error.record) {
          const { attempt, token, unknown_reason: reason } = error.record
          this.announce({ attempt, token, reason: reason || 'the lease ended before the operation' })
        }
        this.stop()
        throw error
      }
      throw await this.abandon(error)
    }
    this.#ending = processEnded
    this.#renewAfter(Math.min(lease / 3, (this.#granted + lease - performance.now()) / 2))
  }

  /** @type {(cause: any) => Promise<unknown>} gives up a reservation before the start, and returns the error for the caller */
  async abandon(cause) {
    this.record({ outcome: 'not-executed' })
    if (cause.detail?.endsWith('nothing was started')) return cause
    return new OncedError('unavailable', `nothing was started: ${cause.message}`)
  }

  /**
   * Step 2 of an operation that runs in any case, so that the age of its reservation does not matter. Returns whether
   * it has one. If not, the operation was completed before. After an error, the caller tries again or calls stop.
   * @param {number} wait
   * @param {import('./types.cjs').PaymentField} [pays] the result of Payment.observe
   * @returns {Promise<boolean>}
   */
  async claim(wait, pays) {
    shutdown.begin(this)
    this.#ignoresGuards = true
    this.#changeOwner() // A reserve that fails can cancel its owner.
    this.#ending = processEnded
    if (!(await this.#reserve(wait, { pays })).replayed) this.#renewAfter(this.settings.lease / 3)
    return this.token > 0
  }

  /** Returns what the operation itself can use. */
  reservation() {
    const { id: { key }, token, attempt } = this
    return { key, token, attempt, signal: this.#lost.signal, step: stepWithoutSteps }
  }

  /** @returns {boolean} whether something may have happened even if this attempt says that nothing has */
  get mayHaveRunBefore() {
    return this.settings.onLapse === 'retry' && this.attempt > 1
  }

  /** @returns {boolean} whether a retry can settle an unknown outcome, or resume the operation */
  get canRecover() {
    return Boolean(this.settings.lookup || this.settings.steps || this.id.payment)
  }

  /** @type {(result?: { refusal?: any }) => boolean} reports whether a retry can find out more, given the result of record */
  canChange(result) {
    const { code, retry } = result?.refusal ?? {}
    if (code === 'outcome_unknown' && retry === 'stop') return false
    return !result || this.canRecover || this.settings.onLapse === 'retry' || retry === 'same_key'
  }

  /** @type {(response: import('./types.cjs').StoredResponse) => unknown} returns the result that another attempt has stored */
  replay(response) {
    return resultOf(response)
  }

  /** @type {(error: unknown) => string} returns what the record says about an error of the function */
  reasonOf(error) {
    return String(error).slice(0, 200)
  }

  /** Tells the operation that its timeout has passed. */
  expire() {
    this.#lost.abort(new DOMException(`the operation took more than ${this.settings.timeout} ms`, 'TimeoutError'))
  }

  /** @type {(limit?: number) => Promise<import('./steps.cjs').Stop | undefined> | undefined} see SteppedOperation */
  endSteps() {}

  /** @param {{ attempt: number, token?: number, reason: string }} unknown an attempt with an unknown outcome */
  announce({ attempt, token, reason }) {
    announceUnknown(this, { key: this.id.key, ...this.options, attempt, reason }, token)
  }

  /**
   * Step 4. Sends the outcome to the cluster until it is accepted or refused. The result says whether it is recorded.
   * If not, other is the response that another attempt has stored, and refusal is why the key is not available.
   * @returns {Promise<{ recorded?: boolean, expires_at?: string, other?: any, refusal?: any }>}
   */
  record(ending) {
    shutdown.begin(this)
    this.#ending = ending
    this.#recording = this.#recordAfter(this.#recording, ending)
    return this.#recording
  }

  async #recordAfter(earlier, ending) {
    try {
      await earlier
      const result = await this.#record(ending)
      if (ending.outcome === 'unknown' && !result.refusal && this.settings.onLapse !== 'retry') {
        this.announce({ attempt: this.attempt, token: this.token, reason: ending.reason })
      }
      return result
    } finally {
      if (this.#ending === ending) this.stop()
    }
  }

  /** Notes that nothing is left to record. */
  stop() {
    this.#ending = undefined
    clearTimeout(this.#timer)
    this.#onStop()
    shutdown.end(this)
  }

  async #record(ending) {
    const { client, id: { key }, options } = this
    const deadline = performance.now() + recordTimeout
    for (let delay = 20; performance.now() < deadline; delay = Math.min(2 * delay, 2000)) {
      try {
        if (!this.token) { // The reservation was lost. Reserve the key again, only to store the response.
          this.#ignoresGuards = true
          this.#changeOwner()
          const granted = await this.#reserve(0, this.fields?.step && { pays: null }) // A payment that has run needs no permission.
          if (granted.replayed) return { other: granted }
        }
        this.lastRecord = ending.outcome === 'not-executed'
          ? await client.release(key, this.token, options)
          : await client.complete(key, this.token, ending.outcome === 'executed' ? ending.response : ending, options)
        return { recorded: true, expires_at: this.lastRecord.expires_at }
      } catch (error) {
        client.log.warn(`onced: recording the outcome of an operation failed: ${error}`)
        const result = this.#afterRefusal(error, ending)
        if (result) return result
        await sleep(delay)
      }
    }
    client.log.error('onced: the outcome of an operation could not be stored')
    return {}
  }

  /** Returns the final result, or undefined if the outcome must be sent again. */
  #afterRefusal(error, ending) {
    const isExecuted = ending.outcome === 'executed'
    if (isExecuted && ['response_too_large', 'invalid_request'].includes(error.code)) {
      ending.response = shorten(ending.response) ?? ending.response
    } else if (this.token && lostCodes.includes(error.code)) {
      if (!isExecuted || this.settings.steps) return { refusal: error } // With steps, a reserve would take over.
      this.token = 0
    } else if (error.code === 'outcome_unknown' && error.record && error.record.step?.name === this.fields?.step?.name) {
      this.token = error.record.token // Another attempt has an unknown outcome. The outcome of this one is known.
    } else if (finalCodes.includes(error.code)) {
      return { refusal: error }
    }
  }

  /** Reserves the key, and answers the questions about it and about its order. */
  #reserveAndAnswer(wait) {
    const { settings, id: { payment } } = this
    if (!settings.lookup && !payment) return this.#reserve(wait)
    const call = (wait, fields) => {
      this.#changeOwner()
      return this.#reserve(wait, fields)
    }
    // An answer needs the fingerprint that got its question, because a conflict would use it up.
    const reserve = (wait, lookup) => payment
      ? payment.reserve(wait, (wait, pays, asked) => call(wait, { lookup, pays, fingerprint: asked?.fingerprint }))
      : call(wait, { lookup })
    return settings.lookup ? settings.lookup.reserve(this.client, this.options, wait, reserve) : reserve(wait)
  }

  async #reserve(wait, { lookup, pays = this.id.payment?.field, fingerprint = this.id.fingerprint } = {}) {
    const { client, id, settings: { lease, retention, tombstone, onLapse, timeout } } = this
    const { key, route, request, subject } = id
    const sent = performance.now()
    let granted
    try {
      granted = await client.reserve(key, {
        account: this.options.account, scope: this.options.scope, owner: this.#owner, fingerprint, route, request,
        lease, retention, tombstone, onLapse, timeout, wait, lookup, pays: pays ?? undefined,
        observeGuards: (subject || pays) && this.#ignoresGuards || undefined,
        [byOperation]: true, ...this.fields, ...subject, // V8 adds the properties after these more slowly.
      })
    } catch (error) {
      const { code, record } = error
      if (code === 'stale_token' && !this.fields?.step && !this.fields?.operation?.resume) { // See section 3.7 of the specification.
        throw new OncedError('unavailable', 'the reservation ended before it arrived; send the request again with the same key', { retry_after: 1 })
      }
      if (['request_in_progress', 'outcome_unknown'].includes(code)) this.#compareTags(record)
      if (code !== 'idempotency_conflict' || !id.tag || !record) throw error
      const isRetry = record.owner?.endsWith(id.tag) || record.fingerprint === id.parsedFingerprint?.()
      // If the fingerprints are equal, the values of a guard differ.
      if (!isRetry || fingerprint !== id.fingerprint || record.fingerprint === fingerprint) throw error
      // The request is the same. A parser has changed one fingerprint, for example by adding the location of an uploaded file.
      this.#changeOwner()
      return this.#reserve(wait, { lookup, pays: this.#ignoresGuards ? pays : undefined, fingerprint: record.fingerprint })
    }
    if (granted.question) return { ...granted, fingerprint }
    if (!granted.replayed) {
      this.seed = granted.step_seed
      this.earlierSteps = granted.steps ?? []
      this.token = granted.token
      this.attempt = granted.attempt
      this.wouldRefuse = granted.would_refuse ?? ''
      this.#extended(sent, granted)
    } else if (granted.owner) {
      this.#compareTags(granted)
    } else if (id.needsTag) {
      await this.#checkOwnerless()
    }
    return granted
  }

  /**
   * Verifies that the record of a replay without an owner has none, like an imported one. A node before 1.2.0 leaves out
   * every owner, so its replay could be the response to another request.
   * @returns {Promise<void>}
   */
  async #checkOwnerless() {
    const record = await this.client.get(this.id.key, this.options).catch(error => {
      if (error.code !== 'key_not_found') throw error // Otherwise, the record has just expired.
    })
    if (record?.owner) throw nodeTooOld('its replay has no owner')
  }

  /**
   * Throws a conflict if a record with this operation's fingerprint belongs to a different request.
   * @param {{ owner?: string }} [record]
   */
  #compareTags({ owner } = {}) {
    if (hasOtherTag(this.id, owner)) throw otherRequest()
  }

  async #renew(timeout) {
    const sent = performance.now()
    const { lease } = this.settings
    this.#extended(sent, await this.client.renew(this.id.key, this.token, { ...this.options, lease, timeout }))
  }

  #extended(sent, { lease_expires_at: time }) {
    const leaseEnds = Date.parse(time)
    if (this.#leaseEnds && leaseEnds - this.settings.lease >= this.#leaseEnds) this.#expired = true
    this.#leaseEnds = leaseEnds
    this.#granted = sent
  }

  #renewAfter(delay) {
    const { lease, onLapse, steps } = this.settings
    this.#timer = setTimeout(async () => {
      let next = lease / 3
      try {
        await this.#renew(lease / 3)
      } catch (error) {
        if (!this.#ending) return
        this.client.log.warn(`onced: renewing the lease of a running operation failed: ${error}`)
        const isLost = lostCodes.includes(error.code)
        // With onLapse: 'retry' or steps, another attempt can start when the lease ends.
        const isEnding = (onLapse === 'retry' || steps) && performance.now() > this.#granted + lease * 5 / 6
        if (isLost || isEnding) this.#lost.abort(error)
        if (isLost) return
        next = lease / 12
      }
      if (this.#ending) this.#renewAfter(next)
    }, Math.max(delay, 0)).unref()
  }

  /** Returns the requests that tell the cluster how the operation ended if the process exits now. */
  lastCalls() {
    const { outcome, reason, stop, response } = this.#ending ?? this.unstarted
    const { token, options, id: { key } } = this
    if (!token && outcome === 'executed') return []
    if (!token) return this.client.lastRequests(key, 'release', { owner: this.#owner }, options)
    if (outcome === 'not-executed') return this.client.lastRequests(key, 'release', { token }, options)
    const fields = completion(outcome === 'executed' ? response : { outcome, reason, stop })
    return this.client.lastRequests(key, 'complete', { token, ...fields }, options)
  }
}

module.exports = { Operation, processEnded }
