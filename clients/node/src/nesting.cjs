// An error speaks only for its own operation.
//
// A NotExecuted or an OncedError that leaves an inner call says nothing about what the code around it has done before.
// Two things reveal where it comes from: the asynchronous context, and the time at which it has left its call. A queue
// can lose the context. Unrelated calls can share an error that is older than they are, so a copy leaves the call instead.
'use strict'

const { AsyncLocalStorage } = require('node:async_hooks')
const { NotExecuted, errorTimes, isGuardRefusal, outcomeUnknown } = require('./errors.cjs')

/** @type {AsyncLocalStorage<Frame>} shared by all copies of this file */
const frames = /** @type {any} */ (process)[Symbol.for('onced.frames')] ??= new AsyncLocalStorage()

/** @type {WeakMap<object, Frame>} the handler that has thrown a refusal; an error handler can run outside its context */
const throwers = new WeakMap()

/** Frame is one run of a user's function, step, lookup, or handler. */
class Frame {
  began = ++errorTimes.now
  /** @type {WeakMap<object, boolean>} true for the errors of its inner calls, and false for those of its own steps */
  errors = new WeakMap()
  /** @type {Set<number>} of the former */
  statuses = new Set()
  /** @type {any} the last error of an inner call while mayHaveEffect is set, which can be the refusal of a guard */
  lastError
  /** It is a handler, a function, or a step that has no steps itself, and has not ended yet. */
  mayHaveEffect = false

  /** @type {(error: any) => boolean} reports whether an error is from an inner call */
  isInner(error) {
    if (!speaksForCall(error)) return false
    return this.errors.get(error) ?? Number(errorTimes.left.get(error)) > this.began
  }

  /** @type {(fn: () => unknown, canChange?: boolean) => Promise<unknown>} replaces an inner error; see outcomeUnknown */
  async run(fn, canChange) {
    this.began = ++errorTimes.now
    try {
      return await frames.run(this, fn)
    } catch (cause) {
      throw this.isInner(cause) ? Object.assign(outcomeUnknown(canChange), { cause }) : cause
    }
  }
}

/** @type {(error: any) => boolean} The refusal of a guard has its own rules; see afterPossibleEffect. */
function speaksForCall(error) {
  if (isGuardRefusal(error)) return false
  return error instanceof NotExecuted || ['NotExecuted', 'OncedError'].includes(error?.name)
}

/**
 * Runs a call or a step, and notes the error that leaves it.
 * @param {() => Promise<unknown>} call
 * @param {Frame} [owner] of the step
 * @returns {Promise<unknown>}
 */
async function noteError(call, owner) {
  const began = ++errorTimes.now
  try {
    return await call()
  } catch (/** @type {any} */ thrown) {
    const isShared = Number(errorTimes.created.get(thrown)) < began
    const error = isShared ? Object.setPrototypeOf(new Error(thrown.message), thrown) : thrown
    if (!speaksForCall(error) && !isGuardRefusal(error)) throw error
    const outer = frames.getStore()
    if (outer?.mayHaveEffect) outer.lastError = error
    if (!speaksForCall(error)) throw error
    errorTimes.left.set(error, ++errorTimes.now)
    outer?.errors.set(error, true)
    if (owner) owner.errors.set(error, false)
    else outer?.statuses.add(error.status)
    throw error
  }
}

/** @type {(status: number) => void} notes that a call returns a Response that is a failure */
function noteStatus(status) {
  frames.getStore()?.statuses.add(status)
}

module.exports = { Frame, frames, noteError, noteStatus, throwers }
