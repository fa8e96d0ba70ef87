// Runs the test vectors in clients/vectors with a copy of onced.cjs.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const fs = require('node:fs')
const http = require('node:http')
const path = require('node:path')
const { header, listen, optional, send } = require('./helper.cjs')

const directory = path.join(__dirname, '../../vectors')
const quiet = { warn() {}, error() {} }

/** A refusal, so that the handler does not run. */
const refused = { status: 429, body: { code: 'rate_limited', detail: '', retry: 'same_key' } }

const read = file => JSON.parse(fs.readFileSync(path.join(directory, file + '.json')))

/**
 * Runs the cases of a file. Returns a promise for each one: undefined, or { name, error } if it fails. lanes is the
 * number of cases that run at once, and limit is the time for each in milliseconds.
 */
function run(file, client, { lanes = Infinity, limit = 10_000 } = {}) {
  const { cases, accepted } = read(file)
  const results = []
  const runCase = async c => {
    let timer
    const cleanup = []
    const t = { after: step => cleanup.push(step) }
    const hangs = new Promise((_, reject) => { timer = setTimeout(reject, limit, new Error('the case does not end')) })
    try {
      await Promise.race([runners[file](client, c, accepted, t), hangs])
    } catch (error) {
      return { name: `${file}: ${c.name}`, error }
    } finally {
      clearTimeout(timer)
      await Promise.all(cleanup.map(step => step()))
    }
  }
  for (const c of cases) results.push(Promise.resolve(results[results.length - lanes]).then(() => runCase(c)))
  return results
}

