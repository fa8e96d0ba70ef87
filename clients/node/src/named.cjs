// Client.operation: checks the options and the calls of a named operation, and starts its attempts.
'use strict'

const { customerOf } = require('./api.cjs')
const { Attempt, logCall } = require('./attempt.cjs')
const { joinShutdown, registerResumes, servingFor } = require('./background.cjs')
const { OncedError } = require('./errors.cjs')
const { checkName, readOperationOptions, refuseFlaws } = require('./features.cjs')
const { refuseIfServerless } = require('./hosting.cjs')
const { encodeInput } = require('./input.cjs')
const { noteError } = require('./nesting.cjs')
const { milliseconds, readOptions } = require('./options.cjs')
const { Payment, readPays } = require('./payment.cjs')
const { checkFunction } = require('./perform.cjs')
const { runInside, trackCall } = require('./running.cjs')
const { isPlainObject, nameGuards, readGuards, readSubject } = require('./subject.cjs')
const { runCall } = require('./unmatched.cjs')

/** @import { RunningCall } from './running.cjs' */
/** @import { Backend, Question, Refusal } from './types.cjs' */

const namedOptions = {
  timeout: undefined, scope: '', lease: '10s', wait: '10s', retention: '24h', tombstone: '0s', declined: undefined,
  onUnknown: undefined, labels: undefined, oncePer: undefined, oneAtATime: undefined, pays: undefined, resumes: undefined,
}

/** @type {(options: any) => any} */
function readNamedOptions(options) {
  const { timeout, labels, pays, scope, resumes } = readOptions(options ?? {}, namedOptions)
  refuseFlaws([
    [!timeout, "a named operation requires timeout, the longest time that a step can take, as in timeout: '30s'"],
    [typeof scope !== 'string', 'scope must be a string'],
    [resumes !== undefined && typeof resumes !== 'boolean', 'resumes must be true or false'],
    [labels !== undefined && typeof labels !== 'function', 'labels must be a function of the input, as in cart => ({ order: cart.order })'],
    [isPlainObject(pays) && typeof pays.order !== 'function', 'pays.order must be a function of the input, as in cart => cart.order'],
    [typeof pays?.within === 'number' && pays.within < 1000, "pays.within is a number, which means milliseconds; add the unit, as in '15m'"],
  ])
  const settings = readOperationOptions(options, { ...namedOptions, steps: true })
  nameGuards(readGuards(settings), () => undefined, 'because the operation has no route')
  const within = pays?.within === undefined ? undefined : `${milliseconds('within', pays.within)}ms`
  return { ...settings, pays: readPays(pays, true, ['within']), within }
}

/** @type {(options: any) => string} returns the account in the options of a call */
function callerOf(options) {
  if (!isPlainObject(options) || Object.keys(options).some(name => name !== 'account')) {
    throw new TypeError('onced: the third argument of a named operation must be { account }, without other options')
  }
  const account = customerOf(options.account)
  if (account) return account
  throw new OncedError('unauthenticated', 'the request does not belong to an account')
}

/**
 * Starts to resume the operations with a name, and returns the function that calls one.
 * @param {Backend} client
 * @param {string} name
 * @param {(context: object, input: unknown) => unknown} fn
 * @param {unknown} options
 * @returns {((key: string, input: unknown, options?: unknown) => Promise<unknown>) & { close(): Promise<void> }}
 */
function registerOperation(client, name, fn, options) {
  checkName('the name of an operation', name)
  checkFunction('operation', fn)
  const { pays, within, labels, oncePer, oneAtATime, resumes, ...settings } = { ...readNamedOptions(options), name }
  if (resumes === undefined) refuseIfServerless()

  /**
   * Each of the user's functions gets its own copy of the input, so that none sees the changes of another.
   * @type {(running: RunningCall, key: string, account: string, input: string, resume?: number) => Promise<unknown>}
   */
  async function attempt(running, key, account, input, resume) {
    const order = await pays?.order(JSON.parse(input))
    const payment = (/** @type {string=} */ within) => pays && new Payment({ ...pays, order, within }, account, client.log)
    const subject = labels && !resume ? readSubject({ labels: await labels(JSON.parse(input)) ?? {}, oncePer, oneAtATime }) : undefined
    const id = { key, account, fingerprint: '', tag: '', subject, payment: resume ? undefined : payment(undefined) }
    const field = resume ? { name, resume } : { name, account, input }
    const next = new Attempt(client, settings, id, field, payment(within))
    next.onStep = timeout => { running.timeout = Math.max(running.timeout, timeout) }
    return next.run(context => runInside(running, () => fn(context, JSON.parse(input))), resume ? 0 : settings.wait)
  }

  /** @type {(key: string, account: string, input: string, resume?: number) => Promise<unknown>} */
  function start(key, ...more) {
    joinShutdown()
    /** @type {RunningCall} */
    const running = { owners: registration.owners, timeout: settings.timeout, warn: what => logCall(client, 'warn', name, key, what) }
    return trackCall(running, attempt(running, key, ...more))
  }

  /** @type {(question: Question) => Promise<void>} */
  async function resume({ key, account = '', input = '', token }) {
    try {
      await runCall(() => start(key, account, input, token))
    } catch (error) {
      // Either someone else has the operation, or the attempt has logged its end.
      if (['stale_token', 'operation_pending', 'payment_canceled'].includes(/** @type {Refusal} */ (error)?.code)) return
      logCall(client, 'error', name, key, 'has failed in the background:', error)
    }
  }

  /** @type {(key: string, input: unknown, options?: unknown) => Promise<unknown>} */
  async function call(key, input, options) {
    const account = callerOf(options ?? {})
    if ((key ?? '') === '') throw new OncedError('idempotency_key_required', 'the request has no idempotency key')
    registration.polls ??= true
    return runCall(() => start(key, account, encodeInput(input)))
  }

  const query = { name, scope: settings.scope }
  const registration = registerResumes({ client, query, lookup: { find: fn, log: client.log }, call, handle: resume, polls: resumes })
  /** @type {typeof call} */
  const callLatest = (...args) => noteError(() => (servingFor(registration).call ?? call)(...args))
  return Object.assign(callLatest, { close: registration.close })
}

module.exports = { registerOperation }
