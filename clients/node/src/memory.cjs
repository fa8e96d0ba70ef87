// A client for unit tests that keeps its records in memory.
//
// It replaces the calls of the API, so the middleware, once, lookups, and steps run the same code as with a cluster. No
// time passes for it: leases and records do not expire, and "not found" and "unpaid" count at once.
'use strict'

const { createHash, randomUUID } = require('node:crypto')
const { accountOf, completion, tenantOf } = require('./api.cjs')
const { pollersOf } = require('./background.cjs')
const { Client } = require('./client.cjs')
const { OncedError, operationPending } = require('./errors.cjs')
const { checkName } = require('./features.cjs')
const { within } = require('./limits.cjs')
const { declines } = require('./marks.cjs')
const { contradicts, findObstacle, goesOn, guardRefusal, isIdle, mayHaveHadEffect } = require('./memory-guards.cjs')
const { endQuestion, judgeOrder, orderRefusal, passPayment } = require('./memory-orders.cjs')
const { milliseconds, readOptions } = require('./options.cjs')
const { guardsOf, readSubject, subjectFields } = require('./subject.cjs')
const { identifyValue } = require('./tags.cjs')
const { byOperation, noteCall } = require('./unmatched.cjs')

/** @import { MemoryOrder } from './memory-orders.cjs' */
/** @import { Answer, CallField, KeyRecord, PaymentField, Place, Question, Subject } from './types.cjs' */

/**
 * @typedef {object} Entry
 * @property {KeyRecord} record
 * @property {boolean} [isResumable] It was reserved with steps.
 * @property {Subject} [subject]
 * @property {MemoryOrder} [order]
 * @property {boolean} [hasProof]
 * @property {boolean} [hasRunBefore] An earlier attempt without steps may have had an effect.
 * @property {boolean} [isAsked] A lookup is running.
 * @property {boolean} [hasFailed] A lookup has settled nothing, so the next reserve, which is its caller's, is refused.
 * @property {Set<Entry>} [steps] those that are not released; undefined until the first one starts
 * @property {string[]} [released] the steps that the current attempt has released
 * @property {string[]} [skipped] released steps after which their attempt has started another one
 * @property {Entry} [operation] of a step
 * @property {CallField} [call] of a named operation
 * @property {string} [payment] the step that has started as its payment
 * @property {boolean} [isOffered] Its attempt has no caller that would get an error.
 * @property {boolean} [isReplaced] Another key has tried to pay its order.
 * @property {string} [canceled] why its payment does not start anymore
 * @property {(() => void)[]} waiters
 */

/** @type {(tenant: string, scope: string, key: string, fingerprint: string) => string} */
const stepSeed = (...parts) => createHash('sha256').update(['onced step v1', ...parts].join('\n')).digest('hex')

/** @type {(code: string, detail: string, entry?: Entry, retry?: string) => Error} */
function memoryRefusal(code, detail, entry, retry) {
  return Object.assign(new OncedError(code, detail, { retry }), { record: structuredClone(entry?.record), fromNode: true })
}

/** @type {(entry: Entry, hasLookup?: boolean) => Error} returns the refusal for a record that is running or unknown */
function unsettled(entry, hasLookup = Boolean(entry.record.lookup)) {
  if (entry.call) return operationPending(!goesOn(entry))
  if (entry.record.state === 'in_progress' || entry.isAsked) {
    return memoryRefusal('request_in_progress', 'the first request with this key is still running', entry)
  }
  const retry = hasLookup || entry.isResumable ? 'same_key' : 'stop'
  return memoryRefusal('outcome_unknown', 'the operation may have happened', entry, retry)
}

/** @type {(operation: Entry, states: string[], isExempt?: (step: Entry) => boolean) => void} throws if a step without retry has such a state */
function checkSteps({ steps = new Set() }, states, isExempt = () => false) {
  const step = [...steps].find(one => !isExempt(one) && one.record.on_lapse !== 'retry' && states.includes(one.record.state))
  if (step) throw unsettled(step)
}

