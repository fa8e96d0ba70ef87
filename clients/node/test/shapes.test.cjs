// Tests keys from a function, and event streams. e2e/frameworks has the scenarios that all languages share.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { once } = require('node:events')
const http2 = require('node:http2')
const { Readable } = require('node:stream')
const { text } = require('node:stream/consumers')
const { after, before, test } = require('node:test')
const { gzipSync } = require('node:zlib')
const { Client, onced } = require('../src/index.cjs')
const {
  charge, deferred, finalState, header, listen, optional, send, sendAndLeave, startNode, withPackages,
} = require('./helper.cjs')

const timeout = 60_000
const log = { warn() {}, error() {} }
const events = { 'Content-Type': 'text/event-stream' }

/** @type {any} */
let node
/** @type {Client} */
let client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url })
})
after(() => node.stop())

/**
 * Starts a server with one middleware for each set of options, from the outside.
 * @param {object} t
 * @param {(req: any, res: any) => unknown} handler
 * @param {...object} layers
 */
function serve(t, handler, ...layers) {
  return listen(layers.reduceRight((/** @type {Function} */ next, options) => {
    const middleware = onced({ account: 'shared', nodes: node.url, log, ...options })
    return (/** @type {any} */ req, /** @type {any} */ res) => middleware(req, res, () => next(req, res))
  }, handler), t)
}

/** Returns a handler that counts its runs, and responds with the request's body. */
function echo() {
  const handler = async (/** @type {any} */ req, /** @type {any} */ res) => {
    handler.runs++
    res.end(await text(req))
  }
  handler.runs = 0
  return handler
}

const key = (/** @type {any} */ req) => req.body.id

test('an ID is a string or an exact integer', { timeout }, async t => {
  const handler = echo()
  const ids = [0, '0', 2n ** 70n, String(2n ** 70n), NaN, 2 ** 53, new Date(), Symbol('id'), () => 1]
  const { url } = await serve(t, handler, { key: (/** @type {any} */ req) => ids[req.headers.index], optional: true })
  const results = []
  for (const index of ids.keys()) {
    const response = await send(url, charge('ignored', '{}', { index }))
    results.push(header(response, 'Idempotency-Replayed') ?? response.status)
  }
  assert.deepEqual([results, handler.runs], [['false', 'true', 'false', 'true', 400, 400, 400, 400, 400], 2])
})

test('a body that can hide a key never runs unprotected', { timeout }, async t => {
  const handler = echo()
  const { url } = await serve(t, handler, { key, optional: true, maxRequest: 100, account: () => undefined })
  const gzip = { 'Content-Encoding': 'gzip' }
  const statuses = []
  for (const [body, headers] of [
    [JSON.stringify({ note: 'x'.repeat(100), id: 1 })], ['{"id":'], [gzipSync('{"id":1}'), gzip],
    [gzipSync(' '.repeat(101) + '{}'), gzip], ['{}'], [''],
  ]) statuses.push((await send(url, charge('ignored', body, headers))).status)
  assert.deepEqual([statuses, handler.runs], [[413, 400, 401, 400, 200, 200], 2])
})

test('a key function must not consume the request', { timeout }, async t => {
  const handler = echo()
  const { url } = await serve(t, handler, { key: text })
  assert.deepEqual([(await send(url, charge('ignored'))).status, handler.runs], [503, 0])
})

test('a key function applies inside other middleware', { timeout }, async t => {
  for (const outer of [{}, { key }, { key, mode: 'observe' }]) {
    const handler = echo()
    const { url } = await serve(t, handler, outer, { key })
    const body = JSON.stringify({ id: randomUUID() })
    for (let i = 0; i < 2; i++) assert.equal(String((await send(url, charge(randomUUID(), body))).body), body)
    assert.equal(handler.runs, 1)
  }
})

test('an event stream that begins after a disconnect is stored', { timeout }, async t => {
  const started = deferred()
  const service = await serve(t, (req, res) => started.resolve(res), {})
  await sendAndLeave(service, charge('late-events'), started)
  const res = await started
  res.writeHead(200, events).write('data: 1\n\n')
  res.end('data: 2\n\n')
  await service.close()
  assert.equal((await client.get('late-events')).response?.body, 'data: 1\n\ndata: 2\n\n')
})

for (const mode of ['protect', 'observe']) {
  test(`${mode}: an event stream that a failing handler ends in a finally block is unknown`, withPackages, async t => {
    const app = optional('express')().set('env', 'test')
    app.use(onced({ account: 'shared', nodes: node.url, log, mode }), async (req, res) => {
      try {
        res.writeHead(200, events).write('data: 1\n\n')
        await Promise.reject(new Error('the model failed'))
      } finally {
        res.end()
      }
    })
    const { url } = await listen(app, t)
    await send(url, charge(`finally-${mode}`)).catch(error => assert.equal(error.code, 'ECONNRESET'))
    while (await finalState(client, `finally-${mode}`) === 'key_not_found'); // An observer can reserve late.
    assert.equal(await finalState(client, `finally-${mode}`), 'unknown')
  })
}

test('an event stream without an end and a client stops at the timeout, and is unknown', { timeout }, async t => {
  const [started, closed] = [deferred(), deferred()]
  const service = await serve(t, (req, res) => {
    const source = new Readable({ read() { this.push('data: more\n\n') } })
    source.pipe(res.writeHead(200, events))
    res.on('close', () => closed.resolve(res.end()))
    started.resolve()
  }, { timeout: 300, maxResponse: 100 })
  await sendAndLeave(service, charge('endless'), started)
  await closed
  await service.close()
  assert.equal(await finalState(client, 'endless'), 'unknown')
})

test('HTTP/2: an event stream whose source fails is unknown, and has no clean end', { timeout }, async t => {
  const middleware = onced({ account: 'shared', nodes: node.url, log })
  const source = new Readable({ read() {} })
  const server = http2.createServer((req, res) => middleware(req, res, () => {
    source.on('error', () => res.end()).pipe(res.writeHead(200, events))
    source.push('data: 1\n\n')
  }))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const session = http2.connect(`http://127.0.0.1:${Object(server.address()).port}`)
  t.after(() => { session.destroy(); server.close() })
  const request = session.request({ ':method': 'POST', ':path': '/', 'idempotency-key': 'h2-events' }).end()
  await once(request, 'data')
  source.destroy(new Error('the source failed'))
  await assert.rejects(once(request, 'close'), { code: 'ERR_HTTP2_STREAM_ERROR' })
  assert.equal(await finalState(client, 'h2-events'), 'unknown')
})
