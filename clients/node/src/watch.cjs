// Thrown errors.
//
// Frameworks turn a thrown error into a response, often with the error's own status. The 429 of a payment provider's
// second call would then free the key of a charge that has happened. So the middleware watches each error on its way
// to the error handler. No framework tells a middleware about the errors after it, so the module of each one wraps the
// place that calls the handlers. The wrappers do nothing for requests that are not protected. If a known framework
// handles a request without them, any status can come from an error, so only the header Onced-Outcome frees the key.
'use strict'

const { errorMonitor } = require('node:events')
const { callersOf } = require('./callers.cjs')
const { isGuardRefusal } = require('./errors.cjs')
const { watchExpress } = require('./express.cjs')
const { watchFastify, watchFastifyLater } = require('./fastify.cjs')
const { runKoa } = require('./koa.cjs')
const { declinesByStatus, markOf } = require('./marks.cjs')
const { watchNest, watchNestStatus } = require('./nest.cjs')
const { throwers } = require('./nesting.cjs')
const { headerEntries, outcomeOf } = require('./responses.cjs')
const { watches } = require('./watches.cjs')

/** What the user can do if the errors of a framework are not seen. */
const hookAdvice = {
  Express: 'use Express 4 or 5',
  Fastify: 'use Fastify 5, and add the middleware as a hook',
  Hono: 'add the middleware to its routes, wrap no function named fetch',
  Koa: 'add the middleware to Koa, give a mounted application a router, and keep handlers out of koa-compose',
  Nest: 'keep @nestjs/core out of the bundle, and use Nest 11 or 12',
}

/** The files that send the responses of frameworks. The middleware can be in front of one without getting its objects. */
const senders = {
  Fastify: /node_modules[\\/]fastify[\\/]/,
  Hono: /node_modules[\\/]@hono[\\/]node-server[\\/]/,
  Koa: /node_modules[\\/]koa[\\/]/,
}

/** Watch sees the errors that are thrown after the middleware, and decides what they mean for the key. */
class Watch {
  hasStarted = false // The route's handler has been called.
  #isHandlerCalled = false // Unlike hasStarted, it is not set when a middleware of Koa continues after next.
  /** @type {() => boolean} reports whether the function that was entered last is certainly not the route's handler */
  isInCheck = () => false
  mayFree = true // A status such as 429 means that nothing happened.
  #onlyLogin = false // Of these statuses, only 401 does.
  #mayStore = true // A status such as 404 is the result.
  #mayConflict = true // So is 409, with which a provider says that its operation is still running.
  #surprises = [] // the errors that were not made to refuse a request; they can be bugs after a charge
  hasOncePer = false // A 4xx lets another key run, and no steps say what has happened.
  isCutOff = false // An error has interrupted the response.
  refusal // of a guard, which the handler has thrown
  #report // the header Onced-Outcome at the time of an error, because Koa then removes all headers
  frame // of a protected handler
  #threwInner = false // An error handler would take the error of an inner call for that of the handler.
  #errors = new Set()
  #isBlind = false // The framework can handle an error unseen.
  call
  response // the object that has the headers
  #held

  /**
   * @param {object} call the result of adapt
   * @param {HeldResponse | TappedResponse} held
   */
  constructor(call, held) {
    this.call = call
    this.response = call.reply ?? call.res
    this.#held = held
  }

