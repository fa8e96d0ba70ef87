// Tests that default settings neither share a response nor repeat an effect.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { after, before, test } = require('node:test')
const { Client, MemoryClient, onced } = require('../onced.cjs')
const { frameworks, listenFastify, newKoa, newRouter } = require('./apps.cjs')
const { charge, finalState, header, listen, optional, readState, send, startNode, withPackages } = require('./helper.cjs')

const log = { warn() {}, error() {} }
let node, client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url, log })
})
after(() => client.close().then(node.stop))

const timeout = '30s'
const summary = response => header(response, 'content-type') === 'application/problem+json' ? JSON.parse(response.body).code : response.status
const serve = (t, middleware, handler) => listen((req, res) => middleware(req, res, () => handler(req, res)), t)

function protect(t, options) {
  const middleware = onced({ account: 'shared', client, timeout, ...options })
  t.after(() => middleware.close())
  return middleware
}

test('the middleware does not start without an account', () => {
  for (const options of [undefined, {}, { mode: 'observe' }, ...[undefined, null, '', false].map(account => ({ account }))]) {
    assert.throws(() => onced(options), /account is required.*function.*'shared' still finds.*A function hides/)
  }
})

test('"shared" finds the keys that have no account', async t => {
  const { url } = await serve(t, protect(t), (_, res) => res.end())
  await send(url, charge('shared'))
  assert.equal(await readState(client, 'shared'), 'completed')
})

test('an empty account is refused', async t => {
  for (const account of [undefined, null, '', ' ', false, 0, 'undefined', 'null']) {
    for (const one of [client, new MemoryClient()]) {
      await assert.rejects(one.once('k', assert.fail, { account }), { code: 'unauthenticated', message: /omit the option/ })
    }
    const { url } = await serve(t, protect(t, { account: () => account }), (_, res) => res.end())
    assert.equal((await send(url, charge('k'))).status, 401)
  }
})

test('a named operation on a serverless platform requires resumes', async t => {
  t.after(() => delete process.env.VERCEL)
  process.env.VERCEL = '1'
  assert.throws(() => client.operation('job', () => 1, { timeout }), /VERCEL is set.*resumes: false.*resumes: true/)
  for (const resumes of [false, true]) await client.operation('job', () => 1, { timeout, resumes }).close()
})

test('a client stays away from an empty node at the address of its own', { timeout: 60_000 }, async t => {
  const empty = await startNode()
  t.after(empty.stop)
  let { url } = node
  const proxy = await listen(async (req, res) => {
    const body = req.method === 'POST' ? req : undefined
    const response = await fetch(url + req.url, { method: req.method, headers: { 'onced-cluster': req.headers['onced-cluster'] ?? 'unknown' }, body, duplex: 'half' })
    res.writeHead(response.status, Object.fromEntries(response.headers)).end(await response.text())
  }, t)
  const developer = new Client({ nodes: proxy.url, timeout: '5s', log })
  await developer.once('developer', () => 1)
  url = empty.url
  for (let i = 0; i < 3; i++) {
    await assert.rejects(developer.once('developer', assert.fail), { code: 'unavailable', message: /restart the caller.*onced dev/ })
  }
  url = node.url
  assert.equal(await developer.once('developer', assert.fail), 1)
  await developer.close()
})

const paying = (lookup, order = (_, params) => params.order) => ({ pays: { order, lookup } })

test('a route also covers .json and .xml, and no other suffix', async t => {
  const routes = { 'POST /orders/:order/pay': paying(() => 'paid') }
  const { url } = await serve(t, protect(t, { routes, optional: true, labels: () => ({}) }), (_, res) => res.end())
  const post = async (end, request = charge(randomUUID())) => summary(await send(url, { ...request, path: `/orders/7/${end}` }))
  for (const end of ['pay.json', 'pay.xml?a=1', 'PAY.JSON/', 'pay%2Ejson']) assert.equal(await post(end), 'guard_already_done', end)
  for (const end of ['pay.cancel', 'pay.json.json', 'payjson']) assert.equal(await post(end), 200, end)
  assert.equal(await post('pay.json', {}), 200)
})

test('a request with a suffix keeps the record that it has without its route', async t => {
  const guarded = { labels: (_, params) => params, oncePer: 'order' }
  for (const rule of [paying(() => 'unpaid'), guarded]) {
    const request = { ...charge(randomUUID()), path: '/orders/8/pay.json' }
    const earlier = await serve(t, protect(t), (_, res) => res.end('first'))
    const later = await serve(t, protect(t, { routes: { 'POST /orders/:order/pay': rule } }), (_, res) => res.end('second'))
    for (const { url } of [earlier, later]) assert.equal(String((await send(url, request)).body), 'first')
  }
})

test('a call that is joined with a guarded one is refused', async t => {
  const routes = { 'POST /trpc/create': paying(() => 'unpaid', () => randomUUID()), 'POST /trpc/note': { labels: () => ({}) } }
  for (const [mode, refusal] of [['protect', 'invalid_request'], ['emergency', 'invalid_request'], ['observe', 200]]) {
    const { url } = await serve(t, protect(t, { routes, mode }), (_, res) => res.end())
    const post = async calls => summary(await send(url, { ...charge(randomUUID()), path: `/trpc/${calls}?batch=1` }))
    for (const calls of ['create,track', 'track%2Ccreate', 'create,create']) assert.equal(await post(calls), refusal, calls)
    for (const calls of ['create', 'note,track']) assert.equal(await post(calls), 200, calls)
  }
})

