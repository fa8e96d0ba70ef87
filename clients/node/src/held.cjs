// Holds back the response of a handler until its outcome is stored.
'use strict'

const { passedMark, toStore } = require('./marks.cjs')
const {
  endToEnd, headerEntries, markers, misleads, omit, respond, setHeaders, storedHeaders,
} = require('./responses.cjs')
const { Watch } = require('./watch.cjs')

/**
 * HeldResponse replaces the methods with which a handler writes its response, and keeps what they write until the
 * outcome is stored. Event streams and responses that are too large are sent immediately, except for their end.
 */
class HeldResponse {
  status = 0 // 0 until the handler starts its response
  onEnd = () => {} // called when the handler ends its response
  onAbort = () => {} // called when the connection is closed before that, and the handler has probably failed
  isStopped // if set, reports whether the response will be discarded
  #call
  #maxBody
  #original = {} // the methods that are replaced
  #headers = {}
  #reason // the text after the status
  #chunks = [] // the parts of the body that are not sent yet
  #events = [] // a copy of the parts of an event stream that are sent
  #expired = false // The timeout has passed.
  #toldOfClose = false // The handler knows that its connection is closed, so it may have ended its response early.
  #size = 0 // of the body so far
  #streaming = false
  #ended = false // The handler has ended its response.
  #released = false // The original methods are in use again.
  #hidden = false // The client has disconnected, but the handler does not know.
  #destroyed = false // by the handler
  #endCalled = false // The handler has called res.end, but middleware after onced can still be compressing.
  #drainListeners = [] // that middleware before onced has moved to its own stream
  #revealToRequest // see hideDisconnect