/** @type {(entry: Entry | MemoryOrder, wait: number) => Promise<boolean | undefined> | false} reports whether an entry changes in time */
const changes = (entry, wait) => wait > 0 && within(wait, new Promise(resolve => entry.waiters.push(() => resolve(true))))

/** @type {(entry: Entry) => boolean} Nothing resumes it in the background, so it is useless to wait for it. */
const awaitsResume = entry => goesOn(entry) && entry.record.state === 'unknown'

/** @type {(account: unknown) => string} */
function tenantIn(account) {
  const text = accountOf(account)
  return text ? tenantOf(text) : 'default'
}

class MemoryClient extends Client {
  /** @type {Map<string, Entry>} */
  #entries = new Map()
  /** @type {Set<string>} */
  #staged = new Set()
  /** @type {Map<string, MemoryOrder>} */
  #orders = new Map()
  #lastToken = 0

  /** @param {unknown} [options] */
  constructor(options) {
    const settings = readOptions(options, { log: console, onUnknown: undefined })
    super({ ...settings, nodes: 'http://memory.invalid', clusterId: '0'.repeat(32) })
    this.realm = randomUUID()
    Object.assign(this, { questions: undefined })
  }

  /**
   * Makes the next request with a key, or with that step of it, find an unknown outcome.
   * @param {string} key
   * @param {Place & { step?: string }} [options]
   */
  stageUnknown(key, { account, ...options } = {}) {
    const { scope, step } = readOptions(options, { scope: '', step: undefined })
    this.#staged.add(this.#idOf(key, { scope, account }) + (step === undefined ? '' : checkName('the name of a step', step)))
  }

