// Observing.
//
// With mode: 'observe', every request reaches its handler, and every response its client, as without the middleware.
// Steps 2 and 4 run beside the handler. The results are counted, and reported to the cluster.
// The mode 'emergency' is the same, except that it first refuses a payment whose order may be paid.
'use strict'

const { delayShutdown, hasLeft, isProtected, routeName, serverOf } = require('./call.cjs')
const { OncedError, isGuardRefusal } = require('./errors.cjs')
const { hasEvents } = require('./held.cjs')
const { identify } = require('./identify.cjs')
const { callTimeout, recordTimeout, sleep, within } = require('./limits.cjs')
const { toStore } = require('./marks.cjs')
const { Operation } = require('./operation.cjs')
const { answer, headerEntries, refusal, storedHeaders } = require('./responses.cjs')
const { shutdown } = require('./shutdown.cjs')
const { Tally } = require('./tally.cjs')
const { Watch } = require('./watch.cjs')

const maxObserveDelay = 250 // before the handler
const maxStalled = 100 // reserves that are in flight while the cluster is slow
const maxFollowers = 1000 // duplicates that wait for the end of the first attempt
const followWait = 1000 // of one reserve of such a duplicate

/** What would have happened to a protected request after a refusal. After any other error, its key is not recorded. */
const observedResults = {
  request_in_progress: 'running', outcome_unknown: 'unknown', idempotency_conflict: 'refused', key_expired: 'refused',
}

/** @type {WeakMap<http.IncomingMessage, Observation>} */
const observations = new WeakMap()

/** @type {(ending?: { outcome: string }) => boolean} */
const isNotExecuted = ending => ending?.outcome === 'not-executed'

/** Observer is the state of a middleware that only observes. */
class Observer {
  isStalled = false // The last reserve was slow, so requests do not wait for the cluster.
  isFailing = false // The last key could not be recorded.
  reserving = 0
  followers = 0
  /** @type {Map<string, Promise<unknown>>} the outcomes that are being stored, by account and key */
  storing = new Map()

  /**
   * @param {Client} client
   * @param {object} settings
   */
  constructor(client, settings) {
    Object.assign(this, { client, settings, tally: new Tally(client) })
  }

  /**
   * @param {object} call the result of adapt
   * @returns {Promise<unknown>}
   */
  async observe(call) {
    const { client, settings, tally } = this
    const mayRefuse = settings.mode === 'emergency' && call.match?.rule.pays
    const isObserved = observations.has(call.req) // The middleware is used twice.
    if (isObserved && !mayRefuse) return call.next()
    const route = routeName(call)
    tally.reportAtClose(serverOf(call))
    let id, pays
    try {
      id = await identify(call, settings)
      if (mayRefuse) pays = await id.payment.admit(settings.timeout)
    } catch (error) {
      if (mayRefuse) {
        tally.add(route, isGuardRefusal(error) ? 'guarded' : 'refused')
        return answer(call, refusal(error, call.req, settings.log))
      }
      if (!(error instanceof OncedError)) settings.log.error('onced: an observed request is not recorded:', error)
      id = false
    }
    if (isObserved || id === undefined || id && isProtected(call.req, id, settings.scope)) return call.next()
    if (!id || shutdown.isStopping() || this.isStalled && this.reserving >= maxStalled) {
      tally.add(route, id ? 'unrecorded' : 'refused')
      return call.next()
    }
    const observation = new Observation(this, new Operation(client, settings, id), route)
    observations.set(call.req, observation)
    delayShutdown(call, observation.operation)
    return observation.run(call, pays)
  }
}

/** Observation counts a request. If it gets the reservation, it stores the outcome. */
class Observation {
  #ending // how the operation ended
  #endedAt
  #isOver = false // The request has no reservation, and no longer tries to get one.
  #pays // the field of its reserves
  #watch

  /**
   * @param {Observer} observer
   * @param {Operation} operation
   * @param {string} route
   */
  constructor(observer, operation, route) {
    Object.assign(this, { observer, operation, route, name: JSON.stringify([operation.id.account, operation.id.key]) })
  }

