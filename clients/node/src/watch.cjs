// Thrown errors.
//
// Frameworks turn a thrown error into a response, often with the error's own status. The 429 of a payment provider's
// second call would then free the key of a charge that has happened. So the middleware watches each error on its way
// to the error handler. No framework tells a middleware about the errors after it, so the module of each one wraps the
// place that calls the handlers. The wrappers do nothing for requests that are not protected.
'use strict'

const { errorMonitor } = require('node:events')
const { isGuardRefusal } = require('./errors.cjs')
const { watchExpress } = require('./express.cjs')
const { watchFastify } = require('./fastify.cjs')
const { runKoa } = require('./koa.cjs')
const { declinesByStatus, markOf } = require('./marks.cjs')
const { watchNest } = require('./nest.cjs')
const { outcomeOf } = require('./responses.cjs')
const { watches } = require('./watches.cjs')

/** Watch sees the errors that are thrown after the middleware, and decides what they mean for the key. */
class Watch {
  hasStarted = false // The route's handler has been called.
  mayFree = true // A status such as 429 means that nothing happened.
  #onlyLogin = false // Of these statuses, only 401 does.
  #mayStore = true // A status such as 404 is the result.
  #mayConflict = true // So is 409, with which a provider says that its operation is still running.
  #surprises = [] // the errors that were not made to refuse a request; they can be bugs after a charge
  hasOncePer = false // A 4xx lets another key run, and no steps say what has happened.
  isCutOff = false // An error has interrupted the response.
  refusal // of a guard, which the handler has thrown
  #report // the header Onced-Outcome at the time of an error, because Koa then removes all headers
  #errors = new Set()
  #call
  #held

  /**
   * @param {object} call the result of adapt
   * @param {HeldResponse | TappedResponse} held
   */
  constructor(call, held) {
    this.#call = call
    this.#held = held
  }

