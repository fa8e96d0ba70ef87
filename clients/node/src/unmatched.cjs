// Notices a write request with a key that the application has accepted, although nothing has protected it.
//
// Such a request never reaches a middleware, so Node.js's diagnostics channel shows it instead. Two things are in doubt,
// and are left out. A call of once can derive its key in any way, so it counts for all requests that are in progress. And
// if onced is at work elsewhere in the process, a server on which no middleware has run can be a proxy or a provider.
'use strict'

const { isAccepted, isSafe } = require('./call.cjs')
const { requestStarts, splitURL } = require('./request.cjs')

/** @import { IncomingMessage, ServerResponse } from 'node:http' */
/** @import { Server } from 'node:net' */
/** @import { PatternCheck } from './patterns.cjs' */
/** @import { Warnings } from './warnings.cjs' */

/**
 * What is protected. All copies of this client in a process share it, so its fields must stay as they are.
 * @type {{ requests: WeakSet<object>, servers: Set<Server>, calls: number, running: number }}
 */
const protection = /** @type {any} */ (globalThis)[Symbol.for('onced.protection')] ??= {
  requests: new WeakSet(), // those that have reached a middleware, or are already counted
  servers: new Set(), // the open ones on which a middleware has run
  calls: 0, // of once, of named operations, and of reserve by the application
  running: 0, // of these calls
}

/** The option that distinguishes the reserve of an Operation from that of the application. */
const byOperation = Symbol.for('onced.operation')

/** @type {Set<UnmatchedCheck>} those of the open middlewares */
const unmatchedChecks = new Set()
const maxChecks = 1000 // A program can create a middleware for each request, and never close it.

/** UnmatchedCheck reports the unprotected requests of the process for a middleware, until that is closed. */
class UnmatchedCheck {
  /** @type {WeakSet<Server>} those on which the middleware has run */
  servers = new WeakSet()

  /**
   * @param {PatternCheck} patterns
   * @param {Warnings} warnings
   */
  constructor(patterns, warnings) {
    this.patterns = patterns
    this.warnings = warnings
    if (unmatchedChecks.size === 0) requestStarts.subscribe(followRequest)
    if (unmatchedChecks.size < maxChecks) unmatchedChecks.add(this)
  }

  /** @param {any} call the result of adapt */
  note({ req, server: injectedInto, isStandard }) {
    if (isStandard) return noteCall() // Its request of node:http is not known.
    protection.requests.add(req)
    const server = req.socket?.server ?? injectedInto
    if (!server?.once) return
    if (!protection.servers.has(server)) server.once('close', () => protection.servers.delete(server))
    protection.servers.add(server)
    this.servers.add(server)
  }

  close() {
    if (unmatchedChecks.delete(this) && unmatchedChecks.size === 0) requestStarts.unsubscribe(followRequest)
  }
}

/** @param {unknown} message */
function followRequest(message) {
  const { request: req, response: res, server } = /** @type {{ request: IncomingMessage, response: ServerResponse, server: Server }} */ (message)
  const { method = '', url = '', headers } = req // Routers change them.
  if (isSafe(req) || !headers['idempotency-key'] || headers['onced-token']) return
  const { calls, running } = protection
  res.once('finish', () => {
    // An older copy of this client, or a gateway behind a proxy, shows itself only in the response.
    if (protection.requests.has(req) || !isAccepted(res) || res.hasHeader('idempotency-replayed')) return
    if (protection.calls > calls || !protection.servers.has(server) && (protection.servers.size > 0 || running > 0)) return
    protection.requests.add(req)
    const [path] = splitURL(url)
    const checks = [...unmatchedChecks]
    try {
      for (const { patterns } of checks) patterns.noteUnmatched(method, path)
      const reporter = checks.find(({ servers }) => servers.has(server)) ?? checks.at(-1)
      reporter?.warnings.countUnmatched(method, path)
    } catch {
      // The log has failed, which must not end the process.
    }
  })
}

/** Notes a call that can protect any request that is in progress. */
function noteCall() {
  protection.calls++
}

/** @type {<T>(run: () => Promise<T>) => Promise<T>} runs such a call, which can send requests to another server of the process */
async function runCall(run) {
  noteCall()
  protection.running++
  try {
    return await run()
  } finally {
    protection.running--
  }
}

module.exports = { UnmatchedCheck, byOperation, noteCall, runCall }