  /**
   * @param {object} call the result of adapt
   * @param {object} [pays] the result of Payment.admit, if the order has been looked up
   * @returns {Promise<unknown>}
   */
  async run(call, pays) {
    const { observer, observer: { settings } } = this
    const { payment } = this.operation.id
    if (payment) this.#pays = pays ?? await payment.observe() // A later lookup could find the handler's own payment.
    const counted = this.#count()
    if (!observer.isStalled && !await within(maxObserveDelay, counted)) observer.isStalled = true
    if (this.#isOver) return call.next()
    const giveUp = reason => this.#end({ outcome: 'unknown', reason }) // A later end of the response counts instead.
    const timer = setTimeout(giveUp, settings.timeout, `no response after ${settings.timeout / 1000} seconds`).unref()
    const tapped = new TappedResponse(call, settings, ending => {
      clearTimeout(timer)
      this.#end(ending)
    })
    this.#watch = tapped.watch
    try {
      return await tapped.watch.run()
    } catch (error) {
      if (call.framework !== 'koa' && !tapped.isComplete) giveUp('the handler threw an error')
      throw error
    }
  }

  /**
   * Leaves the key to a later middleware that protects the request.
   * @param {Operation} other
   */
  async stepAside({ id, options }) {
    if (this.#watch) this.#watch.mayFree = false // Only the later one sees the errors.
    const { operation } = this
    if (id.account !== operation.id.account || options.scope !== operation.options.scope) return
    this.#end({ outcome: 'not-executed' })
    await within(callTimeout, operation.stopped)
  }

  /** @returns {Promise<string>} what would have happened to a protected request */
  async #count() {
    const { observer, observer: { settings, storing, tally } } = this
    const began = performance.now()
    observer.reserving++
    // A response does not wait until it is stored, so an immediate retry does.
    if (storing.has(this.name)) await within(maxObserveDelay, storing.get(this.name))
    const { result, isRunning, error } = await this.#claim(0)
    observer.reserving--
    observer.isStalled = performance.now() - began >= maxObserveDelay
    tally.add(this.route, result)
    const isFailing = result === 'unrecorded'
    if (isFailing && !observer.isFailing) {
      settings.log.warn(`onced: observed requests pass, but their keys are not recorded: ${error}`)
    }
    observer.isFailing = isFailing
    if (isRunning) this.#follow()
    else this.#settle()
    return result
  }

  /**
   * @param {number} wait
   * @returns {Promise<{ result: string, isRunning?: boolean, error?: Error }>} isRunning means that another attempt has
   *   the key, and can still release it.
   */
  async #claim(wait) {
    try {
      if (!await this.operation.claim(wait, this.#pays)) return { result: 'replayed' }
      return { result: this.operation.wouldRefuse ? 'guarded' : 'first' }
    } catch (error) {
      const isRunning = error.code === 'request_in_progress' || error.record?.state === 'in_progress'
      return { result: observedResults[error.code] ?? 'unrecorded', isRunning, error }
    }
  }

  /**
   * Waits for the end of the first attempt. If that attempt releases the key, this request takes it, because the key
   * must not be unused after a duplicate has run the operation.
   */
  async #follow() {
    const { observer } = this
    const isAllowed = ++observer.followers <= maxFollowers
    while (!isNotExecuted(this.#ending)) {
      if (!isAllowed || performance.now() - this.#endedAt > recordTimeout) {
        observer.tally.add(this.route, 'unrecorded')
        break
      }
      const next = performance.now() + followWait / 4 // A node does not wait after a conflict or an error.
      const { result, isRunning } = await this.#claim(followWait)
      if (!isRunning && result !== 'unrecorded') break
      await sleep(Math.max(next - performance.now(), 0))
    }
    observer.followers--
    this.#settle()
  }

  /** Continues after the last reserve. */
  #settle() {
    this.#isOver = !this.operation.token
    if (this.#isOver) this.operation.stop()
    else if (this.#ending) this.#end(this.#ending)
  }

  /** @param {{ outcome: string, reason?: string, response?: object }} ending */
  #end(ending) {
    // After stepAside, the key is not this request's. After an unknown outcome, a duplicate may have run unnoticed.
    if (this.#ending && ending !== this.#ending && [ending, this.#ending].some(isNotExecuted)) return
    this.#ending = ending
    this.#endedAt = performance.now()
    if (!this.operation.token) return
    const { storing } = this.observer
    storing.set(this.name, this.operation.record(ending).finally(() => storing.delete(this.name)))
  }
}

/** TappedResponse keeps a copy of what a handler writes, and passes every call on. */
class TappedResponse {
  status = 0 // 0 until the handler starts its response
  isComplete = false // The handler has ended its response.
  hidesDisconnect = false
  #headers = {}
  #chunks = []
  #size = 0
  #isWriting = false // The original methods call each other.
  #hasParts = false // The handler has called res.write.
  #call
  #settings

  /**
   * @param {object} call the result of adapt
   * @param {object} settings
   * @param {(ending: object) => void} onEnd is called at the end of the response, and if the client leaves before that
   */
  constructor(call, settings, onEnd) {
    const { req, res, res: { writeHead, write, end } } = call
    this.#call = call
    this.#settings = settings
    this.watch = new Watch(call, this)
    res.writeHead = (...args) => {
      this.#start(args[0], args.slice(1).find(argument => typeof argument === 'object'))
      return writeHead.apply(res, args)
    }
    res.write = (...args) => {
      this.#hasParts ||= !this.#isWriting
      return this.#pass(write, args)
    }
    res.end = (...args) => {
      if (this.isComplete || this.#isWriting) return end.apply(res, args)
      const isGone = hasLeft(req)
      const result = this.#pass(end, args)
      this.isComplete = true
      if (this.isEventStream) setImmediate(() => onEnd(this.#ending(isGone))) // see Watch.fail
      else onEnd(this.#ending(isGone))
      return result
    }
    const onClose = () => {
      if (!this.isComplete) onEnd({ outcome: 'unknown', reason: 'the connection was closed before the response' })
    }
    if (hasLeft(req)) onClose()
    else res.once('close', onClose)
  }

  /** @returns {boolean} */
  get isEventStream() {
    return hasEvents(this.#headers)
  }

  #start(status, headers) {
    if (this.status) return
    this.status = Number(status)
    const added = headerEntries(headers).map(([name, value]) => [String(name).toLowerCase(), value])
    this.#headers = { ...this.#call.res.getHeaders(), ...Object.fromEntries(added) }
  }

  #pass(method, args) {
    const { res } = this.#call
    if (this.#isWriting || this.isComplete) return method.apply(res, args)
    this.#isWriting = true
    try {
      const result = method.apply(res, args)
      this.#start(res.statusCode) // A closed response does not call writeHead.
      this.#keep(...args)
      return result
    } finally {
      this.#isWriting = false
    }
  }

  #keep(chunk, encoding) {
    if (typeof chunk !== 'string' && !(chunk instanceof Uint8Array)) return
    const bytes = Buffer.from(chunk, Buffer.isEncoding(encoding) ? encoding : undefined)
    this.#size += bytes.length
    if (this.#size > this.#settings.maxResponse) this.#chunks = []
    else this.#chunks.push(bytes)
  }

  /** @param {boolean} isGone whether the client has left, so that the handler may have given up */
  #ending(isGone) {
    const { status } = this
    const length = Number(this.#headers['content-length'] ?? (isGone ? 1 : 0)) // Koa omits the body after a disconnect.
    const isTruncated = this.#size < length && ![204, 304].includes(status)
    const isBrokenOff = this.isEventStream && (isGone || this.watch.isCutOff)
    if (isTruncated || isBrokenOff || isGone && (this.#hasParts || status >= 400)) {
      return { outcome: 'unknown', reason: 'the response was interrupted' }
    }
    const headers = storedHeaders(this.#headers, this.#call, this.#settings)
    const isOmitted = this.#size > this.#settings.maxResponse
    const report = this.#headers['onced-outcome']
    const response = { status, headers, body: Buffer.concat(this.#chunks), body_omitted: isOmitted }
    return {
      outcome: this.watch.outcome(status, report),
      reason: `the handler responded with status ${status}`,
      response: toStore(response, this.watch.mark(status, report), this.#settings),
    }
  }
}

module.exports = { Observer, observations }
