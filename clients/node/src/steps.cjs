// Steps.
//
// A retry of an operation with steps runs its function again. Each step is an ordinary record, so a finished one
// returns its stored result. The node ties the steps to their operation, and refuses those of an older attempt.
//
// If a step may have happened, or onced cannot run it, the operation is stopped. The handler can catch the error, but
// its response is discarded, because it would become the final result of an operation that is not finished.
'use strict'

const { createHash } = require('node:crypto')
const { checkName, readOperationOptions } = require('./features.cjs')
const { NotExecuted, OncedError, afterPossibleEffect, outcomeUnknown } = require('./errors.cjs')
const { checkResponse } = require('./failures.cjs')
const { addBounded, lookupTime, within } = require('./limits.cjs')
const { Lookup, foundStep } = require('./lookups.cjs')
const { noteError } = require('./nesting.cjs')
const { Operation } = require('./operation.cjs')
const { asStored, checkFunction, perform } = require('./perform.cjs')
const { isErased } = require('./results.cjs')
const { shutdown } = require('./shutdown.cjs')
const { announceUnknown } = require('./unknown.cjs')

/** @import { Backend, Ending, Identity, Log, Refusal, Settings } from './types.cjs' */

/**
 * @typedef {object} Stop why an operation is stopped
 * @property {string} step
 * @property {string} reason for the record
 * @property {unknown} error for the caller of once
 * @property {Error} problem for an HTTP client
 * @property {number} [token] of the step's attempt, if its outcome is unknown
 * @property {boolean} [isPermanent] Every later attempt with this code would stop here, too.
 */

const stepScope = 'onced:step'
const stepOptions = { lookup: undefined, onLapse: 'hold', timeout: undefined, declined: undefined, pays: false }

/** @type {WeakMap<Log, Set<string>>} the names of the steps whose lost result has been logged */
const loggedLosses = new WeakMap()

/**
 * Returns the key of a step. It has the form of a random UUID, which providers accept as an idempotency key.
 * @param {string} seed
 * @param {string} name
 * @returns {string}
 */
function stepKey(seed, name) {
  const bytes = createHash('sha256').update(`${seed}\n${name}`).digest().subarray(0, 16)
  bytes[6] = bytes[6] & 0x0f | 0x40
  bytes[8] = bytes[8] & 0x3f | 0x80
  return bytes.toString('hex').replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-')
}

/** Step is the record of one step. */
class Step extends Operation {
  /**
   * @param {SteppedOperation} operation
   * @param {string} name
   * @param {unknown} options
   */
  constructor(operation, name, options) {
    const { client, settings, id, token, seed, stepPayment } = operation
    const { lease, timeLimit, log = client.log } = settings
    const { lookup, onLapse, timeout, declined, pays } = readOperationOptions(options, { ...stepOptions, timeout: timeLimit })
    if (typeof pays !== 'boolean') throw new TypeError('onced: the option pays of a step must be true or false')
    if (pays && !stepPayment) throw new TypeError('onced: a step with pays requires a named operation that has the option pays')
    super(client, {
      scope: stepScope, lease, wait: 0, onLapse, timeout, declined, log,
      lookup: lookup && new Lookup(lookup, { log, byAccount: true, declined, encode: foundStep }),
    }, { key: stepKey(seed, name), account: id.account, fingerprint: '', tag: '', payment: pays ? stepPayment : undefined })
    this.fields = { step: { name, key: id.key, scope: settings.scope, token } }
    this.name = name
    this.operation = operation
    this.reasonOf = operation.reasonOf
  }

  /** @type {Operation['abandon']} */
  async abandon(cause) {
    await this.operation.beforeRelease(this)
    return super.abandon(cause)
  }

  /** @type {Operation['replay']} asks the lookup for a result that was not kept */
  async replay(response) {
    const { id: { key, account }, settings: { lookup, timeout } } = this
    if (!response.body_omitted || isErased(response) || !lookup) return super.replay(response)
    const { attempt, request } = await this.client.get(key, this.options)
    const limit = lookupTime(Number(timeout))
    const { answer, found } = await new Lookup(lookup.find, { log: lookup.log }).ask({ key, account, request, attempt, within: `${limit}ms` })
    if (answer.response) return asStored(found, answer.response)
    throw new OncedError('response_not_kept', answer.reason ?? 'the lookup found nothing', { retry: 'same_key' })
  }

  /** @param {Ending} ending */
  async record(ending) {
    const cause = ending.response?.body_omitted ? 'cannot be encoded as JSON' : 'is too large'
    const result = await super.record(ending) // It omits a body that the node refuses.
    const { onLapse, lookup, log = this.client.log } = this.settings
    if (ending.response?.body_omitted && onLapse !== 'retry' && !loggedLosses.get(log)?.has(this.name)) {
      const names = loggedLosses.getOrInsert(log, new Set())
      addBounded(names, this.name)
      log.warn(`onced: the result of the step ${JSON.stringify(this.name)} was not kept, because it ${cause}, so a later attempt ` +
        `needs ${lookup ? "the step's lookup" : 'an operator'} to continue; return only the plain data that you need, such as an ID`)
    }
    return result
  }

