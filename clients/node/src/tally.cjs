// Counts observed requests.
'use strict'

const { detached } = require('./detached.cjs')
const { sendLastReports, tallies } = require('./shutdown.cjs')

const reportInterval = 10_000
const maxEntries = 100 // of one report

/** Tally counts observed requests, and reports them in the background from the first one on. */
class Tally {
  #client
  /** @type {Map<string, Record<string, number>>} the counts that are not reported yet, by route and result */
  #routes = new Map()
  #servers = new WeakSet()

  /** @param {Client} client */
  constructor(client) {
    this.#client = client
  }

  /**
   * @param {string} route
   * @param {string} result
   * @param {number} count
   */
  add(route, result, count = 1) {
    if (tallies.size === 0) process.on('exit', sendLastReports)
    if (!tallies.has(this)) this.#reportAfter(0)
    tallies.add(this)
    if (Buffer.byteLength(route) > 256) route = route.slice(0, 85) // A UTF-16 code unit has up to three bytes.
    if (!this.#routes.has(route) && this.#routes.size >= maxEntries - 1) route = 'other'
    const counts = this.#routes.get(route) ?? {}
    this.#routes.set(route, { ...counts, [result]: (counts[result] ?? 0) + count })
  }

  /** @param {import('node:net').Server | undefined} server */
  reportAtClose(server) {
    if (!server || this.#servers.has(server)) return
    this.#servers.add(server)
    server.once('close', () => this.#reportAfter(0, false)) // If the process ends first, lastCalls has the counts.
  }

  /** @returns {object[][]} the requests that report the remaining counts if the process exits now */
  lastCalls() {
    return this.#take().map(part => this.#client.reportRequests(part))
  }

  #reportAfter(delay, repeats = true) {
    detached(() => setTimeout(async () => {
      await this.#report().catch(error => this.#client.log.error('onced: reporting observed requests failed:', error))
      if (repeats) this.#reportAfter(reportInterval)
    }, delay)).unref()
  }

  /**
   * Announces the routes, and then reports the counts. It keeps those that no node has confirmed. The announcement
   * comes first because a node that hangs can process a report later, and would count it twice.
   */
  async #report() {
    const routes = [...this.#routes.keys()].map(route => ({ route, result: 'first', count: 0 }))
    for (let tries = 1; !await this.#client.report(routes); tries++) if (tries === this.#client.nodes.length) return
    for (const part of this.#take()) {
      if (!await this.#client.report(part)) for (const { route, result, count } of part) this.add(route, result, count)
    }
  }

  /** Removes the counts, and returns them in parts that fit into a report. */
  #take() {
    const entries = [...this.#routes].flatMap(([route, counts]) => {
      this.#routes.set(route, {})
      return Object.entries(counts).map(([result, count]) => ({ route, result, count }))
    })
    const parts = []
    while (entries.length > 0) parts.push(entries.splice(0, maxEntries))
    return parts
  }
}

module.exports = { Tally }
