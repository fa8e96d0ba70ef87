// Tests mode: 'observe' and the warning about shared keys. e2e/frameworks has the scenarios of all languages.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { once } = require('node:events')
const http2 = require('node:http2')
const { buffer, text } = require('node:stream/consumers')
const { after, before, test } = require('node:test')
const { Client, onced } = require('../src/index.cjs')
const { frameworks } = require('./apps.cjs')
const {
  charge, deferred, header, listen, optional, readState, send, sendAndLeave, startNode, withPackages,
} = require('./helper.cjs')

let node, client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url })
})
after(async () => {
  await client.close()
  await node.stop()
})

const silent = { warn() {}, error() {} }
const protect = options => onced({ account: 'shared', nodes: node.url, log: silent, ...options })
const observe = options => protect({ mode: 'observe', ...options })

async function awaitState(key, state) {
  while (await readState(client, key) !== state);
}

test('mistyped options are refused', () => {
  assert.throws(() => onced({ account: 'shared', mode: 'obsrve' }), /expected "protect", "observe", or "emergency"/)
  assert.throws(() => onced({ account: 'alice' }), /expected a function of the request, or "shared"/)
})

test('observed requests pass as without the middleware', { timeout: 60_000 }, async t => {
  const echo = async (req, res) => {
    const body = await buffer(req)
    res.writeHead(201, 'Fine', { Date: 'today', 'Onced-Outcome': 'executed' })
    res.write(`${req.headers['idempotency-key']} ${req.onced} `)
    res.end(body)
  }
  const middleware = observe({ maxRequest: 10, account: req => JSON.parse(req.headers['x-account']) })
  const plain = await listen(echo, t)
  const observed = await listen((req, res) => middleware(req, res, () => echo(req, res)), t)
  const key = `"${randomUUID()}"`
  const account = { 'X-Account': '1' }
  const long = Array.from({ length: 100_000 }, (_, i) => i).join()
  for (const request of [
    charge(key, '1', account), charge(key, '1', account), charge(key, '2', account), charge('a b', '1', account), {},
    charge(key, long, account), charge(key, long, { ...account, 'Transfer-Encoding': 'chunked' }),
    charge(key, '1', { 'X-Account': 'null' }), charge(key, '1', { 'X-Account': '{}' }), charge(key, '1'),
  ]) {
    assert.deepEqual(await send(observed.url, request), await send(plain.url, request))
  }
})

test('a response of HTTP/2 is recorded once', { timeout: 60_000 }, async () => {
  const key = randomUUID()
  const middleware = observe()
  const server = http2.createServer((req, res) => middleware(req, res, () => res.end('charged')))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const session = http2.connect(`http://127.0.0.1:${server.address().port}`)
  assert.equal(await text(session.request({ ':method': 'POST', 'idempotency-key': key }).end('{}')), 'charged')
  session.close()
  await new Promise(resolve => server.close(resolve))
  await awaitState(key, 'completed')
  assert.equal((await client.get(key)).response.body, 'charged')
})

test('a duplicate takes the key that the first request releases', { timeout: 60_000 }, async t => {
  const key = randomUUID()
  const [started, proceed] = [deferred(), deferred()]
  const [first, second] = [observe(), observe()] // like two processes
  const rejecting = await listen((req, res) => first(req, res, async () => {
    started.resolve()
    await proceed
    res.writeHead(401).end()
  }), t)
  const charging = await listen((req, res) => second(req, res, () => res.end('charged')), t)
  const rejected = send(rejecting.url, charge(key))
  await started
  await awaitState(key, 'in_progress')
  await send(charging.url, charge(key))
  proceed.resolve()
  await rejected
  await awaitState(key, 'completed')
  assert.equal((await client.get(key)).response.body, 'charged')
})

test('a protected route inside an observed application runs once', withPackages, async t => {
  let runs = 0
  const app = optional('express')().use(observe()).post('/charge', protect(), (req, res) => res.json(++runs))
  const { url } = await listen(app, t)
  const request = charge(randomUUID())
  for (const replayed of ['false', 'true']) {
    const response = await send(url, request)
    assert.deepEqual([header(response, 'Idempotency-Replayed'), String(response.body)], [replayed, '1'])
  }
})

test('reports name the pattern of a route, without the values in its prefix', withPackages, async t => {
  const reported = deferred()
  const mock = await listen(async (req, res) => {
    if (req.url === '/v1/reports') reported.resolve(JSON.parse(await text(req)))
    res.writeHead(404).end() // like an earlier release
  }, t)
  const express = optional('express')
  const router = express.Router().post('/orders/:id', observe({ nodes: mock.url }), (req, res) => res.end())
  const { url } = await listen(express().use('/shops/:shop', router), t)
  assert.equal((await send(url, { path: '/shops/7/orders/8' })).status, 200)
  assert.deepEqual(await reported, { observed: [{ route: 'POST */orders/:id', result: 'first', count: 0 }] })
})

for (const { name, start } of frameworks) {
  test(`${name}: an observed application passes duplicates, and records the first request`, withPackages, async t => {
    const key = randomUUID()
    let runs = 0
    const handler = () => ({ run: ++runs })
    const observed = await start(t, { protect: observe(), isGlobal: true, handler })
    const protecting = await start(t, { protect: protect(), isGlobal: true, handler })
    const bodies = []
    for (const { url } of [observed, observed, protecting]) {
      bodies.push(JSON.parse((await send(url, charge(key))).body).run)
      await awaitState(key, 'completed')
    }
    assert.deepEqual(bodies, [1, 2, 1])
  })

  test(`${name}: a response that a disconnect has cut short is not replayed`, withPackages, async t => {
    const key = randomUUID()
    const [started, proceed] = [deferred(), deferred()]
    const handler = async () => {
      started.resolve()
      await proceed
      return { id: 'ch_1' }
    }
    const observed = await start(t, { protect: observe(), handler })
    await sendAndLeave(observed, charge(key), started)
    await awaitState(key, 'unknown')
    proceed.resolve()
    await new Promise(setImmediate) // The handler returns.
    await send(observed.url, charge(key)) // A duplicate waits until the outcome is stored.
    const { state, response } = await client.get(key)
    if (state !== 'unknown') assert.equal(response.body, '{"id":"ch_1"}')
  })
}