  /** The operation announces its unknown step. */
  announce() {}
}

/** SteppedOperation is an operation that has effects only in its steps. */
class SteppedOperation extends Operation {
  /** @type {Stop | undefined} */
  stoppedBy
  /** @type {Identity['payment']} for the step that pays; only a named operation has it */
  stepPayment
  /** @type {Map<unknown, { name: string, refusal: Refusal }>} the steps that will never run, by the error that they threw */
  refusedSteps = new Map()
  /** @type {Set<string>} */
  #names = new Set()
  /** @type {Set<Promise<unknown>>} */
  #running = new Set()
  #hasEnded = false // The handler has ended, so no step can start.
  #isDecided = false // A late step cannot stop the operation anymore.
  #hasLeftBranch = false // The handler has ended during a step, whose branch may have had more.
  #hasStarted = false // A step of this attempt has a record.

  /**
   * @param {Backend} client
   * @param {Settings} settings
   * @param {Identity} id
   */
  constructor(client, settings, id) {
    super(client, settings, id)
    this.fields = { steps: true, onLapse: undefined }
  }

  get mayHaveRunBefore() {
    return this.#hasStarted || this.attempt > 1
  }

  /** @returns {string | undefined} a step that an earlier attempt began, and that this one has not reached */
  get skippedStep() {
    return this.earlierSteps.find(name => !this.#names.has(name))
  }

  /** Only a named operation refuses a step inside another one. */
  get isInsideStep() {
    return false
  }

  /** @type {(step: Operation) => Promise<void>} a named operation can delay the release of a step */
  async beforeRelease() {}

  reservation() {
    return { ...super.reservation(), step: this.#step.bind(this) }
  }

  /**
   * Waits for the steps that still run. Returns why the operation is stopped, if it is.
   * @param {number} [limit] in milliseconds
   * @returns {Promise<Stop | undefined>}
   */
  async endSteps(limit) {
    this.#hasEnded = true
    this.#hasLeftBranch = this.#running.size > 0
    const ends = Promise.allSettled(this.#running)
    await (limit === undefined ? ends : within(limit, ends))
    this.closeSteps()
    return this.stoppedBy
  }

  /** Refuses further steps, and ignores how the running ones end. */
  closeSteps() {
    this.#hasEnded = this.#isDecided = true
  }

  /** @param {Ending} ending */
  async record(ending) {
    if (this.stoppedBy) return super.record({ outcome: 'unknown', reason: this.stoppedBy.reason, stop: ending.stop })
    if (ending.outcome === 'not-executed' && this.#hasStarted) {
      return super.record({ outcome: 'unknown', reason: `the operation gave up after a step: ${ending.reason}` })
    }
    if (ending.outcome === 'executed' && this.skippedStep && !this.#hasLeftBranch) {
      this.#warn(`has skipped the step ${JSON.stringify(this.skippedStep)}, which an earlier attempt began; ` +
        'if the step was renamed, it may have run twice')
    }
    const task = {} // delays a shutdown until the second call, too
    shutdown.begin(task)
    try {
      const result = await super.record(ending)
      // The node refuses a result while a step of any attempt may be running, or may have happened.
      if (ending.outcome === 'executed' && ['outcome_unknown', 'request_in_progress'].includes(result.refusal?.code)) {
        await super.record({ outcome: 'unknown', reason: 'the operation ended while a step was running or unknown' })
      }
      return result
    } finally {
      shutdown.end(task)
    }
  }

  /** @param {{ attempt: number, token?: number, reason: string }} unknown */
  announce(unknown) {
    if (!this.stoppedBy) return super.announce(unknown)
    const { step, token = unknown.token } = this.stoppedBy
    announceUnknown(this, { key: this.id.key, ...this.options, step, attempt: unknown.attempt, reason: unknown.reason }, token)
  }

  /**
   * @param {string} name
   * @param {(reservation: object) => unknown} fn
   * @param {unknown} [options]
   * @returns {Promise<unknown>}
   */
  async #step(name, fn, options) {
    if (this.stoppedBy) throw this.stoppedBy.error
    let step
    try {
      checkName('the name of a step', name)
      checkFunction('step', fn)
      if (this.#hasEnded) throw new Error(`onced: the step "${name}" comes after the end of its operation; await it earlier`)
      if (this.#names.has(name)) throw new Error(`onced: the step "${name}" is repeated; give each step its own name`)
      if (this.isInsideStep) throw new Error(`onced: the step "${name}" is inside another step, where a resume would skip it`)
      this.#names.add(name)
      step = new Step(this, name, options)
    } catch (error) {
      throw this.#stop(String(name).slice(0, 64), 'is not used correctly', error)
    }
    const running = noteError(() => this.runStep(step, name, fn), this.frame)
    this.#running.add(running)
    return running.finally(() => this.#running.delete(running))
  }

  /**
   * @param {Operation} step
   * @param {string} name
   * @param {(reservation: object) => unknown} fn
   * @returns {Promise<unknown>}
   */
  async runStep(step, name, fn) {
    const canChange = Boolean(step.settings.lookup) || step.settings.onLapse === 'retry'
    let hasThrown = false
    try {
      const result = await perform(step, async ({ key, attempt, token, signal }) => {
        this.#hasStarted = true
        try {
          return checkResponse(await step.frame.run(() => fn({ key, attempt, token, signal }), canChange), step.frame)
        } catch (error) {
          hasThrown = true
          if (error instanceof NotExecuted) await this.beforeRelease(step)
          const isUnknown = !(error instanceof NotExecuted) && step.settings.onLapse === 'hold'
          if (!isUnknown) throw error
          throw this.#stop(name, 'has failed, and may have happened', afterPossibleEffect(error, canChange),
            { token, problem: outcomeUnknown(canChange) })
        }
      })
      this.#hasStarted = true
      return result
    } catch (error) {
      if (hasThrown) throw error
      if (!(error instanceof OncedError)) throw this.#stop(name, 'is not used correctly', error)
      const refusal = /** @type {any} */ (error)
      const isCanceled = refusal.code === 'payment_canceled'
      if (!isCanceled && refusal.code !== 'step_not_executed') throw this.#stopAfterRefusal(name, refusal)
      const thrown = isCanceled ? refusal : new NotExecuted(`the step "${name}" was not executed in an earlier attempt`)
      this.refusedSteps.set(thrown, { name, refusal })
      throw thrown
    }
  }

  /**
   * Stops the operation with an error that describes the operation, and not the record of a step.
   * @param {string} name
   * @param {Refusal} refusal
   * @returns {unknown}
   */
  #stopAfterRefusal(name, refusal) {
    const { code, record, retryAfter = 1 } = refusal
    name = record?.step?.name ?? name // Another step can be the obstacle.
    const isRunning = code === 'request_in_progress'
    const isUnknown = code === 'outcome_unknown' && refusal.fromNode
    const what = isRunning ? 'is still running' : isUnknown ? 'may have happened'
      : code !== 'response_not_kept' ? `could not finish (${code})`
        : `is done, but its result was not kept${refusal.retry === 'stop' ? '' : `, and ${refusal.detail}`}`
    const isPermanent = ['invalid_request', 'response_not_kept'].includes(code) && refusal.retry === 'stop'
    const isFinal = isUnknown && refusal.retry === 'stop' || isPermanent
    const advice = isFinal ? { retry: 'stop' } : { retry: 'same_key', retry_after: retryAfter }
    const error = new OncedError(isRunning ? code : 'outcome_unknown', `the step "${name}" ${what}`, advice)
    Object.assign(error, { cause: refusal })
    return this.#stop(name, code === 'invalid_request' && isPermanent ? `was refused: ${refusal.detail}` : what, error,
      { problem: error, isPermanent, token: isUnknown ? record?.token : undefined })
  }

  /**
   * Stops the operation, unless it is stopped already. Returns the error.
   * @param {string} step
   * @param {string} what has happened to the step
   * @param {unknown} error
   * @param {{ problem?: Error, token?: number, isPermanent?: boolean }} more
   * @returns {unknown}
   */
  #stop(step, what, error, { problem = outcomeUnknown(true), token, isPermanent } = {}) {
    if (this.stoppedBy || this.#isDecided) return error
    const reason = `the step ${JSON.stringify(step)} ${what}`
    this.stoppedBy = { step, reason, error, problem, token, isPermanent }
    this.logStop(this.stoppedBy)
    return error
  }

  /** @param {Stop} stop */
  logStop({ reason, error, problem }) {
    this.#warn(`is stopped, because ${reason}:`, error === problem ? String(problem.cause) : error)
  }

  /** @type {(text: string, ...details: unknown[]) => void} */
  #warn(text, ...details) {
    const { log = this.client.log } = this.settings
    log.warn(`onced: the operation with the key ${JSON.stringify(this.id.key)} ${text}`, ...details)
  }
}

/**
 * @param {Backend} client
 * @param {Settings} settings
 * @param {Identity} id
 * @returns {Operation}
 */
const newOperation = (client, settings, id) => new (settings.steps ? SteppedOperation : Operation)(client, settings, id)

module.exports = { SteppedOperation, newOperation, stepKey }