const runners = {
  /** Sends the key through the middleware. A node sees it in the path of the reserve call. */
  async keys(client, c, accepted, t) {
    const nodes = await cluster(t, accepted, () => refused)
    const headers = c.headers.flatMap(value => ['Idempotency-Key', Buffer.from(value).toString('latin1')])
    const request = { method: 'POST', url: '/', rawHeaders: headers, headers: {}, readableEnded: true }
    const response = await direct(client, nodes, request)
    if (c.code) return assert.equal(JSON.parse(response.body).code, c.code)
    assert.equal(nodes.calls[0]?.key, c.key)
  },

  async accounts(client, c, accepted, t) {
    const nodes = await cluster(t, accepted, () => refused)
    const request = { method: 'POST', url: '/', rawHeaders: ['Idempotency-Key', 'k'], headers: {}, readableEnded: true }
    await direct(client, nodes, request, { account: () => c.account })
    assert.equal(nodes.calls[0]?.tenant, c.tenant)
  },

  async fingerprints(client, c, accepted, t) {
    const nodes = await cluster(t, accepted, () => refused)
    const body = c.body_base64 ? Buffer.from(c.body_base64, 'base64') : Buffer.from(c.body ?? '')
    const headers = [...c.headers.filter(([name]) => name !== 'Idempotency-Key'), ['Idempotency-Key', 'k']].flat()
    const request = { method: c.method, url: `${c.path}?${c.query}`, rawHeaders: headers, headers: {} }
    await direct(client, nodes, { ...request, rawBody: body, readableEnded: true })
    assert.equal(nodes.calls[0]?.body.fingerprint, c.fingerprint)
  },

  async ids(client, c, accepted, t) {
    const nodes = await cluster(t, accepted, () => refused)
    const response = await direct(client, nodes, bare([]), { key: () => c.id })
    assert.deepEqual([nodes.calls[0]?.key, JSON.parse(response.body).code], [c.key, c.code ?? 'rate_limited'])
  },

  async forms(client, c, accepted, t) {
    const nodes = await cluster(t, accepted, () => refused)
    await direct(client, nodes, { ...bare(['Content-Type', c.type]), rawBody: Buffer.from(c.body) }, { key: () => 'k' })
    const { fingerprint, owner } = nodes.calls[0].body
    assert.deepEqual([fingerprint, owner.slice(-c.tag.length)], [c.fingerprint, c.tag])
  },

  async pages(client, c) {
    const key = () => Promise.reject(new client.OncedError(c.code, c.detail, c))
    const body = String((await direct(client, {}, bare(c.headers.flat()), { key })).body)
    if (c.link) assert.equal(/<a href="(.*)">/.exec(body)[1], c.link)
    else assert.equal(body.startsWith('{') ? undefined : body, c.page)
  },

  async responses(client, c, accepted, t) {
    let stored
    const nodes = await cluster(t, accepted, (call, i) => {
      if (i === 0) return c.reserve
      if (i > (c.calls?.length ?? 0)) {
        const expires = accepted.complete.body.expires_at
        return { status: 200, body: { outcome: 'replayed', replayed: true, response: stored, expires_at: expires } }
      }
      stored = call.body.response ?? stored
      return c.calls[i - 1].reply
    })
    let runs = 0
    const options = {}
    for (const [name, value] of Object.entries(c.options ?? {})) {
      options[name.replace(/_(.)/g, (_, letter) => letter.toUpperCase())] = value
    }
    const server = await listen(middleware(client, nodes, options, () => {
      runs++
      if (c.handler.throws) throw new Error('the handler fails')
      return c.handler
    }), t)
    const request = c.client ?? { method: 'POST', headers: [['Idempotency-Key', 'k']] }
    const first = await send(server.url, request)
    if (c.first) checkResponse(first, c.first, client.isWrapped)
    const expected = c.calls ?? []
    await nodes.replied(expected.length && expected.length + 1) // The last call can come after the response.
    const calls = nodes.calls.slice(1)
    assert.equal(calls.length, expected.length)
    for (const [i, want] of expected.entries()) {
      const { name, body } = calls[i]
      assert.deepEqual([name, body.outcome], [want.call, want.request.outcome])
      if (want.request.token) assert.equal(body.token, want.request.token)
      if (want.request.response) {
        assert.equal(body.response.body_omitted ?? false, want.request.response.body_omitted ?? false)
        checkMessage({ ...body.response, body: bytesOf(body.response) }, want.request.response, client.isWrapped)
      }
    }
    if (c.replay) checkResponse(await send(server.url, request), c.replay, client.isWrapped)
    assert.equal(runs, c.handler ? 1 : 0)
  },

  async failover(client, c, accepted, t) {
    const cancels = [], tries = []
    const nodes = await cluster(t, accepted, call => {
      if (call.name === 'release' && c.call !== 'release') {
        cancels.push(call)
        return {}
      }
      tries.push(call)
      return c.replies[Math.min(tries.length, c.replies.length) - 1]
    }, c.down)
    const api = new client.Client({ nodes: nodes.urls, token: nodes.token, log: quiet, timeout: c.timeout ?? '3s' })
    const call = {
      reserve: () => api.reserve('k', { lease: c.lease }),
      complete: () => api.complete('k', 7, { status: 201 }),
      release: () => api.release('k', 7),
      renew: () => api.renew('k', 7),
    }[c.call]
    const result = await call().catch(error => error)
    await api.close() // waits for cancels
    const { code, token, replayed = false, status } = c.result
    assert.equal(result?.code, code, String(result))
    if (c.call === 'reserve' && !code) {
      assert.deepEqual([result.token, result.replayed, result.response?.status], [token, replayed, status])
    }
    if (c.calls) assert.equal(tries.length, c.calls)
    assert.equal(cancels.length > 0, c.canceled)
    for (const { body } of [...tries, ...cancels]) {
      assert.deepEqual([body.owner, body.token], [tries[0].body.owner, tries[0].body.token])
    }
  },
}

/** Returns a listener that responds with 500 if the handler fails, as frameworks do. */
function middleware(client, nodes, options, handler) {
  const protect = client.onced({ account: 'shared', nodes: nodes.urls, token: nodes.token, log: quiet, ...options })
  if (client.isWrapped) return listenerOf(protect.wrap(() => responseOf(handler())))
  return (req, res) => protect(req, res, () => {
    try {
      const response = handler()
      for (const [name, value] of response.headers ?? []) res.appendHeader(name, value)
      res.statusCode = response.status
      res.end(bytesOf(response))
    } catch {
      res.statusCode = 500
      res.end()
    }
  })
}

const listenerOf = handler => optional('@hono/node-server').getRequestListener(handler, { overrideGlobalObjects: false })

const responseOf = c => new Response(bytesOf(c).length > 0 ? bytesOf(c) : null, { status: c.status, headers: c.headers })

/** @type {(rawHeaders: string[]) => object} a request for direct */
const bare = rawHeaders => ({ method: 'POST', url: '/', rawHeaders, headers: {}, readableEnded: true })

