// The client of the HTTP API.
'use strict'

const { randomUUID } = require('node:crypto')
const http = require('node:http')
const https = require('node:https')
const { scheduler } = require('node:timers/promises')
const { accountOf, apiFields, checkKey, completion, errorOf, parseObject, tenantOf } = require('./api.cjs')
const { pollersOf } = require('./background.cjs')
const { Batches, minBatchedTimeout, readShare } = require('./batches.cjs')
const { Binding, identityOf, unknownCluster } = require('./binding.cjs')
const { detached } = require('./detached.cjs')
const { OncedError } = require('./errors.cjs')
const { explainRefusal } = require('./features.cjs')
const { callTimeout, cancelTimeout, sleep, tryTimeout, within } = require('./limits.cjs')
const { registerOperation } = require('./named.cjs')
const { registerLookup, runOnce } = require('./once.cjs')
const { clientOptions, milliseconds, parseDuration, parseNodes, readOptions } = require('./options.cjs')
const { Outage, isBusy, refusalReason, turnedAway } = require('./outage.cjs')
const { lookUpOrders, readPays } = require('./payment.cjs')
const { awaitCalls } = require('./running.cjs')
const { shutdown } = require('./shutdown.cjs')
const { readSubject, subjectFields } = require('./subject.cjs')
const { byOperation, noteCall } = require('./unmatched.cjs')

const reportTimeout = 2000

/** The options of reserve that the API gets in another form. */
const notFields = ['scope', 'account', 'wait', 'labels', 'oncePer', 'oneAtATime']

/**
 * Client calls the nodes of a cluster. It repeats each call on one node after the other until the outcome is known. The
 * results are the JSON of the API (spec §5).
 */
