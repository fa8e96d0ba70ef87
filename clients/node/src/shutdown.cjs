// Shutdown.
//
// - If the service does not handle SIGTERM or SIGINT, the signal ends the process when the running operations have
//   ended and their responses are sent. New operations are refused. A second signal ends the process immediately,
//   unless it follows within a second: npm forwards a signal that systemd or a terminal has also sent to its child.
// - If the service handles the signal, it decides when to exit. server.close() waits for the running operations,
//   even for those whose client has left. After the signal, it also ends the resumes, and waits for named operations.
// - When the process exits, or fails with an uncaught exception, the responses that are not stored yet are stored, the
//   outcome of running operations becomes unknown, and keys whose operation has not started are released.
'use strict'

const { Worker } = require('node:worker_threads')
const { within } = require('./limits.cjs')

const unfinished = new Set() // operations, and responses that are being sent
const signals = ['SIGTERM', 'SIGINT']
let stopSignal, stopStatus, signalObserver, isHandled, mayForce

// If a process loads several copies of this file, they share the functions of the first one. Otherwise, a signal would
// end the process without waiting for the operations of the other copies.
const shutdown = process[Symbol.for('onced.shutdown')] ??= { begin, end, onHandledSignal, isStopping: () => stopSignal !== undefined }

function begin(task) {
  if (unfinished.size === 0) {
    process.on('exit', sendLastCalls)
    process.prependListener('removeListener', keepListening)
    // These listeners stay when the tasks end. Node.js drops a signal that has arrived if its last listener is removed.
    for (const signal of signals) if (process.listenerCount(signal) === 0) process.on(signal, stop)
  }
  unfinished.add(task)
}

/** Takes over after a handler from process.once, before Node.js lets the next signal end the process. */
function keepListening(event, removed) {
  if (signals.includes(event) && removed !== stop && process.listenerCount(event) === 0) process.on(event, stop)
}

/** @param {() => void} observer runs before the service's own handler of the first signal, if it has one by now */
function onHandledSignal(observer) {
  signalObserver ??= observer
  for (const signal of isHandled ? [] : signals) {
    if (process.listenerCount(signal) > 0 && !process.listeners(signal).includes(stop)) process.prependListener(signal, stop)
  }
}

function end(task) {
  if (!unfinished.delete(task) || unfinished.size > 0) return
  process.off('exit', sendLastCalls)
  process.off('removeListener', keepListening)
  if (stopSignal) exitBySignal()
}

function stop(signal, number) {
  if (mayForce) process.exit(128 + number)
  if (stopSignal) return
  // The service handles the signal. Some packages do so only if they have the only listener.
  if (process.listenerCount(signal) > 1) {
    isHandled = true
    process.off(signal, stop)
    return signalObserver?.()
  }
  stopSignal = signal
  stopStatus = 128 + number
  if (unfinished.size === 0) exitBySignal()
  // A signal that has arrived while the event loop was blocked comes after the timers.
  setTimeout(() => setImmediate(() => { mayForce = true }), 1000).unref()
  console.warn(`onced: ${signal}: waiting for running operations. Repeat the signal after a second to end the process immediately.`)
}

/** Ends the process as the signal would have done without a listener. */
function exitBySignal() {
  process.off(stopSignal, stop)
  sendLastReports()
  process.kill(process.pid, stopSignal)
  process.exit(stopStatus) // The first process of a container ignores the signal.
}

/** @type {WeakMap<object, Set<Operation>>} */
const operationsOf = new WeakMap() // by server

/**
 * Delays the 'close' event of a server, and thus the callback of server.close(), until an operation has stopped or its
 * timeout has passed. Node.js waits only for connections, and an operation continues without one.
 * @param {import('node:net').Server | undefined} server
 * @param {Operation} operation
 */
function delayClose(server, operation) {
  if (!server) return
  const operations = operationsOf.getOrInsertComputed(server, () => {
    const running = new Set()
    beforeClose(server, () => running.size > 0 &&
      Promise.all([...running].map(({ settings, stopped }) => within(settings.timeout, stopped))))
    return running
  })
  operations.add(operation)
  operation.stopped.then(() => operations.delete(operation))
}

/**
 * Makes the 'close' event of a server wait for the promise that drain returns, if any.
 * @type {(server: any, drain: () => Promise<unknown> | false) => void}
 */
function beforeClose(server, drain) {
  const emit = server.emit.bind(server)
  server.emit = (event, ...args) => {
    const drained = event === 'close' && drain()
    if (!drained) return emit(event, ...args)
    drained.then(() => process.nextTick(emit, event, ...args))
    return true
  }
}

function sendLastCalls() {
  sendNow([...unfinished].flatMap(task => task.lastCalls ? [task.lastCalls()] : []))
}

function sendLastReports() {
  sendNow([...tallies].flatMap(tally => tally.lastCalls()))
}

/**
 * Only synchronous code can run when the process exits, so this function waits for a thread that sends the calls.
 * @param {object[][]} calls the requests of each call, for one node after the other
 */
function sendNow(calls) {
  if (calls.length === 0) return
  const done = new Int32Array(new SharedArrayBuffer(4))
  new Worker(lastCallsThread, { eval: true, execArgv: [], workerData: { calls, done } })
  Atomics.wait(done, 0, 0, 3000)
}

// This is text, because bundlers would change the code of a function.
const lastCallsThread = `
  const { calls, done } = require('node:worker_threads').workerData
  const send = ({ body, ...options }) => new Promise(resolve => {
    const { request: start } = require(options.protocol === 'https:' ? 'node:https' : 'node:http')
    const request = start({ ...options, timeout: 1000 }, response => resolve(response.statusCode < 500))
    request.on('timeout', () => request.destroy()).on('error', () => resolve(false)).end(body)
  })
  Promise.all(calls.map(async requests => {
    for (const request of requests) if (await send(request)) return
  })).then(() => {
    Atomics.store(done, 0, 1)
    Atomics.notify(done, 0)
  })`

/** @type {Set<Tally>} those that have counted a request */
const tallies = new Set()

module.exports = { beforeClose, delayClose, sendLastReports, shutdown, tallies }