/** Passes a request to the middleware without a connection, because HTTP clients refuse some of the headers. */
async function direct(client, nodes, req, options) {
  const protect = client.onced({ account: 'shared', nodes: nodes.urls, token: nodes.token, log: quiet, ...options })
  const handler = () => assert.fail('the handler runs')
  if (client.isWrapped) {
    const headers = req.rawHeaders.flatMap((name, i) => i % 2 ? [] : [[name, req.rawHeaders[i + 1]]])
    const response = await protect.wrap(handler)(new Request(`http://internal${req.url}`, { method: req.method, headers, body: req.rawBody }))
    return { status: response.status, body: await response.text() }
  }
  return new Promise(resolve => {
    const res = new http.ServerResponse(req)
    res.end = body => resolve({ status: res.statusCode, body })
    protect(req, res, handler)
  })
}

/** Starts three nodes. replies returns the reply to the i-th call for a key, which can go to any node. */
async function cluster(t, accepted, replies, down = 0) {
  const calls = []
  const token = randomUUID()
  let finished = 0 // the number of calls with a complete reply
  const waiting = [] // functions that check this number
  const reply = async (req, res) => {
    const chunks = []
    for await (const chunk of req) chunks.push(chunk)
    if (req.method !== 'POST') return res.end('{"key":"k"}') // a health check, or a record without a tag
    // The client of another test can still be calling a node that had this port.
    if (req.headers.authorization !== `Bearer ${token}`) return req.socket.destroy()
    const [, , , key, name] = req.url.split('?')[0].split('/')
    const call = { key: decodeURIComponent(key), name, tenant: req.headers['onced-tenant'], body: JSON.parse(Buffer.concat(chunks)) }
    calls.push(call)
    res.on('finish', () => {
      finished++
      for (const check of waiting) check()
    })
    const { status, headers = [], body, drop, delay } = replies(call, calls.length - 1) ?? {}
    await new Promise(resolve => setTimeout(resolve, parseFloat(delay ?? 0)))
    if (drop) return req.socket.destroy()
    for (const [header, value] of headers) res.setHeader(header, value)
    if (typeof body !== 'string' && status >= 400) res.setHeader('Content-Type', 'application/problem+json')
    res.statusCode = status ?? accepted[name].status
    const json = status ? body : { ...accepted[name].body, ...body }
    res.end(typeof body === 'string' ? body : JSON.stringify(json))
  }
  const servers = await Promise.all([0, 1, 2].map(() => listen(reply, t)))
  const urls = servers.map((server, i) => i < down ? 'http://127.0.0.1:1' : server.url)
  // A test that ends before a reply would cause more calls, which could reach the servers of another test.
  const replied = count => new Promise(resolve => {
    const check = () => finished >= count && resolve()
    waiting.push(check)
    check()
  })
  return { calls, urls, token, replied }
}

function bytesOf({ body, body_base64: base64, body_size: size }) {
  return base64 ? Buffer.from(base64, 'base64') : Buffer.from(body ?? 'x'.repeat(size ?? 0))
}

function checkResponse(got, want, isJoined) {
  const problem = /problem\+json/.test(header(got, 'Content-Type')) ? JSON.parse(got.body) : {}
  assert.deepEqual([problem.code, problem.retry], [want.code, want.retry])
  const marker = want.replayed === null ? null : String(want.replayed)
  checkMessage(got, { ...want, headers: [...want.headers ?? [], ['Idempotency-Replayed', marker]] }, isJoined)
}

/** isJoined means that the lines of a header have passed through a Response, which joins them. */
function checkMessage(got, want, isJoined) {
  assert.equal(got.status, want.status)
  for (const [name] of want.headers ?? []) {
    const values = lines => lines.filter(line => line[0].toLowerCase() === name.toLowerCase()).map(line => line[1])
      .filter(value => value !== null)
    const compared = lines => isJoined && name !== 'Set-Cookie' ? values(lines).join(', ') : values(lines)
    assert.deepEqual(compared(got.headers), compared(want.headers), name)
  }
  if ('body' in want || want.body_base64 || want.body_size) assert.deepEqual(Buffer.from(got.body), bytesOf(want))
}

module.exports = { run, cluster, files: Object.keys(runners) }