class Client {
  #current = 0 // the index of the node that gets the next call
  #reportsTo = 0 // the index of the node that gets the next report
  #searching = false // for the leader
  #cancels = new Set()
  #binding
  #isOwn = (_, index) => !this.#binding.isForeign(index)
  #outage
  #batches = new Batches(
    () => this.#binding.enforcedAt(this.#current),
    (body, limit) => this.#sendBatch(body, limit),
    message => this.log.warn(message),
  )
  // Idle connections are closed before a node does so. Otherwise, it could close one that is about to be used.
  // A connection outlasts the request that has opened it.
  #agents = [http, https].map(({ Agent }) => {
    const agent = new Agent({ keepAlive: true, timeout: 60_000 })
    const connect = agent.createConnection.bind(agent)
    return Object.assign(agent, { createConnection: (...args) => detached(() => connect(...args)) })
  })

  constructor(options) {
    const { nodes, token, clusterId, log, timeout, onUnknown } = readOptions(options, clientOptions)
    this.nodes = parseNodes(nodes ?? (process.env.ONCED_NODES || 'http://127.0.0.1:8480'))
    this.token = token ?? process.env.ONCED_TOKEN
    this.realm = String(this.nodes.map(({ host, port }) => `${host}:${port}`).sort())
    Object.assign(this, { log, timeout, onUnknown })
    const pin = clusterId || process.env.ONCED_CLUSTER_ID?.trim()
    this.#binding = new Binding(this.nodes, pin, log, (request, limit) => this.#send(request, limit))
    this.#outage = new Outage(this.#binding)
  }

  /** @returns {string | undefined} the ID of the cluster in use, once it is chosen */
  get clusterId() {
    const { name } = this.#binding
    return name === unknownCluster ? undefined : name
  }

  /** Reserves a key. The result is a reservation or, if replayed is true, the stored response. */
  async reserve(key, options = {}) {
    const { scope, account, wait = 0, fingerprint = '', owner = randomUUID() } = options
    if (!options[byOperation]) noteCall()
    const sent = performance.now()
    const maxWait = milliseconds('wait', wait)
    const fields = Object.assign(apiFields(options, notFields), subjectFields(readSubject(options)), { fingerprint, owner })
    const body = left => Object.assign(fields, { wait: `${left}ms` })
    const { pays, lookup, lease } = options
    const isValid = ({ token, replayed, response, question }) => {
      return question ? (question.order ? pays : lookup) && question.token > 0 : replayed ? response : token > 0
    }
    // If an answer were sent twice, the node would not pause before the next lookup.
    const more = { wait: maxWait, mayJoin: true, begins: !fields.step, mayWithholdWait: !pays?.answer }
    try {
      const result = await this.#call(key, 'reserve', body, { scope, account }, isValid, more)
      if (result.question) return result
      if (result.repeated && performance.now() - sent > milliseconds('lease', lease ?? '30s') / 2) {
        const late = new OncedError('unavailable', 'the lease may have ended before the reservation arrived')
        throw Object.assign(late, { uncertain: true })
      }
      return result
    } catch (error) {
      if (error.uncertain) this.#cancel(key, owner, { scope, account })
      throw explainRefusal(error)
    }
  }

  /** Records how an operation ended: with a response { status, headers, body }, or { outcome: 'unknown', reason }. */
  complete(key, token, response, options) {
    return this.#call(key, 'complete', () => ({ token, ...completion(response) }), options, undefined, { mayJoin: true })
  }

  /** Makes the key unused again, because nothing happened. */
  release(key, token, options) {
    return this.#call(key, 'release', () => ({ token }), options, undefined, { mayJoin: true })
  }

  /** Starts a new lease. */
  renew(key, token, { lease, timeout, ...options } = {}) {
    const body = () => ({ token, ...apiFields({ lease }) })
    return this.#call(key, 'renew', body, options, result => result.lease_expires_at, { timeout })
  }

  /** Returns the record of a key. */
  get(key, options) {
    return this.#call(key, '', undefined, options)
  }

  /** Runs fn once for each key, and returns its result. Later calls return the stored result. */
  once(key, fn, options) {
    return runOnce(this, key, fn, options)
  }

  /** Starts background lookups with a function, and returns the value for the option lookup of once. */
  lookup(name, find, options) {
    return registerLookup(this, name, find, options)
  }

  /** Settles the interrupted payments of the calls of once that have the same lookupName in pays. */
  lookUpOrders(pays) {
    return { close: lookUpOrders(this, readPays(pays ?? null, false), this.log) }
  }

  /** Registers an operation that any process with its name can finish, and returns the function that calls it. */
  operation(name, fn, options) {
    return registerOperation(this, name, fn, options)
  }

  /** Returns the keys that the cluster wants to be looked up. The signal ends the call. */
  questions(body, background) {
    const requests = () => this.#requestsTo('/v1/lookups', body)
    const isValid = result => parseDuration(String(result.poll_after)) >= 0
    return this.#call('', '', undefined, undefined, isValid, { requests, background, timeout: tryTimeout })
  }

  /** Sends the result of a lookup. */
  answer({ key, token }, answer, options, background) {
    const body = () => ({ token, ...answer, ...answer.response && completion(answer.response) })
    const timeout = Math.min(this.timeout, callTimeout)
    return this.#call(key, 'answer', body, options, undefined, { background, timeout })
  }

  /** Stops its lookups and resumes, waits for its named operations and its calls in the background, and closes the connections. */
  async close() {
    for (const poller of pollersOf(this)) poller.stop()
    await awaitCalls(this)
    await Promise.all(this.#cancels)
    this.#outage.probes.abort()
    for (const agent of this.#agents) agent.destroy()
  }

  /** Returns the same request for each node. */
  requests(key, call, body, { scope, account } = {}) {
    // Proxies would resolve the keys "." and "..".
    const name = encodeURIComponent(checkKey(key)).replace(/^\.+$/, dots => '%2E'.repeat(dots.length))
    const path = `/v1/keys/${name}${call && '/' + call}${scope ? '?scope=' + encodeURIComponent(scope) : ''}`
    return this.#requestsTo(path, body, account)
  }

  #requestsTo(path, body, account) {
    const headers = { 'content-type': 'application/json', 'onced-cluster': this.#binding.name }
    if (this.token) headers.authorization = `Bearer ${this.token}`
    const tenant = accountOf(account)
    if (tenant) headers['onced-tenant'] = tenantOf(tenant)
    const request = { method: body ? 'POST' : 'GET', path, headers, body: body && JSON.stringify(body) }
    return this.nodes.map(node => Object.assign({}, node, request))
  }

  /** Like requests, for a process that exits and cannot check the nodes anymore. */
  lastRequests(key, call, body, options) {
    return this.requests(key, call, body, options).filter(this.#isOwn)
  }

  /**
   * Returns the requests that report counts of observed requests, for each node that may belong to the cluster.
   * @param {{ route: string, result: string, count: number }[]} observed
   * @returns {object[]}
   */
  reportRequests(observed) {
    return this.#requestsTo('/v1/reports', { observed }).filter(this.#isOwn)
  }

  /**
   * Sends such counts to one node, once. Returns whether it has accepted them. If not, the next call tries another one.
   * @param {{ route: string, result: string, count: number }[]} observed
   * @returns {Promise<boolean>}
   */
  async report(observed) {
    await this.#binding.bind()
    const index = this.#reportsTo
    const request = this.#requestsTo('/v1/reports', { observed })[index]
    const { status } = await this.#binding.call(index, request, reportTimeout)
    if (status !== 204) this.#reportsTo = (index + 1) % this.nodes.length
    return status === 204
  }

  /**
   * Sends a report to one node after the other, and returns whether one has accepted it. It does not keep the process alive.
   * @param {{ warnings: object[] } | { unmatched: object[] }} report
   * @param {AbortSignal} signal
   * @returns {Promise<boolean>}
   */
  async reportMistakes(report, signal) {
    await this.#binding.bind()
    for (const [index, request] of this.#requestsTo('/v1/reports', report).entries()) {
      if ((await this.#binding.call(index, { ...request, signal }, reportTimeout)).status === 204) return true
    }
    return false
  }

  /**
   * Sends a call until a node accepts or refuses it. isValid checks that a response is from a node.
   * A call with the signal background ends with it, logs nothing, and does not
   * keep the process alive. With mayJoin, its first try can be part of a batch. A long outage refuses a call that begins an
   * operation at once. With mayWithholdWait, a load balancer gets the wait only after a node has said that the key is busy.
   */
  async #call(key, name, body, options, isValid = record => record.key, more = {}) {
    const { wait = 0, timeout = this.timeout, background, mayJoin, begins } = more
    let mayWithholdWait = wait > 0 && more.mayWithholdWait
    const { requests = wait => this.requests(key, name, body?.(wait), options) } = more
    const waitUntil = performance.now() + wait
    const deadline = waitUntil + timeout
    let uncertain = false // An earlier try may have taken effect, or still can.
    let reason
    const isHurried = begins && this.#outage.hurries(wait, timeout)
    const joined = mayJoin && !isHurried && timeout >= minBatchedTimeout && this.#batches.join(name, checkKey(key), body, options)
    if (joined) {
      const share = readShare(await joined, isValid, wait)
      if (share.result) return share.result
      uncertain = Boolean(share.uncertain)
      reason = 'its batch took too long'
      if ((await joined).json?.status === 409) mayWithholdWait = false
    }
    if (this.#outage.isDown(this.#current)) this.#switchFrom(this.#current)
    const first = this.#current
    const nodes = this.nodes.map((_, i) => ({ index: (first + i) % this.nodes.length, tries: 0, notBefore: 0 }))
    let foreign // a refusal by another cluster or for a low feature level, which says more than later failures
    const awaitChoice = async survey => {
      const detail = await within(deadline - performance.now(), survey, Boolean(background))
      if (!detail) return
      throw Object.assign(new OncedError('unavailable', detail, { retry_after: 1 }), { uncertain, fromNode: true })
    }
    if (!this.clusterId) {
      requests(0) // Invalid arguments must not wait for the cluster.
      reason = 'no node has named its cluster'
      await awaitChoice(this.#binding.bind())
    }
    for (let failures = 0; ;) {
      const now = performance.now()
      const candidates = nodes.filter(({ index, tries }) => !isHurried || !tries && !this.#outage.isSilent(index))
      const node = candidates.sort((a, b) => a.notBefore - b.notBefore)[0]
      if (!node || Math.max(node.notBefore, now) >= deadline || background?.aborted) break
      if (node.notBefore > now) await sleep(node.notBefore - now, Boolean(background))
      const waitLeft = Math.max(0, Math.floor(waitUntil - performance.now()))
      const left = deadline - waitLeft - performance.now()
      // Leave time for the nodes that have not been tried.
      const limit = Math.min(tryTimeout, nodes.filter(node => !node.tries).length > 1 ? left / 2 : left)
      const withholdsWait = mayWithholdWait && this.#binding.isBalanced
      const nodeWait = withholdsWait ? 0 : waitLeft
      const request = requests(nodeWait)[node.index]
      if (nodeWait) request.check = abandon => this.#outage.check(node.index, limit, abandon)
      if (background) request.signal = background
      let result
      try {
        this.#batches.inFlight++
        result = await this.#binding.call(node.index, request, Math.max(limit, 50) + nodeWait)
      } finally {
        this.#batches.inFlight--
      }
      if (result.status < 500) this.#outage.responded(node.index)
      if (result.role === 'follower' && !background) detached(() => this.#findLeader(node.index))
      if (result.status < 300 && result.json && isValid(result.json)) return result.json
      if (withholdsWait && isBusy(result.status, result.json)) {
        mayWithholdWait = false
        continue
      }
      const error = errorOf(result)
      if (error) throw Object.assign(error, { uncertain })
      const refused = result.json?.refused
      if (!refused) uncertain ||= !result.unsent
      reason = `${request.host}:${request.port}: ${result.error ?? result.json?.detail ?? `status ${result.status}`}`
      if (refusalReason(result.json)) {
        const isFinal = refused !== 'no_leader' || await within(deadline - performance.now(), this.#outage.isTotal(node, nodes))
        // Another call may have switched to a node before it was known to be down.
        if (this.#outage.isDown(this.#current)) this.#current = node.index
        if (isFinal) throw turnedAway(result.json, uncertain)
        if (nodes.length === 1) continue // The other nodes behind a load balancer need no pause.
      }
      if (result.json?.retry === 'stop') foreign = reason
      if (result.refusal) {
        if (this.clusterId && result.refusal.identity.cluster) foreign = reason
        await awaitChoice(this.#binding.rebind(node.index, result.refusal))
        if (result.refusal.named !== this.#binding.name) { // The earlier tries were meant for another cluster.
          for (const other of nodes) Object.assign(other, { tries: 0, notBefore: 0 })
          foreign = undefined
          continue
        }
      }
      const delay = Math.min(50 * 2 ** node.tries++, 1000) * (1 + Math.random()) / 2
      node.notBefore = performance.now() + Math.max(delay, 1000 * (result.json?.retry_after ?? 0))
      // Several nodes may be down. A node that refuses the cluster's ID is up, so it needs no probe.
      // Behind a load balancer, probes could use up the turns of the right cluster.
      if (++failures > 1 && !result.refusal) this.#outage.watchAll()
      if (this.nodes.length > 1 && this.#current === node.index) {
        this.#switchFrom(node.index)
        if (!background && !refused && this.#current !== node.index) this.log.warn(`onced: switching to another node, because a call failed: ${reason}`)
      } else if (this.nodes.length === 1 && node.tries === 1 && !background && !refused && !isHurried) { // Developers need the error early.
        const isDown = result.unsent && !result.refusal
        const hint = isDown ? '. Start it with "onced serve", or set ONCED_NODES to the address of a node.' : ''
        this.log.warn(`onced: a call to the node failed; trying again: ${reason}${hint}`)
      }
    }
    if (foreign && foreign !== reason) reason += `; ${foreign}`
    if (isHurried) {
      const detail = `all nodes are down: ${reason ?? 'no response in time'}`
      throw turnedAway({ detail, retry_after: 1, refused: 'no_leader' }, uncertain)
    }
    const error = new OncedError('unavailable', `no node processed the call in time: ${reason}`, { retry_after: 1 })
    throw Object.assign(error, { uncertain, fromNode: true })
  }

  /** Makes later calls start with the next node that is not down. */
  #switchFrom(index) {
    do this.#current = (this.#current + 1) % this.nodes.length
    while (this.#outage.isDown(this.#current) && this.#current !== index)
  }

  async #sendBatch(body, timeout) {
    const index = this.#current
    const request = Object.assign(this.#requestsTo('/v1/batch', {})[index], { body })
    const result = await this.#binding.call(index, request, timeout)
    if (result.role === 'follower') this.#findLeader(index)
    return result
  }

  /**
   * Sends a request once. If it has the index of a node instead of an address, it is a probe on a new connection. If it
   * has a signal, it runs in the background, and does not keep the process alive. check is like that of Outage.
   */
  #send({ body, index, check, ...options }, timeout) {
    const isProbe = index !== undefined
    if (isProbe) Object.assign(options, this.nodes[index])
    if (isProbe && this.token) options.headers = { authorization: `Bearer ${this.token}` }
    return new Promise(resolve => {
      let unsent = true
      const advice = error => /CERT|UNABLE_TO_VERIFY/.test(error.code) ? "; set ONCED_CA to the authority of the node's certificate" : ''
      const fail = (error, timedOut) => resolve({ error: (error.message || error.code) + advice(error), unsent, timedOut })
      const isSecure = options.protocol === 'https:'
      const agent = !isProbe && this.#agents[Number(isSecure)]
      const request = (isSecure ? https : http).request(Object.assign(options, { agent }), response => {
        const chunks = []
        response.on('data', chunk => chunks.push(chunk)).on('error', fail).on('end', () => {
          const { statusCode: status, headers: { 'onced-role': role, 'content-type': type } } = response
          const json = parseObject(Buffer.concat(chunks))
          resolve({ status, role, type, json, identity: identityOf(response.headers, status === 503 && json?.cluster) })
        })
      })
      const transferTime = (body?.length ?? 0) / 256 // at 256 KB per second
      const abandon = async () => {
        await scheduler.yield() // If a handler has blocked the event loop, the response can be waiting to be read.
        fail(new Error('no response in time'), true)
        request.destroy() // An error could reach a socket that has just lost its listeners, and end the process.
      }
      const timer = setTimeout(abandon, timeout + transferTime)
      const checks = check?.(abandon)
      if (checks) request.on('close', () => clearInterval(checks))
      if (options.signal) timer.unref()
      request.on('error', fail).on('close', () => clearTimeout(timer)).on('socket', socket => {
        if (options.signal) socket.unref()
        if (socket.connecting) socket.once('connect', () => { unsent = false })
        else unsent = false
      })
      request.end(body)
    })
  }

  /** Searches for the leader in the background, because a follower has to forward calls. */
  async #findLeader(follower) {
    if (this.#searching || this.nodes.length === 1 || this.#current !== follower) return
    this.#searching = true
    await Promise.all(this.requests('-', '').map(async (request, i) => {
      const { role } = await this.#binding.call(i, { ...request, path: '/readyz' }, 1000)
      if (role === 'leader' && this.#current === follower) this.#current = i
    }))
    setTimeout(() => { this.#searching = false }, 1000).unref()
  }

  /** Cancels a reserve that may have taken effect, so that no reservation remains. */
  #cancel(key, owner, options) {
    const task = { lastCalls: () => this.lastRequests(key, 'release', { owner }, options) }
    shutdown.begin(task)
    const cancel = this.#call(key, 'release', () => ({ owner }), options, undefined, { timeout: cancelTimeout })
      .catch(error => this.log.warn(`onced: a reservation can remain until its lease ends: ${error}`))
      .finally(() => {
        this.#cancels.delete(cancel)
        shutdown.end(task)
      })
    this.#cancels.add(cancel)
  }
}

module.exports = { Client }
