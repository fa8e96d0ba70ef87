// Tests the warning about requests that have a key, but never reach a middleware.
'use strict'

const assert = require('node:assert/strict')
const { createHash, randomUUID } = require('node:crypto')
const { text } = require('node:stream/consumers')
const { test } = require('node:test')
const { Client, MemoryClient, onced } = require('../onced.cjs')
const otherCopy = require('../src/index.cjs')
const { RequestNames } = require('../src/names.cjs')
const { listenFastify, newKoa, newRouter } = require('./apps.cjs')
const { charge, deferred, listen, optional, send, startNode, withPackages } = require('./helper.cjs')

const pattern = 'POST /orders/:id/pay'
const guardOf = pattern => ({ routes: { [pattern]: { labels: (req, { id }) => ({ id }), oncePer: { label: 'id', name: 'payment' } } } })
const end = (req, res) => res.end()

/** Returns a middleware, and a list that gets the pattern or the request of each warning. */
function protect(t, options, create = onced) {
  const warned = []
  const log = { warn: message => warned.push(/pattern "(.*?)"|request \((.*?)\)|$/.exec(message).slice(1).join('') || message), error() {} }
  const middleware = create({ account: 'shared', log, client: new MemoryClient(), ...options })
  t.after(() => middleware.close())
  return [middleware, warned]
}

/** Sends a request with a new key. Another one makes sure that the service has finished it. */
async function post({ url }, path = '/orders/7/pay', headers = {}) {
  await send(url, { ...charge(randomUUID(), '{}', headers), path })
  await send(url, { method: 'GET', path: '/' })
}

const expressApps = name => ({
  [`${name}, after the route`]: (once, t) => listen(optional(name)().post('/orders/:id/pay', end).use(once), t),
  [`${name}, below another prefix`]: (once, t) => listen(optional(name)().use('/v1', once).post('/orders/:id/pay', end), t),
  [`${name}, on another route`]: (once, t) => listen(optional(name)().post('/carts', once, end).post('/orders/:id/pay', end), t),
})
const mistakes = {
  ...expressApps('express4'),
  ...expressApps('express'),
  'Fastify, in another plugin': (once, t) => listenFastify(optional('fastify')()
    .register(async plugin => { plugin.addHook('preHandler', once).post('/carts', async () => 'done') })
    .register(async plugin => { plugin.post('/orders/:id/pay', async () => 'done') }), t),
  'Koa, after the router': (once, t) => {
    return listen(newKoa().use(newRouter().post('/orders/:id/pay', ctx => { ctx.body = 'done' }).routes()).use(once).callback(), t)
  },
}

for (const [name, start] of Object.entries(mistakes)) {
  for (const paths of [['/orders/7/pay?a', '/carts', '/orders/8/pay'], ['/carts', '/orders/7/pay']]) {
    test(`${name}: the request and its pattern are logged once, beginning with ${paths[0]}`, withPackages, async t => {
      const [middleware, warned] = protect(t, guardOf(pattern))
      const service = await start(middleware, t)
      for (const path of paths) await post(service, path)
      assert.deepEqual(warned, [pattern, 'POST /orders/{id}/pay'])
    })
  }
}

test('the list of routes does not withdraw the warning about a pattern that a request has missed', withPackages, async t => {
  const reports = []
  const client = Object.assign(new MemoryClient(), { reportMistakes: async report => reports.push(report) > 0 })
  const [middleware] = protect(t, { ...guardOf(pattern), client })
  const service = await mistakes['express, after the route'](middleware, t)
  t.mock.timers.enable({ apis: ['setTimeout'] })
  await post(service)
  await post(service, '/missing')
  t.mock.timers.tick(1)
  assert.deepEqual(reports[0], { warnings: [{ kind: 'pattern', subject: pattern }] })
})

test('a request is evidence against a similar pattern', async t => {
  const [, warned] = protect(t, guardOf(pattern))
  await post(await listen(end, t), '/v2/orders/7/pay')
  assert.deepEqual(warned, [pattern, 'POST /v2/orders/{id}/pay'])
})

test('only accepted writes with a key and without a gateway count, until the middleware is closed', async t => {
  const [middleware, warned] = protect(t)
  const service = await listen((req, res) => res.writeHead(Number(req.headers.status ?? 200)).end(), t)
  for (const status of [307, 401, 404, 500]) await post(service, '/refused', { status })
  await post(service, '/gateway', { 'Onced-Token': '1' })
  await send(service.url, { path: '/keyless' })
  await send(service.url, { ...charge('a', ''), method: 'GET' })
  await post(service, '/form', { status: 303 })
  await middleware.close()
  await post(service, '/closed')
  assert.deepEqual(warned, ['POST /form'])
})