/** Each starts an application in which check runs between the middleware and the handler. Both return a status to respond with. */
const checkedApps = {
  Express: (t, middleware, check, handler) => listen(optional('express')().use(middleware)
    .use((_, res, next) => check() ? res.sendStatus(check()) : next())
    .post('/charge', (_, res) => res.sendStatus(handler())), t),
  Koa: (t, middleware, check, handler) => listen(newKoa().use(middleware).use((_, next) => next())
    .use((ctx, next) => check() ? void (ctx.status = check()) : next())
    .use(newRouter().post('/charge', ctx => { ctx.status = handler() }).routes()).callback(), t),
  Fastify: (t, middleware, check, handler) => listenFastify(optional('fastify')().post('/charge', {
    preHandler: [middleware, (_, reply, done) => check() ? reply.code(check()).send() : done()],
  }, (_, reply) => reply.code(handler()).send()), t),
}
const withLookup = (t, lookup) => protect(t, { lookup, lookupName: randomUUID() })

for (const [name, start] of Object.entries(checkedApps)) {
  test(`${name}: the lookup decides after a 401 or 429 of the handler, but not of a check`, withPackages, async t => {
    let find, refusal, status
    const { url } = await start(t, withLookup(t, query => find(query)), () => refusal, () => status)
    const found = ({ request }) => ({ status: 201, body: request })
    for (status of [401, 429]) {
      for (const [lookup, check, state] of [[found, 0, 'completed'], [() => null, 0, 'key_not_found'], [assert.fail, 0, 'unknown'], [found, status, 'key_not_found']]) {
        [find, refusal] = [lookup, check]
        const key = randomUUID()
        assert.deepEqual([(await send(url, charge(key))).status, await readState(client, key)], [status, state])
        if (state === 'completed') assert.equal(String((await send(url, charge(key))).body), 'POST /charge')
      }
    }
  })
}

for (const { name, start, ownError } of frameworks) {
  test(`${name}: a login check that throws frees the key without the lookup`, withPackages, async t => {
    const before = () => { throw ownError(401) }
    const { url } = await start(t, { protect: withLookup(t, assert.fail), before, handler: assert.fail })
    const key = randomUUID()
    assert.deepEqual([(await send(url, charge(key))).status, await readState(client, key)], [401, 'key_not_found'])
  })
}

test('without a framework, the lookup decides unless the response has Onced-Outcome', async t => {
  for (const [headers, state] of [[{}, 'completed'], [{ 'Onced-Outcome': 'not-executed' }, 'key_not_found']]) {
    const { url } = await serve(t, withLookup(t, () => ({ status: 201 })), (_, res) => res.writeHead(429, headers).end())
    const key = randomUUID()
    assert.deepEqual([(await send(url, charge(key))).status, await readState(client, key)], [429, state])
  }
})

test('a 307, 308, 421, or 425 frees the key without the lookup', async t => {
  for (const status of [307, 308, 421, 425]) {
    const { url } = await serve(t, withLookup(t, assert.fail), (_, res) => res.writeHead(status).end())
    const key = randomUUID()
    assert.deepEqual([(await send(url, charge(key))).status, await readState(client, key)], [status, 'key_not_found'])
  }
})

const statuses = { unpaid: 200, failed: 200, paid: 'guard_already_done', pending: 'guard_in_progress', other: 'guard_in_progress' }
const byHeader = paying(order => order.split(' ')[0], req => req.headers.order)

test('emergency refuses an order that may be paid, and records only the keys that run', async t => {
  const { url } = await serve(t, protect(t, { mode: 'emergency', ...byHeader }), (_, res) => res.end())
  for (const [status, result] of Object.entries(statuses)) {
    const key = randomUUID()
    assert.equal(summary(await send(url, charge(key, '{}', { order: `${status} 1` }))), result)
    if (result !== 200) assert.equal(await readState(client, key), 'key_not_found')
    else while (await finalState(client, key) !== 'completed');
  }
  assert.equal(summary(await send(url, charge(randomUUID()))), 'invalid_request')
})

test('emergency asks the lookup without a cluster, and observe refuses nothing', { timeout: 60_000 }, async t => {
  const down = Object.assign(new MemoryClient({ log }), { reserve: () => Promise.reject(new Error('no leader')) })
  const start = options => serve(t, protect(t, { client: down, ...options }), (_, res) => res.end())
  const [emergency, ...others] = await Promise.all([{ mode: 'emergency', ...byHeader }, { mode: 'observe', ...byHeader }, { mode: 'emergency' }].map(start))
  for (const [order, result] of Object.entries(statuses)) {
    const request = charge('k', '{}', { order })
    assert.equal(summary(await send(emergency.url, request)), result)
    for (const { url } of others) assert.equal(summary(await send(url, request)), 200)
  }
})