  /** @returns {Promise<unknown>} the result of the middleware's next function */
  async run() {
    const call = this.#call
    watches.set(call.req, this)
    // After an error of the source, Nest ends the response as if it were complete.
    call.res.on('pipe', source => source.once?.(errorMonitor, error => this.#held.isEventStream && this.fail(error)))
    try {
      if (call.framework === 'koa') return await runKoa(call, this, this.#held)
      if (call.framework === 'fastify') watchFastify(call, this)
      else watchExpress(call.req)
      watchNest(call.middleware)
      return await call.next()
    } catch (error) {
      this.fail(error)
      throw error
    }
  }

  /** Notes that the route's handler is called. Its response is the result, even if an earlier error was ignored. */
  start() {
    this.hasStarted = this.#mayStore = this.#mayConflict = true
    this.#surprises = []
    this.refusal = undefined
  }

  /**
   * Notes an error. Only the first place that sees it knows where it comes from.
   * @param {any} error
   * @param {() => boolean} [precedesHandler] reports whether that place is certainly not the route's handler
   * @param {boolean} [isGuard] whether that place is made for checks. Middleware of Express and Koa can be a controller
   *   that charges and leaves the response to the last function, so it is only trusted to refuse a login.
   */
  fail(error, precedesHandler = () => false, isGuard = false) {
    // A handler can end its event stream in a finally block, just before its error arrives here.
    if (this.#held.isComplete && !this.#held.isEventStream) return
    const { res, reply } = this.#call
    this.#report = (reply ?? res).getHeader('onced-outcome')
    if (this.#errors.has(error)) return
    this.#errors.add(error)
    this.isCutOff ||= this.#held.status > 0
    const isRefusal = !this.hasStarted && isRefusalError(error) && precedesHandler()
    this.mayFree &&= isRefusal
    this.#onlyLogin ||= !isGuard
    this.refusal = [...causesOf(error)].find(isGuardRefusal) ?? this.refusal
    this.#mayConflict &&= isRefusal || isHTTPError(error) || isGuardRefusal(error)
    this.#mayStore &&= this.refusal?.retry !== 'same_key' // The advice to wait must not become a final result.
    this.#mayStore &&= isRefusal || isHTTPError(error) || !isFailedCall(error)
    if (!isRefusal && !isHTTPError(error) && !this.refusal) this.#surprises.push(error)
  }

  /**
   * Reports whether a status would open once_per or pays, although it comes from an error that does not mean a decline.
   * @param {number} status
   * @returns {boolean}
   */
  hidesError(status) {
    return this.hasOncePer && declinesByStatus(status) && this.#surprises.some(error => ![402, error?.status, error?.statusCode].includes(status))
  }

  /**
   * Notes an error that an error handler passes on. If it replaces an earlier one, it means the same.
   * @param {unknown} error
   */
  passOn(error) {
    if (this.#errors.size > 0) this.#errors.add(error)
    this.fail(error)
  }

  /**
   * Returns the outcome of a response.
   * @param {number} status
   * @param {unknown} report the header Onced-Outcome
   * @returns {string}
   */
  outcome(status, report = this.#report) {
    const outcome = outcomeOf(status, report)
    const isTrusted = outcome === 'executed'
      ? this.#mayStore && (status !== 409 || this.#mayConflict) && !this.hidesError(status)
      : this.mayFree && (status === 401 || !this.#onlyLogin)
    return report !== undefined || isTrusted && !this.isCutOff ? outcome : 'unknown'
  }

  /**
   * Returns the mark of the stored response.
   * @param {number} status
   * @param {unknown} report the header Onced-Outcome
   * @returns {string | undefined}
   */
  mark(status, report = this.#report) {
    // The status of an inner refusal says nothing about what the handler did before it.
    return markOf(status, report ?? (this.refusal && 'executed'), Boolean(this.#call.match))
  }
}

/**
 * Reports whether an error was made to become a response: by http-errors, which Express, Koa, and @fastify/sensible
 * use, by Fastify, or by Nest. The status of any other error describes another service's response.
 * @param {any} error
 * @returns {boolean}
 */
function isHTTPError(error) {
  return typeof error?.expose === 'boolean' && typeof error.status === 'number' ||
    error?.name === 'FastifyError' || /^FST_/.test(error?.code) ||
    typeof error?.getStatus === 'function' && typeof error.getResponse === 'function'
}

/**
 * Reports whether an error, or one of its causes, can be from a call to another service that has not given a final
 * result. Stripe's errors have a statusCode, those of axios and got have a response, and AWS's have $metadata.
 * @param {any} error
 * @returns {boolean}
 */
function isFailedCall(error) {
  return [...causesOf(error)].some(one => {
    const { response, $metadata, headers, name, type, code } = one ?? {}
    const status = response?.status ?? response?.statusCode ?? $metadata?.httpStatusCode ?? one?.statusCode ??
      (headers && one.status)
    const kinds = [name, type, code].filter(kind => typeof kind === 'string')
    return [401, 408, 409, 429].includes(status) || status >= 500 ||
      kinds.some(kind => /Timeout|Abort|Connection|^(ECONN|ETIMEDOUT|EPIPE|UND_ERR)/.test(kind))
  })
}

/** @type {(error: any) => Set<any>} returns an error and its causes */
function causesOf(error) {
  const causes = new Set([error])
  for (const one of causes) causes.add(one?.cause)
  return causes
}

/** The errors of common packages for authentication, uploads, and validation. */
const refusalNames = [
  'UnauthorizedError', 'AuthenticationError', 'InvalidTokenError', 'JsonWebTokenError', 'TokenExpiredError',
  'NotBeforeError', 'MulterError', 'ValidationError', 'ZodError',
]

/**
 * Reports whether an error is of a kind with which middleware refuses requests, rather than one of a failed call.
 * @param {any} error
 * @returns {boolean}
 */
function isRefusalError(error) {
  if (refusalNames.includes(error?.name) || /^FAST_JWT_/.test(error?.code)) return true
  // A service's own error class often has a statusCode, too. That of a library also has the response or its headers.
  const isOwnLogin = error?.statusCode === 401 && !['headers', 'response', 'raw', 'cause'].some(name => name in error)
  if (!isHTTPError(error)) return isOwnLogin || !isFailedCall(error)
  // ctx.throw(error) only adds properties to a foreign error. Body parsers do the same, with statuses that are stored.
  return !(Object.hasOwn(error, 'expose') && outcomeOf(error.status) === 'not-executed')
}

module.exports = { Watch }
