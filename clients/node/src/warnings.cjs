// Mistakes that leave requests unprotected, but cannot be refused. They go to the log, and to the status of the cluster.
'use strict'

const { detached } = require('./detached.cjs')
const { RequestNames } = require('./names.cjs')

/** @import { Log } from './types.cjs' */

/** @typedef {{ kind: 'pattern' | 'hook', subject: string }} Warning */

const warningInterval = 10_000 // A node forgets a warning after 30 seconds.
const maxWarningsPerReport = 100
const maxSubjectBytes = 256

/** @type {WeakMap<Log, Set<string>>} the messages in each log, which several middlewares can share */
const loggedWarnings = new WeakMap()

/** @type {WeakMap<Log, RequestNames>} the unprotected requests in each log */
const loggedRequests = new WeakMap()

/** Warnings logs each warning of a middleware once, and reports it until it is withdrawn. It also counts unprotected requests. */
class Warnings {
  /** @type {Map<string, Warning>} */
  #current = new Map()
  /** @type {Map<string, number>} the counts that no node has confirmed, by name */
  #unmatched = new Map()
  #closed = new AbortController()
  /** @type {NodeJS.Timeout | undefined} */
  #timer
  #client
  #log

  /**
   * @param {{ reportMistakes?(report: object, background: AbortSignal): Promise<boolean> }} client
   * @param {Log} log
   */
  constructor(client, log) {
    this.#client = client
    this.#log = log
  }

  /** @type {(kind: Warning['kind'], subject: string, message: string) => void} */
  add(kind, subject, message) {
    if (this.#current.has(kind + subject)) return
    const { read } = new TextEncoder().encodeInto(subject, new Uint8Array(maxSubjectBytes))
    this.#current.set(kind + subject, { kind, subject: subject.slice(0, read) })
    this.#reportAfter(0)
    const logged = loggedWarnings.getOrInsert(this.#log, new Set())
    if (!logged.has(message)) this.#log.warn(`onced: ${message}`)
    logged.add(message)
  }

  /** @type {(kind: Warning['kind'], subject: string) => void} */
  withdraw(kind, subject) {
    this.#current.delete(kind + subject)
  }

  /** @type {(method: string, path: string) => void} */
  countUnmatched(method, path) {
    const names = loggedRequests.getOrInsertComputed(this.#log, () => new RequestNames())
    const { name, isNew } = names.name(method, path)
    this.#count(name, 1)
    if (!isNew) return
    this.#reportAfter(0)
    this.#log.warn(`onced: a request (${name}) has an Idempotency-Key, but has not passed the middleware, so its retries run ` +
      'again; add onced() before its handler, in the same router or plugin')
  }

  close() {
    this.#closed.abort()
  }

  /** @type {(name: string, count: number) => void} */
  #count(name, count) {
    this.#unmatched.set(name, (this.#unmatched.get(name) ?? 0) + count)
    if (!this.#timer) this.#reportAfter(warningInterval)
  }

  /** @param {number} delay */
  #reportAfter(delay) {
    clearTimeout(this.#timer)
    this.#timer = detached(() => setTimeout(() => {
      this.#timer = undefined
      if (!this.#closed.signal.aborted) this.#report()
    }, delay)).unref()
  }

  /** Sends the warnings, and then the counts. A failure is not logged, because its content is. */
  async #report() {
    const send = (/** @type {object} */ report) => this.#client.reportMistakes?.(report, this.#closed.signal).catch(() => false)
    if (this.#current.size > 0) {
      this.#reportAfter(warningInterval)
      send({ warnings: [...this.#current.values()].slice(0, maxWarningsPerReport) })
    }
    const unmatched = [...this.#unmatched].map(([request, count]) => ({ request, count }))
    this.#unmatched.clear()
    if (unmatched.length > 0 && await send({ unmatched }) === false) for (const { request, count } of unmatched) this.#count(request, count)
  }
}

module.exports = { Warnings }
