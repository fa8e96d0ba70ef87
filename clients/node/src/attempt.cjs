// One attempt of a named operation (spec §3.20), for a caller or in the background.
//
// It stores a result, or releases the key after an error that precedes all steps. In every other case, it reports an
// unknown outcome, so that the node plans a resume, and its caller gets operation_pending.
'use strict'

const { AsyncLocalStorage } = require('node:async_hooks')
const { setImmediate: nextTurn } = require('node:timers/promises')
const { bytesOf, parseObject } = require('./api.cjs')
const { NotExecuted, OncedError, operationPending } = require('./errors.cjs')
const { checkResponse, failedResponse } = require('./failures.cjs')
const { callTimeout, sleep, within } = require('./limits.cjs')
const { processEnded } = require('./operation.cjs')
const { asStored, checkResult, encodeResult } = require('./perform.cjs')
const { resultOf } = require('./results.cjs')
const { SteppedOperation } = require('./steps.cjs')

/** @import { Operation } from './operation.cjs' */
/** @import { Backend, CallField, Identity, Response, Settings, StoredResponse } from './types.cjs' */

/** @typedef {{ reason: string, cause?: unknown, stop?: boolean, isRejected?: boolean }} Failure isRejected releases the key. */
/** @typedef {{ response: Response, value?: unknown, canceled?: unknown }} Finish */

/** How long the branches of a function that has returned can take to reach their next step, unless a step has thrown. */
const branchTime = 1000

/** After this time without a step, the parallel branches count as ended. */
const quietTime = 250

/** @type {AsyncLocalStorage<Operation>} */
const enclosingStep = new AsyncLocalStorage()

/** @type {WeakSet<Settings>} the operations whose lack of a payment step has been logged */
const unmarked = new WeakSet()

/** @type {(detail: string) => Response} */
const canceledResponse = detail => ({
  status: 409,
  headers: { 'content-type': 'application/problem+json', 'onced-outcome': 'declined' },
  body: JSON.stringify({ code: 'payment_canceled', detail }),
})

/** @type {(response: StoredResponse) => unknown} like resultOf, but throws the error of a canceledResponse */
function replayCall(response) {
  const { code, detail } = response.status === 409 && parseObject(bytesOf(response)) || {}
  if (code === 'payment_canceled') throw new OncedError(code, detail)
  return resultOf(response)
}

class Attempt extends SteppedOperation {
  /** @type {((timeout: number) => void) | undefined} is called for each step that is sent to the node */
  onStep
  /** @type {Set<Operation>} the steps that have been sent to the node, and have not ended */
  #active = new Set()
  /** @type {Set<Operation>} those that are to be released */
  #unexecuted = new Set()
  /** @type {(() => void)[]} those who wait for the next change */
  #waiters = []
  /** @type {{ error: unknown } | undefined} why no new step can start */
  #barrier
  /** @type {((failure: Failure) => void) | undefined} is set until the attempt is over */
  #giveUp
  /** @type {NodeJS.Timeout | undefined} */
  #watchdog
  #patience
  #sentSteps = 0
  #isParallel = false
  #hasFailedStep = false
  #hasPaymentStep = false

  /**
   * @param {Backend} client
   * @param {Settings} settings
   * @param {Identity} id
   * @param {CallField} operation
   * @param {Identity['payment']} payment for the step that pays
   */
  constructor(client, settings, id, operation, payment) {
    super(client, settings, id)
    Object.assign(this.fields, { operation })
    this.stepPayment = payment
    this.unstarted = processEnded
    this.#patience = Number(settings.timeout)
  }