  constructor(call, maxBody) {
    const { req, res } = call
    this.#call = call
    this.watch = new Watch(call, this)
    this.#maxBody = maxBody
    const replacements = {
      writeHead: this.#start, flushHeaders: this.#startNow, write: this.#write, end: this.#end, emit: this.#emit,
      destroy: this.#destroy, on: this.#on,
    }
    for (const [name, replacement] of Object.entries(replacements)) {
      const original = this.#original[name] = res[name]
      res[name] = (...args) => this.#released ? original.apply(res, args) : replacement.apply(this, args)
    }
    if (call.isStandard) return // The rest is for code that sees res or the connection.
    let { end } = res
    const noteCall = outer => (...args) => {
      const result = outer.apply(res, args)
      this.#endCalled = this.status > 0
      return result
    }
    Object.defineProperty(res, 'end', { configurable: true, get: () => end, set: outer => { end = noteCall(outer) } })
    this.#revealToRequest = hideDisconnect(req, res, () => this.hidesDisconnect)
    // When the handler has ended a response, headersSent is false until it is sent. Otherwise, Express closes the
    // connection if the handler fails after that, and the client does not get the response.
    const properties = {
      headersSent: () => this.status > 0 && (this.#streaming || !this.isComplete),
      writableEnded: () => this.#ended,
      writableNeedDrain: original => !this.#hidden && original(),
    }
    for (const [name, value] of Object.entries(properties)) {
      const original = () => Reflect.get(Object.getPrototypeOf(res), name, res)
      Object.defineProperty(res, name, { configurable: true, get: () => this.#released ? original() : value(original) })
    }
  }

  get outcome() {
    const isTruncated = this.#ended && this.#size < this.#announced && ![204, 304].includes(this.status)
    return isTruncated || this.isBrokenOff ? 'unknown' : this.watch.outcome(this.status, this.#headers['onced-outcome'])
  }

  /** @returns {boolean} whether only a 401 or 429 says that nothing has happened, although the handler may have run */
  get mayHideEffect() {
    if (![401, 429].includes(this.status)) return false
    return this.outcome === 'not-executed' && this.#headers['onced-outcome'] === undefined && this.watch.mayHaveResponded
  }

  /** @returns {boolean} whether the response is an event stream that may lack its last events */
  get isBrokenOff() {
    return this.isEventStream && (this.#toldOfClose || this.watch.isCutOff)
  }

  /** Tells the handler of an event stream about a disconnect from now on, because the stream may have no end. */
  expire() {
    this.#expired = true
    if (!this.#hidden || this.#ended || !this.isEventStream) return
    this.#toldOfClose = true
    this.#reveal()
  }

  /** @returns {boolean} whether the handler has written its whole response, so that later errors do not matter */
  get isComplete() {
    return this.#ended || this.#endCalled
  }

  /** @returns {boolean} whether the handler must continue as if its client were still there */
  get hidesDisconnect() {
    return !this.#released && !this.#destroyed && !((this.#expired || this.#toldOfClose) && this.isEventStream)
  }

  get #announced() {
    return Number(this.#headers['content-length'] ?? 0)
  }

  /** Returns the response as it is stored. */
  stored(settings) {
    const headers = storedHeaders(this.#headers, this.#call, settings)
    const body = Buffer.concat([...this.#events, ...this.#chunks])
    return toStore({ status: this.status, headers, body, body_omitted: this.#size > this.#maxBody }, this.#mark, settings)
  }

  get #mark() {
    return this.watch.mark(this.status, this.#headers['onced-outcome'])
  }

  get #body() {
    return Buffer.concat(this.#chunks)
  }

  /** Sends the handler's response, or the end of it. */
  send(headers) {
    const { res } = this.#call
    this.#release()
    if (this.#streaming) return res.destroyed || this.#original.end.call(res, this.#body)
    const all = Object.assign(endToEnd(this.#headers), passedMark(this.status, this.#mark), headers)
    respond(res, { status: this.status, reason: this.#reason, headers: all, body: this.#body }, this.#original)
  }

  /** Sends another response instead. */
  replace(response) {
    const { req, res, headers } = this.#call
    this.#release()
    // The client must not take the response for a complete one. Without an error, HTTP/2 reports a normal end.
    if (this.#streaming) res.destroy(req.httpVersionMajor === 2 ? new Error('the response is not stored') : undefined)
    else respond(res, { ...response, headers: { ...headers, ...response.headers } }, this.#original)
  }

  /** Waits until the response is sent or the client is gone. */
  sent() {
    const { req: { socket }, res } = this.#call
    if (res.writableFinished || res.destroyed || socket.destroyed) return
    return new Promise(resolve => {
      const done = () => {
        socket.off('close', done)
        resolve()
      }
      socket.once('close', done) // A response that waits for an earlier one has no 'close' event.
      res.once('finish', done)
    })
  }

  #release() {
    this.#released = true
    this.#reveal()
  }

  /** Tells the handler that the client has disconnected. */
  #reveal() {
    const { res } = this.#call
    this.#revealToRequest?.()
    if (!this.#hidden) return
    this.#hidden = false
    for (const name of ['destroyed', '_closed']) Reflect.set(res, name, true)
    res.emit('close')
  }

  /** Replaces res.destroy, which also stream.pipeline calls if it cannot complete the response. */
  #destroy(error) {
    this.#destroyed = true
    this.#toldOfClose ||= !this.#ended
    this.#reveal()
    return this.#original.destroy.call(this.#call.res, error)
  }

  /**
   * Replaces res.on. The package compression takes the listeners for 'drain', where res.emit does not reach them.
   * @param {string} event
   * @param {Function} listener
   */
  #on(event, listener) {
    const { res } = this.#call
    const result = this.#original.on.call(res, event, listener)
    if (event === 'drain' && !res.rawListeners(event).includes(listener)) this.#drainListeners.push(listener)
    return result
  }

  /** Replaces res.writeHead. A second call has no effect. */
  #start(status, reason, headers) {
    const { req, res } = this.#call
    if (this.status) return res
    if (!(status >= 200 && status <= 999)) throw new RangeError(`invalid status code: ${status}`)
    if (typeof reason !== 'string') {
      headers = reason
      reason = req.httpVersionMajor === 2 ? undefined : res.statusMessage // HTTP/2 has no reasons.
    }
    for (const [name, value] of headerEntries(headers)) res.setHeader(name, value)
    this.status = Number(status)
    this.#reason = reason
    this.#headers = Object.assign({}, res.getHeaders())
    if (!this.isEventStream) return res
    this.#stream()
    if (this.#expired) setImmediate(() => this.expire()) // The client can have left before the stream began.
    return res
  }

  #startNow() {
    const { res } = this.#call
    if (!this.status) res.writeHead(res.statusCode) // which other middleware can have replaced, too
  }

  /** @returns {boolean} */
  get isEventStream() {
    return hasEvents(this.#headers)
  }

  #write(chunk, encoding, callback = encoding) {
    this.#startNow()
    if (this.#ended) return true
    this.#keep(chunk, encoding)
    if (typeof callback === 'function') process.nextTick(callback)
    if (!this.#streaming && this.#size > this.#maxBody) this.#stream()
    return !this.#streaming || this.#forward()
  }

  #end(chunk, encoding, callback) {
    const { res } = this.#call
    const onFinish = [chunk, encoding, callback].find(argument => typeof argument === 'function')
    if (this.#ended) return res
    this.#startNow()
    if (chunk && chunk !== onFinish) this.#keep(chunk, encoding)
    if (onFinish) res.once('finish', onFinish)
    this.#ended = true
    this.onEnd()
    return res
  }

  #keep(chunk, encoding) {
    const bytes = Buffer.from(chunk, encoding) // a copy, because the handler can reuse its buffer
    this.#chunks.push(bytes)
    this.#size += bytes.length
  }

  /** Starts to send the response before its end. */
  #stream() {
    const { res } = this.#call
    if (misleads(this.status, this.outcome) || this.isStopped?.()) { // The client will get an error instead.
      this.#chunks = []
      return
    }
    this.#streaming = true
    setHeaders(res, { ...omit(this.#headers, ['onced-outcome']), ...passedMark(this.status, this.#mark), ...markers(false) })
    this.#original.writeHead.call(res, this.status, this.#reason)
    this.#original.flushHeaders.call(res)
  }

  /** Sends what is kept, unless it is the end of the body. */
  #forward() {
    const { res } = this.#call
    if (this.#size === this.#announced) return true
    const bytes = this.#body
    this.#chunks = []
    if (this.#size > this.#maxBody) this.#events = []
    else this.#events.push(bytes)
    if (!this.#hidden) return res.destroyed || this.#original.write.call(res, bytes)
    if (!this.isEventStream || this.#size <= this.#maxBody) return true
    setImmediate(() => this.#drain()) // A stream without an end must not block the event loop.
    return false
  }

  #drain() {
    const { res } = this.#call
    res.emit('drain')
    for (const listener of this.#drainListeners.splice(0)) listener.call(res)
  }

  /**
   * Hides from the handler that the client has disconnected. Otherwise, streams would stop, and the response would
   * never end. To the handler, the response seems to wait for an earlier one on the same connection.
   */
  #emit(event, ...args) {
    const { req, res } = this.#call
    const isHTTP2 = req.httpVersionMajor === 2
    if (isHTTP2 && event === 'finish' && !this.#ended && this.hidesDisconnect) return true // It precedes 'close'.
    if (event !== 'close' || this.#ended) return this.#original.emit.call(res, event, ...args)
    const { readableEnded, errored } = req.socket ?? {} // If neither is set, the service has closed the connection.
    const isClosedByService = !isHTTP2 && !readableEnded && !errored
    if (isClosedByService || !this.hidesDisconnect) {
      this.#toldOfClose = true
      this.onAbort()
    }
    if (!this.hidesDisconnect) return this.#original.emit.call(res, event, ...args)
    this.#hidden = true
    Reflect.set(res, 'socket', null)
    for (const name of ['destroyed', '_closed']) Reflect.set(res, name, false)
    process.nextTick(() => this.#drain())
    return true
  }
}

/** @type {(headers: Record<string, unknown>) => boolean} */
const hasEvents = headers => /^\s*text\/event-stream\s*(;|$)/i.test(headers['content-type'])

/**
 * Hides a disconnect from code that watches the request or its connection, as frameworks do to cancel a handler or its
 * stream. Returns a function that delivers what was hidden.
 * @param {any} req
 * @param {any} res
 * @param {() => boolean} isHidden
 * @returns {() => void}
 */
function hideDisconnect(req, res, isHidden) {
  const { socket, destroy, stream: connection = socket } = req // In HTTP/2, each request has its own stream.
  if (!connection?.rawListeners) return () => {} // Tools that call an application directly have no connection.
  const { emit } = connection
  const postponed = []
  const events = ['close', 'error']
  const earlier = new Set(connection.rawListeners('close').concat(connection.rawListeners('error'))) // Node.js's own are among them.
  res.once('socket', () => earlier.add(connection.rawListeners('close').at(-1))) // after waiting for another response
  res.__onFinished = null // Otherwise, the package on-finished serves later callers with its earlier listener.
  const emitToEarlier = connection.emit = (event, ...args) => {
    for (const listener of events.includes(event) && isHidden() ? connection.rawListeners(event) : []) {
      if (earlier.has(listener)) continue
      connection.off(event, listener)
      postponed.push(() => listener.apply(connection, args))
    }
    return emit.call(connection, event, ...args)
  }

  req.destroy = (...args) => { // would discard the part of the body that the handler has not read yet
    if (args[0]?.code !== 'ECONNRESET' || !isHidden()) return destroy.apply(req, args)
    postponed.push(() => destroy.apply(req, args))
    return req
  }

  const state = { destroyed: false, readable: true, writable: true }
  const bind = value => typeof value === 'function' ? value.bind(socket) : value
  const openSocket = new Proxy(socket, { get: (_, name) => state[name] ?? bind(socket[name]) })
  let current = socket
  Object.defineProperty(req, 'socket', {
    configurable: true,
    get: () => current && isHidden() && !connection.writable ? openSocket : current,
    set: value => { current = value },
  })
  if (connection !== socket) {
    const isAborted = () => !isHidden() && Reflect.get(Object.getPrototypeOf(req), 'aborted', req)
    Object.defineProperty(req, 'aborted', { configurable: true, get: isAborted })
  }

  return () => {
    if (connection.emit === emitToEarlier) connection.emit = emit
    for (const deliver of postponed.splice(0)) process.nextTick(deliver)
  }
}

module.exports = { HeldResponse, hasEvents }