test('once, a named operation, and reserve protect a request, with any key and in any copy', async t => {
  const [, warned] = protect(t)
  const node = await startNode()
  t.after(node.stop)
  for (const client of [new MemoryClient(), new otherCopy.MemoryClient(), new Client({ nodes: node.url })]) {
    const operation = client.operation('pay', () => 1, { timeout: '1m' })
    const calls = { '/once': key => client.once(key, () => 1), '/named': key => operation(key, {}, { account: 'a' }), '/reserve': key => client.reserve(key) }
    const service = await listen(async (req, res) => {
      await text(req)
      await calls[req.url]?.(createHash('sha256').update(req.headers['idempotency-key']).digest('hex'))
      res.end()
    }, t)
    for (const path of Object.keys(calls)) await post(service, path)
    await operation.close()
    await client.close()
  }
  assert.deepEqual(warned, [])
})

test('a provider and a proxy in the same process are not logged', async t => {
  const [middleware, warned] = protect(t)
  const provider = await listen(end, t)
  await new MemoryClient().once('a', () => post(provider))
  const forward = (target, req, res) => send(target.url, charge(req.headers['idempotency-key'] ?? 'a')).then(() => res.end())
  const service = await listen((req, res) => middleware(req, res, () => forward(provider, req, res)), t)
  await post(await listen((req, res) => forward(service, req, res), t))
  await post(provider)
  assert.deepEqual(warned, [])
})

test('two copies do not accuse each other, and a protected request does not hide another one', async t => {
  const [[first, firstWarned], [second, secondWarned]] = [protect(t), protect(t, {}, otherCopy.onced)]
  const service = await listen(async (req, res) => {
    if (req.url === '/forgotten') await post(service, '/first')
    const middleware = { '/first': first, '/second': second }[req.url]
    return middleware ? middleware(req, res, () => res.end()) : res.end()
  }, t)
  for (const path of ['/first', '/second', '/forgotten']) await post(service, path)
  assert.deepEqual([...firstWarned, ...secondWarned], ['POST /forgotten'])
})

test('a log that throws does not reach the application', async t => {
  const warn = t.mock.fn(() => { throw new Error('the log is full') })
  protect(t, { log: { warn, error() {} } })
  await post(await listen(end, t))
  assert.equal(warn.mock.callCount(), 1)
})

test('counts are kept until a node accepts them', withPackages, async t => {
  const reports = []
  protect(t, { client: Object.assign(new MemoryClient(), { reportMistakes: async report => reports.push(report) > 1 }) })
  const service = await listen(end, t)
  t.mock.timers.enable({ apis: ['setTimeout'] })
  for (let i = 0; i < 3; i++) {
    await post(service)
    t.mock.timers.tick(10_000)
  }
  assert.deepEqual(reports, [1, 2, 1].map(count => ({ unmatched: [{ request: 'POST /orders/{id}/pay', count }] })))
})

test('the cluster has the count', { timeout: 60_000 }, async t => {
  const node = await startNode()
  t.after(node.stop)
  const client = new Client({ nodes: node.url })
  const reported = deferred()
  const reportMistakes = client.reportMistakes.bind(client)
  client.reportMistakes = (...args) => reportMistakes(...args).finally(reported.resolve)
  protect(t, { client })
  await post(await listen(end, t))
  await reported
  assert.match(String((await send(node.url, { method: 'GET', path: '/v1/cluster' })).body), /"POST \/orders\/\{id\}\/pay"/)
})

test('names leave out IDs, and their number and length are limited', () => {
  const names = new RequestNames()
  const nameOf = path => names.name('POST', path).name.replace('POST ', '')
  const want = {
    '/': '/', '/v1/oauth2/cus_9/': '/v1/oauth2/{id}/', '/jobs/7:cancel': '/jobs/{id}:cancel', '/jobs/7:8': '/jobs/{id}', '/jobs/é': '/jobs/{id}',
    ['/a'.repeat(20)]: `${'/a'.repeat(12)}/*`, [`/${'b'.repeat(30)}`.repeat(10)]: `${`/${'b'.repeat(30)}`.repeat(8)}…`,
  }
  assert.deepEqual(Object.keys(want).map(nameOf), Object.values(want))
  assert.deepEqual([...'abcdefghi'].map(name => nameOf(`/jobs/x/${name}`)).slice(-2), ['/jobs/x/h', '/jobs/x/{id}'])
  assert.equal(Array.from({ length: 50 }, (_, i) => names.name(`M${i}`, '/').name).at(-1), 'other')
})