  /**
   * Returns the stored result, or runs fn and stores its result.
   * @param {(context: object) => unknown} fn
   * @param {number} wait
   * @returns {Promise<unknown>}
   */
  async run(fn, wait) {
    const stored = await this.reserve(wait)
    if (stored) return replayCall(stored.response)
    const { signal } = this.reservation()
    /** @type {Finish | Failure} */
    const end = await new Promise(resolve => {
      this.#giveUp = resolve
      signal.addEventListener('abort', () => resolve({ reason: 'its lease was lost', cause: signal.reason }))
      this.#noteProgress()
      this.#call(fn).then(resolve, cause => resolve({ reason: 'its result could not be read', cause }))
    })
    this.#giveUp = undefined
    this.#barrier ??= { error: new Error('onced: this attempt of the operation is over, so it starts no further step') }
    this.#noteProgress()
    this.closeSteps()
    if ('response' in end) return this.#finish(end)
    return failedResponse(await this.#fail(end), this.frame)
  }

  /** @type {(cause: unknown) => Promise<unknown>} */
  abandon(cause) {
    return this.#fail({ reason: 'its function could not start', cause })
  }

  /** The end of the attempt logs the cause. */
  logStop() {}

  get isInsideStep() {
    return this.#active.has(/** @type {Operation} */ (enclosingStep.getStore()))
  }

  /** A message can quote the input, and reasons reach notifications. */
  reasonOf() {
    return 'its function threw an error'
  }

  /**
   * Lets the other branches take their steps first. A released step never runs again if its attempt then starts another one.
   * @param {Operation} step
   */
  async beforeRelease(step) {
    this.#unexecuted.add(step)
    this.#noteProgress()
    for (let seen = 0; this.#isParallel && this.#giveUp && seen !== this.#sentSteps; await sleep(quietTime)) {
      await this.#until(() => [...this.#active].every(other => this.#unexecuted.has(other)))
      seen = this.#sentSteps
    }
    if (!this.#giveUp) await this.stopped // From then on, the node starts no step.
  }

  /** @type {SteppedOperation['runStep']} */
  async runStep(step, name, fn) {
    if (!this.earlierSteps.includes(name)) { // It may be an earlier step with a new name.
      if (this.skippedStep) await this.#until(() => !this.skippedStep || this.stoppedBy || this.#barrier)
      const obstacle = this.stoppedBy ?? this.#barrier
      if (obstacle) throw obstacle.error
    }
    this.#sentSteps++
    this.onStep?.(Number(step.settings.timeout))
    this.#isParallel ||= this.#active.size > 0
    this.#hasPaymentStep ||= Boolean(step.id.payment)
    this.#active.add(step)
    this.#noteProgress()
    try {
      return await super.runStep(step, name, reservation => this.#startStep(() => enclosingStep.run(step, fn, reservation)))
    } catch (error) {
      this.#hasFailedStep = true
      throw error
    } finally {
      this.#active.delete(step)
      this.#noteProgress()
    }
  }

  /** @type {(fn: () => unknown) => Promise<unknown>} gives a reserved step its whole timeout */
  async #startStep(fn) {
    if (!this.#giveUp) throw new NotExecuted('the attempt was over before the step could start')
    this.#noteProgress()
    try {
      return await fn()
    } finally {
      this.#noteProgress()
    }
  }

  /** @type {(fn: (context: object) => unknown) => Promise<Finish | Failure>} */
  async #call(fn) {
    const reservation = this.reservation()
    /** @type {typeof reservation.step} */
    const step = (...args) => {
      const result = reservation.step(...args)
      result.catch(() => {}) // A step can fail before the function awaits it, which would end the process.
      return result
    }
    let value
    try {
      value = checkResult(await fn({ ...reservation, step, account: this.id.account }))
      checkResponse(value, this.frame)
    } catch (error) {
      return this.#afterError(error)
    }
    if (!this.#hasFailedStep) this.#patience = Math.min(this.#patience, branchTime)
    await this.#awaitBranches()
    if (this.stoppedBy) return this.#afterError(this.stoppedBy.error)
    return { value, response: await encodeResult(value, this) }
  }

  /** @type {(error: any) => Promise<Finish | Failure>} */
  async #afterError(error) {
    this.#barrier ??= { error }
    const own = this.refusedSteps.get(error) ?? this.refusedSteps.get(error?.cause)
    const isCanceled = own?.refusal.code === 'payment_canceled'
    this.#noteProgress()
    await (isCanceled ? this.#awaitBranches() : this.#until(() => this.#active.size === 0))
    const { stoppedBy } = this
    const isRejected = this.#sentSteps === 0 && this.earlierSteps.length === 0 && error?.code !== 'operation_pending' // of a nested call
    if (stoppedBy && !isRejected) return { reason: stoppedBy.reason, cause: stoppedBy.error, stop: stoppedBy.isPermanent }
    if (isCanceled) return { canceled: own.refusal, response: canceledResponse(own.refusal.detail) }
    if (own) return { reason: `its function needs the step ${JSON.stringify(own.name)}, which cannot run anymore`, cause: error, stop: true }
    return { reason: this.reasonOf(), cause: error, isRejected }
  }

  /** Waits until all earlier steps are reached, and none runs. Promise.all can reject while other branches go on. */
  async #awaitBranches() {
    this.#noteProgress()
    do {
      await this.#until(() => this.#active.size === 0 && (!this.skippedStep || this.stoppedBy))
      await nextTurn() // A branch can now call its next step.
    } while (this.#active.size > 0 && this.#giveUp)
    this.#patience = Number(this.settings.timeout)
    this.#noteProgress()
    await this.endSteps()
  }

  /** @type {(condition: () => unknown) => Promise<void>} also returns when the attempt is over */
  async #until(condition) {
    while (this.#giveUp && !condition()) await new Promise(resolve => this.#waiters.push(() => resolve(undefined)))
  }

  /** Wakes those who wait, and restarts the watchdog. */
  #noteProgress() {
    for (const wake of this.#waiters.splice(0)) wake()
    clearTimeout(this.#watchdog)
    if (!this.#giveUp) return
    const limits = [...this.#active].map(step => Math.max(Number(step.settings.timeout), Number(this.settings.timeout)))
    const limit = Math.max(this.#patience, ...limits)
    this.#watchdog = setTimeout(() => {
      const stop = Boolean(this.skippedStep) && this.#waiters.length > 0 && this.#active.size === 0 && !this.stoppedBy
      const reason = stop
        ? `its function has skipped the step ${JSON.stringify(this.skippedStep)}, which an earlier attempt began`
        : `no step has started or ended for ${limit} ms`
      this.#giveUp?.({ reason, stop, cause: this.#barrier?.error })
      this.expire()
    }, limit)
  }

  /** @type {(finish: Finish) => Promise<unknown>} */
  async #finish({ value, response, canceled }) {
    const result = await within(callTimeout, this.record({ outcome: 'executed', response }))
    if (!result?.recorded) throw this.#pending({ reason: 'its result could not be stored', cause: result?.refusal })
    if (canceled) {
      this.#log('warn', 'has ended without its payment:', String(canceled))
      throw canceled
    }
    const isUnmarked = this.stepPayment && this.#sentSteps > 0 && !this.#hasPaymentStep && !response.headers['onced-outcome']
    if (isUnmarked && !unmarked.has(this.settings)) {
      unmarked.add(this.settings)
      this.#log('error', 'has pays, but none of its steps has { pays: true }, so a resume can charge an order that is already paid')
    }
    return asStored(value, response)
  }

  /** @type {(failure: Failure) => Promise<unknown>} records a failure, and returns the error for the caller */
  async #fail(failure) {
    const { reason, cause, stop, isRejected } = failure
    if (isRejected) this.stoppedBy = undefined // A step that is not used correctly has not begun.
    const outcome = isRejected ? 'not-executed' : 'unknown'
    const result = await within(callTimeout, this.record({ outcome, reason, stop: stop || undefined }))
    return isRejected && result?.recorded && this.lastRecord?.state !== 'unknown' ? cause : this.#pending(failure)
  }

  /** @type {(failure: Failure) => Error} */
  #pending({ reason, cause = new Error(reason) }) {
    const isStopped = Boolean(this.lastRecord?.operation?.stopped) // After stop, another process may still continue.
    this.#log(isStopped ? 'error' : 'warn', `${isStopped ? 'waits for a person' : 'is pending'}, because ${reason}:`, cause)
    return Object.assign(operationPending(isStopped), { cause })
  }

  /** @type {(level: 'warn' | 'error', what: string, ...more: unknown[]) => void} */
  #log(level, what, ...more) {
    logCall(this.client, level, String(this.settings.name), this.id.key, what, ...more)
  }
}

/** @type {(client: Backend, level: 'warn' | 'error', name: string, key: string, what: string, ...more: unknown[]) => void} */
function logCall({ log }, level, name, key, what, ...more) {
  const message = `onced: the operation ${JSON.stringify(name)} with the key ${JSON.stringify(String(key))} ${what}`
  log[level](more.length > 0 ? message.replaceAll('%', '%%') : message, ...more) // With more arguments, it is a format.
}

module.exports = { Attempt, logCall }