  /** @returns {Promise<unknown>} the result of the middleware's next function */
  async run() {
    const { call } = this
    if (call.isStandard) return call.next(this) // It passes each error to fail.
    watches.set(call.req, this)
    // After an error of the source, Nest ends the response as if it were complete.
    call.res.on('pipe', source => source.once?.(errorMonitor, error => this.#held.isEventStream && this.fail(error)))
    this.#watchSender()
    try {
      watchExpress(call.req, this)
      if (call.framework === 'koa') return await runKoa(call, this, this.#held)
      if (call.framework === 'fastify') watchFastify(call, this)
      else if (call.framework === 'none' || isBehindMiddie(call)) watchFastifyLater()
      watchNestStatus(call.res, this)
      watchNest(call)
      return await call.next()
    } catch (error) {
      this.fail(error)
      throw error
    }
  }

  /** @returns {boolean} whether an error was seen */
  get hasFailed() {
    return this.#errors.size > 0
  }

  /** @returns {boolean} whether the handler may have made the response itself, rather than a check or an error */
  get mayHaveResponded() {
    if (this.hasFailed) return this.hasStarted && this.#report === undefined
    return this.#isHandlerCalled || !this.isInCheck()
  }

  /**
   * Notes that a framework can handle an error of this request unseen.
   * @param {keyof hookAdvice} framework
   */
  miss(framework) {
    this.mayFree = false
    this.#isBlind = true
    this.call.warnings.add('hook', framework, `cannot see the errors that handlers throw in ${framework}, so a status such as ` +
      `401 or 429 does not free a key, and its outcome is unknown; ${hookAdvice[framework]}, or set ` +
      'Onced-Outcome: not-executed if nothing has happened')
  }

  /** Checks which framework sends a status that would free the key or its guard. */
  #watchSender() {
    const { call, call: { res, res: { writeHead } } } = this
    const check = res.writeHead = (status, ...rest) => {
      const isReported = () => res.hasHeader('onced-outcome') ||
        headerEntries(rest.find(argument => typeof argument === 'object')).some(([name]) => /^onced-outcome$/i.test(name))
      const frees = outcomeOf(Number(status)) === 'not-executed' || this.#opensGuard(status) && status !== 402
      const framework = frees && !this.hasFailed && !isReported() && unwatchedFramework(call, Number(status), callersOf(check))
      if (framework) this.miss(framework)
      return writeHead.call(res, status, ...rest)
    }
  }

  /** @type {(status: number) => boolean} */
  #opensGuard(status) {
    return this.hasOncePer && declinesByStatus(status)
  }

  /** Notes that the route's handler is called. Its response is the result, even if an earlier error was ignored. */
  start() {
    this.hasStarted = this.#isHandlerCalled = this.#mayStore = this.#mayConflict = true
    this.#surprises = []
    this.refusal = undefined
    this.#threwInner = false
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
    this.#report = this.response.getHeader('onced-outcome')
    if (this.#errors.has(error)) return
    this.#errors.add(error)
    this.#threwInner ||= !this.#report && this.frame?.isInner(error)
    this.isCutOff ||= this.#held.status > 0
    const isRefusal = !this.hasStarted && isRefusalError(error) && precedesHandler()
    this.mayFree &&= isRefusal
    this.#onlyLogin ||= !isGuard
    this.refusal = [...causesOf(error)].find(isGuardRefusal) ?? this.refusal
    if (this.refusal) throwers.set(this.refusal, this.frame)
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
    const errors = this.#isBlind ? [undefined] : this.#surprises
    return this.#opensGuard(status) && errors.some(error => ![402, error?.status, error?.statusCode].includes(status))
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
    if (this.#threwInner && String(report) !== 'executed') return 'unknown'
    if (report === undefined && this.frame?.statuses.has(status)) return 'unknown'
    const outcome = outcomeOf(status, report)
    const frees = outcome === 'not-executed' || this.#opensGuard(status) && status !== 402 && !this.refusal // see mark
    if (report === undefined && frees && this.frame?.lastError) return 'unknown'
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
    return markOf(status, report ?? (this.refusal && 'executed'), Boolean(this.call.match))
  }
}

/** @type {(call: any) => boolean} Fastify's plugins for the middleware of Express put its logger on the response. */
const isBehindMiddie = ({ framework, res }) => framework === 'express' && Boolean(res.log)

/**
 * Returns the name of the framework that sends a response if its errors are not watched.
 * @param {any} call the result of adapt
 * @param {number} status
 * @param {{ file: string }[]} callers
 * @returns {string | undefined}
 */
function unwatchedFramework(call, status, callers) {
  const { framework, request } = call
  if (framework === 'koa' && request.mountPath && !request._matchedRoute) return 'Koa' // koa-mount hides its functions.
  if (status !== 401 && call.mayBeComposed?.()) return 'Koa' // A forged webhook must not block the key of the real one.
  const watched = call.fastify || isBehindMiddie(call) ? 'fastify' : framework
  return Object.keys(senders).find(name => name.toLowerCase() !== watched && callers.some(({ file }) => senders[name].test(file)))
}

/**
 * Reports whether an error was made to become a response: by http-errors, which Express, Koa, and @fastify/sensible
 * use, by Fastify, by Nest, or by Hono. The status of any other error describes another service's response.
 * @param {any} error
 * @returns {boolean}
 */
function isHTTPError(error) {
  return typeof error?.expose === 'boolean' && typeof error.status === 'number' ||
    error?.name === 'FastifyError' || /^FST_/.test(error?.code) ||
    typeof error?.getResponse === 'function' && ('getStatus' in error || 'res' in error)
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