  /** Runs each unfinished named operation once, as a cluster would in the background. */
  async resume() {
    for (const { call, record: { key, scope, token, attempt, state } } of [...this.#entries.values()].filter(goesOn)) {
      const poller = pollersOf(this).filter(({ polls }) => polls !== false)
        .find(({ query }) => query.operations && query.name === call?.name && query.scope === scope)
      if (state === 'unknown') await poller?.handle({ ...call, key, scope, token, attempt, within: '10s' })
    }
  }

  /**
   * @param {string} key
   * @param {any} options the fields of the call
   * @returns {Promise<any>}
   */
  async reserve(key, options = {}) {
    if (!options[byOperation]) noteCall()
    const { pays, observeGuards, step, operation: call } = options
    if (step && pays) return this.#reserve(key, { ...options, pays: undefined, payment: pays }, false)
    if (call?.resume) options = { ...options, fingerprint: this.#held(key, call.resume, options, ['unknown']).record.fingerprint }
    else if (call) options = { ...options, fingerprint: 'call:' + identifyValue([call.name, JSON.parse(call.input)]).fingerprint }
    const order = pays && this.#orderOf(pays)
    const isAnswered = order?.question && order.question.token === pays.answer?.token
    if (isAnswered) endQuestion(order)
    return this.#reserve(key, options, order && !observeGuards, isAnswered ? pays.answer.status : undefined)
  }

  /** @type {(key: string, options: any, mustAsk: boolean, status?: string) => Promise<any>} status is that of the order */
  async #reserve(key, options, mustAsk, status) {
    const { scope = '', account, fingerprint = '', wait = 0, lookup, steps, step, pays } = options
    const order = pays && this.#orderOf(pays)
    const id = this.#idOf(key, options)
    const asked = readSubject(options)
    if (asked && step) throw memoryRefusal('invalid_request', 'a step cannot have labels or guards; give them to its operation')
    const operation = step && this.#held(step.key, step.token, { scope: step.scope, account }, ['in_progress'])
    if (operation?.skipped?.includes(step.name)) throw memoryRefusal('step_not_executed', 'the operation has continued without it')
    if (this.#staged.delete(step ? this.#idOf(step.key, { scope: step.scope, account }) + step.name : id)) {
      this.#change(this.#start(key, options, operation, asked), { state: 'unknown', unknown_reason: 'it was staged' })
    }
    const entry = this.#entries.get(id)
    if (entry) {
      const { record, record: { state, response, token, attempt, request } } = entry
      if (record.fingerprint !== fingerprint || contradicts(entry.subject, asked) || entry.order !== order && entry.order?.name === order?.name) {
        throw memoryRefusal('idempotency_conflict', 'the key was first used for a different request', entry)
      }
      if (record.order_status === 'paid') throw orderRefusal('guard_already_done')
      const runsAgain = step && options.onLapse === 'retry' && response?.body_omitted
      if (state === 'completed' && !runsAgain) {
        return { outcome: 'replayed', replayed: true, owner: record.owner, response: structuredClone(response) }
      }
      if (state === 'in_progress' || entry.isAsked) {
        if (await changes(entry, milliseconds('wait', wait))) return this.reserve(key, options)
        throw unsettled(entry)
      }
      if (record.operation?.stopped) throw unsettled(entry)
      const isTakenOver = entry.isResumable ? steps : runsAgain || record.on_lapse === 'retry'
      if (!isTakenOver) {
        if (mustAsk && entry.order === order && !lookup && !entry.isResumable) return this.#passOrder(key, options, status)
        const mayAsk = lookup && !entry.isResumable && !entry.hasFailed
        entry.hasFailed = false
        if (!mayAsk) throw unsettled(entry, Boolean(lookup))
        entry.isAsked = true
        return { outcome: 'lookup', replayed: false, question: { scope, key, token, attempt, request, within: '10s' } }
      }
    }
    // A step that may be repeated must not keep a retry from the lookup of a later one.
    const isRepeated = entry || operation?.call && operation.record.steps?.includes(step.name)
    if (operation) checkSteps(operation, ['unknown'], other => other === entry || Boolean(isRepeated && other.record.lookup))
    const question = options.payment && passPayment(operation, step.name, options.payment.answer?.status)
    if (question) return { outcome: 'lookup', replayed: false, question }
    const isGuarded = guardsOf(entry?.subject).length > 0
    const subject = isGuarded ? entry?.subject : asked ?? entry?.subject
    // An operation that may have had an effect can always continue, or two of them could block each other for good.
    const mustPass = subject && !(entry && isGuarded && !isIdle(entry))
    const obstacle = mustPass ? findObstacle([...this.#entries.values()].filter(one => one !== entry), tenantIn(account), subject) : undefined
    if (obstacle && !options.observeGuards) {
      const [refusal, limit, began] = [guardRefusal(obstacle), milliseconds('wait', wait), performance.now()]
      if (refusal.retry !== 'same_key' || awaitsResume(obstacle.entry) || !await changes(obstacle.entry, limit)) throw refusal
      return this.reserve(key, { ...options, wait: Math.max(limit - (performance.now() - began), 0) })
    }
    if (mustAsk && !(entry?.isResumable && !isIdle(entry))) return this.#passOrder(key, options, status)
    const observed = order && options.observeGuards && judgeOrder(this.#entriesOf(order), pays.answer?.status ?? 'unpaid', pays.proof)
    const code = obstacle?.code ?? observed?.code
    const { record } = Object.assign(this.#start(key, options, operation, subject), { isOffered: Boolean(options.operation?.resume) })
    const ignored = code && { would_refuse: code }
    Object.assign(record, ignored)
    const { token, owner, attempt, tenant } = record
    const seed = steps && { step_seed: stepSeed(tenant, scope, String(key), fingerprint), steps: record.steps }
    return { outcome: 'reserved', replayed: false, repeated: false, key, token, owner, attempt, ...seed, ...ignored }
  }

  /** @type {(key: string, options: any, status?: string) => Promise<any>} asks about the order, or applies the answer */
  async #passOrder(key, options, status) {
    const [id, order] = [this.#idOf(key, options), this.#orderOf(options.pays)]
    const entries = this.#entriesOf(order)
    for (const entry of entries.filter(goesOn)) entry.isReplaced = true
    if (entries.some(awaitsResume)) throw orderRefusal('guard_in_progress')
    if (order.question || entries.some(({ record }) => record.state === 'in_progress')) {
      const [limit, began] = [milliseconds('wait', options.wait), performance.now()]
      if (!await changes(order, limit)) throw orderRefusal(order.question?.id === id ? 'request_in_progress' : 'guard_in_progress')
      return this.reserve(key, { ...options, wait: Math.max(limit - (performance.now() - began), 0) })
    }
    if (!status) {
      order.question = { id, token: ++this.#lastToken }
      return { outcome: 'lookup', replayed: false, question: { order: true, token: order.question.token, within: '10s' } }
    }
    const { code, settled } = judgeOrder(entries, status, options.pays.proof)
    for (const [other, entry] of [...this.#entries].filter(([, one]) => settled.includes(one))) {
      const isFreed = status !== 'paid' && entry.record.state === 'unknown'
      if (isFreed) this.#entries.delete(other)
      /** @type {Partial<KeyRecord>} one that paid has settled keeps that status, because it has no response */
      const settledAs = entry.record.order_status === 'paid' ? { declined: true } : { order_status: status === 'paid' ? status : 'failed' }
      this.#change(entry, isFreed ? {} : { state: 'completed', ...settledAs })
    }
    if (!code) return this.#reserve(key, options, false)
    const own = this.#entries.get(id)
    if (own && !own.isResumable && code !== 'guard_already_done') throw unsettled(own, code === 'guard_in_progress')
    throw orderRefusal(code, code === 'guard_outcome_unknown' && !entries.some(one => one.record.unfinished && !one.call) ? 'stop' : undefined)
  }

  /** @type {(pays: PaymentField) => MemoryOrder} */
  #orderOf({ name, order: parts }) {
    return this.#orders.getOrInsert(JSON.stringify([name, parts]), { name, waiters: [] })
  }

  /** @type {(order: MemoryOrder) => Entry[]} */
  #entriesOf(order) {
    return [...this.#entries.values()].filter(entry => entry.order === order)
  }

  /** @type {(key: string, token: number, response: any, place?: Place) => Promise<KeyRecord>} */
  async complete(key, token, response, place) {
    const entry = this.#held(key, token, place)
    if (response.outcome && entry.record.operation) {
      const isStuck = [...entry.steps ?? []].some(({ record }) => record.state === 'unknown' && record.on_lapse !== 'retry' && !record.lookup)
      entry.record.operation.stopped = isStuck ? 'step' : undefined // The reason code takes time.
    }
    if (response.outcome) return this.#change(entry, { state: 'unknown', unknown_reason: response.reason })
    checkSteps(entry, ['in_progress', 'unknown'])
    const stored = /** @type {any} */ (completion(response)).response
    const isDeclined = (entry.subject || entry.operation || entry.order) && declines(stored) && !mayHaveHadEffect(entry)
    const hasUndoneSteps = entry.order && !isDeclined && declines(stored) && (entry.hasProof || response.headers?.['onced-outcome'])
    if (hasUndoneSteps || entry.canceled) entry.record.order_status = 'failed'
    delete entry.record.operation
    const blocks = entry.subject && { blocks: entry.subject.oncePer && !isDeclined || undefined }
    return this.#change(entry, { state: 'completed', response: stored, ...isDeclined && { declined: true }, ...blocks })
  }

  /** @type {(key: string, token: number, place?: Place) => Promise<unknown>} */
  async release(key, token, place) {
    const entry = this.#held(key, token, place)
    if (entry.steps) return this.#change(entry, { state: 'unknown', unknown_reason: 'it was released after a step' })
    if (entry.isOffered && !entry.isReplaced) return this.#change(entry, { state: 'unknown', unknown_reason: 'its resume has failed' })
    this.#entries.delete(this.#idOf(key, place))
    entry.operation?.steps?.delete(entry)
    if (entry.record.state === 'in_progress') entry.operation?.released?.push(String(entry.record.step?.name))
    this.#change(entry, {})
    return { key, state: 'absent' }
  }

  /** @type {(key: string, token: number, place?: Place) => Promise<KeyRecord>} */
  async renew(key, token, place) {
    return structuredClone(this.#held(key, token, place).record)
  }

  /** @type {(key: string, place?: Place) => Promise<KeyRecord>} */
  async get(key, place) {
    const entry = this.#entries.get(this.#idOf(key, place))
    if (!entry) throw memoryRefusal('key_not_found', 'the key has no record')
    return structuredClone(entry.record)
  }

  /** @type {(question: Question, answer: Answer, place: Place) => Promise<unknown>} */
  async answer({ key, token }, { outcome, response }, place) {
    const entry = this.#held(key, token, place)
    entry.isAsked = false
    entry.hasFailed = outcome === 'unknown'
    if (outcome === 'unknown') return this.#change(entry, {})
    return response ? this.complete(key, token, response, place) : this.release(key, token, place)
  }

  async report() {
    return true
  }

  reportRequests() {
    return []
  }

  lastRequests() {
    return []
  }

  /** @type {(key: string, place?: Place) => string} */
  #idOf(key, { scope, account } = {}) {
    this.requests(key, '') // checks the key
    return JSON.stringify([accountOf(account) ?? '', scope || '', String(key)])
  }

  /** @type {(key: string, token: number, place?: Place, states?: string[]) => Entry} */
  #held(key, token, place, states = ['in_progress', 'unknown']) {
    const entry = this.#entries.get(this.#idOf(key, place))
    if (entry?.record.token === token && states.includes(entry.record.state)) return entry
    throw memoryRefusal('stale_token', 'the caller no longer holds the reservation')
  }

  /** @type {(key: string, options: any, operation?: Entry, subject?: Subject) => Entry} starts the next attempt */
  #start(key, options, operation, subject) {
    const { scope = '', fingerprint = '', owner = randomUUID(), onLapse, route, request, lookup, steps, step } = options
    const id = this.#idOf(key, options)
    const entry = this.#entries.get(id) ?? /** @type {Entry} */ ({ waiters: /** @type {Entry['waiters']} */ ([]) })
    entry.hasRunBefore ||= Boolean(entry.record) && !entry.isResumable
    entry.record = {
      key: String(key), scope, tenant: tenantIn(options.account), state: 'in_progress', fingerprint, owner,
      attempt: (entry.record?.attempt ?? 0) + 1, token: ++this.#lastToken, created_at: new Date().toISOString(),
      on_lapse: onLapse, route, request: operation?.record.request ?? request, lookup, steps: entry.record?.steps,
      step: step && { name: step.name, key: step.key, scope: step.scope },
      ...subjectFields(subject), ...guardsOf(subject).length > 0 && { blocks: true },
    }
    this.#entries.set(id, Object.assign(entry, { isResumable: steps, operation, subject, released: [] }))
    entry.call ??= options.operation
    if (entry.call) entry.record.operation = { name: entry.call.name }
    if (options.pays) Object.assign(entry, { order: this.#orderOf(options.pays), hasProof: options.pays.proof })
    if (operation) {
      (operation.steps ??= new Set()).add(entry)
      operation.skipped = [...operation.skipped ?? [], ...operation.released ?? []]
      operation.record.steps = [...new Set(operation.record.steps).add(step.name)]
    }
    return entry
  }

  /** @type {(entry: Entry, fields: Partial<KeyRecord>) => KeyRecord} */
  #change(entry, fields) {
    const record = Object.assign(entry.record, fields)
    record.unfinished = (entry.steps || entry.call) && record.state === 'unknown' || undefined
    if (entry.order) endQuestion(entry.order) // Its lookup may have missed this change.
    for (const wake of entry.waiters.splice(0)) wake()
    return structuredClone(record)
  }
}

module.exports = { MemoryClient, stepSeed }
