// Tests the option pays against a real node, and compares MemoryClient with it.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { once } = require('node:events')
const { after, before, test } = require('node:test')
const { format } = require('node:util')
const { Client, MemoryClient, onced } = require('../src/index.cjs')
const { frameworks } = require('./apps.cjs')
const { charge, deferred, header, listen, optional, readState, send, startNode, withPackages } = require('./helper.cjs')

let node, client
const lines = []
const log = { warn: (...parts) => lines.push(format(...parts)), error: (...parts) => lines.push(format(...parts)) }
const takeLog = () => lines.splice(0).join('\n')
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url, log })
})
after(async () => {
  await client.close()
  await node.stop()
})

const patient = { timeout: 60_000 }
const timeout = '30s'
const unpaid = () => 'unpaid'
const ids = () => [randomUUID(), randomUUID(), randomUUID()]
const paying = (lookup, options) => onced({ account: 'shared', client, timeout, pays: { order: req => req.headers.order, lookup }, ...options })
const created = (req, res) => res.writeHead(201).end()
const serve = (t, protect, handler = created) => listen((req, res) => protect(req, res, () => handler(req, res)), t)
const pay = ({ url }, order, key = randomUUID(), headers = {}) => send(url, charge(key, '{}', { order, ...headers }))
const summary = response => header(response, 'content-type') === 'application/problem+json' ? JSON.parse(response.body).code : response.status
const crash = () => { throw new Error('crash') }

for (const { name, start } of frameworks) {
  test(`${name}: an error that becomes a 400 is no decline, and paid settles it`, withPackages, async t => {
    for (const isGlobal of [false, true]) {
      const [order, key] = ids()
      let status = 'unpaid'
      const app = await start(t, { protect: paying(() => status), isGlobal, handler: async () => crash(), onError: () => 400 })
      const { code, retry } = JSON.parse((await pay(app, order, key)).body)
      assert.deepEqual([code, retry], ['outcome_unknown', 'same_key'])
      assert.equal(summary(await pay(app, order)), 'guard_outcome_unknown')
      status = 'paid'
      assert.equal(summary(await pay(app, order, key)), 'guard_already_done')
    }
  })
}

// Each attempt has a key, the result of the lookup or "-" if there must be none, what its function does, and its result.
for (const [name, options, ...attempts] of [
  ['a success stands', {}, 'a unpaid pay paid', 'a - - paid', 'b unpaid - guard_already_done', 'b failed - guard_already_done'],
  ['a refusal leaves the key unused', {}, 'a pending - guard_in_progress', 'a paid - guard_already_done', 'a failed pay paid'],
  ['a decline is replayed', {}, 'a unpaid decline declined', 'b unpaid pay paid', 'a - - declined'],
  ['failed overrides a success', { proof: true }, 'a unpaid pay paid', 'b unpaid - guard_already_done', 'b failed pay paid'],
  ['only paid settles a crash', {}, 'a unpaid crash crash', 'a unpaid - outcome_unknown', 'a pending - outcome_unknown',
    'b failed - guard_outcome_unknown', 'b paid - guard_already_done', 'a - - guard_already_done'],
  ['a lookup by key comes first', { lookup: () => 'found' }, 'a unpaid crash crash', 'a - - found'],
  ['steps resume', { steps: true, proof: true }, 'a unpaid crash crash', 'b failed - guard_outcome_unknown', 'b paid - guard_already_done', 'a - pay paid'],
  ['a decline overrules steps', { steps: true }, 'a unpaid decline declined', 'b unpaid pay paid'],
  ['oncePer keeps its rule', { proof: true, labels: { cart: 1 }, oncePer: { label: 'cart', name: 'old' } }, 'a unpaid pay paid', 'b - - guard_already_done'],
]) {
  test(`once: ${name}`, async () => {
    for (const backend of [client, new MemoryClient({ log })]) {
      const [order, { proof, ...more }] = [randomUUID(), options]
      for (const attempt of attempts) {
        const [key, status, action] = attempt.split(' ')
        let [asked, ran] = ['-', '-']
        const result = await backend.once(order + key, async ({ step }) => {
          ran = action === '-' ? 'ran' : action
          if (more.steps) await step('stock', () => 1)
          return { pay: 'paid', decline: 'declined' }[action] ?? crash()
        }, {
          ...more, timeout, declined: value => value === 'declined', pays: { order, proof, lookup: () => asked = status === '-' ? 'asked' : status },
        }).catch(error => error.code ?? error.message)
        assert.equal([key, asked, ran, result].join(' '), attempt, `${backend.constructor.name}: ${attempt}: ${[asked, ran, result]}`)
      }
    }
  })
}

test('a lookup holds the order, and a key cannot change its order', patient, async () => {
  for (const backend of [client, new MemoryClient({ log })]) {
    const [order, key, other] = ids()
    const [asked, status] = [deferred(), deferred()]
    const run = (key, pays, wait) => backend.once(key, () => 1, { timeout, wait, pays: { order, lookup: unpaid, ...pays } })
    const first = run(key, { lookup: () => asked.resolve() ?? status })
    await asked
    await assert.rejects(run(key), { code: 'request_in_progress' })
    await assert.rejects(run(other), { code: 'guard_in_progress' })
    const waiting = assert.rejects(run(other, {}, '30s'), { code: 'guard_already_done' })
    status.resolve('unpaid')
    await Promise.all([first, waiting])
    await assert.rejects(run(key, { order: other }), { code: 'idempotency_conflict' })
    assert.equal(await run(other, { name: 'deposit' }), 1)
  }
})

test('in memory, proof frees an unknown outcome at once', async () => {
  const memory = new MemoryClient({ log })
  memory.stageUnknown('a')
  assert.equal(await memory.once('a', () => 1, { timeout, pays: { order: 7, lookup: unpaid, proof: true } }), 1)
})

test('a route, an entry of routes, and once share an order, and each lookup gets it unchanged', withPackages, async t => {
  const [shop, calls] = [randomUUID().toUpperCase(), []]
  const lookup = (order, { account }) => calls.push([order, account]) && 'unpaid'
  const app = optional('express')()
  app.post('/old/:shop', paying(lookup, { account: () => 1, pays: { order: async req => [req.params.shop, req.body.order], lookup } }), created)
  const routes = { 'POST /new/:shop/:order': { labels: crash, pays: { order: (_, params) => [params.shop, params.order], lookup } } }
  const { url } = await listen(app.use(onced({ account: 'shared', client, timeout, optional: true, routes }), created), t)
  const post = async (path, body) => summary(await send(url, { ...charge(randomUUID(), body), path }))
  for (const body of ['{', '{}', '{"order":[7]}']) assert.equal(await post(`/old/${shop}`, body), 'invalid_request')
  assert.equal(await post(`/old/${shop}`, '{"order":7}'), 201)
  assert.equal(await post(`/NEW/${shop}/7/`), 'guard_already_done')
  assert.equal(summary(await send(url, { path: `/new/${shop}/7` })), 'idempotency_key_required')
  assert.equal(await post('/other'), 201)
  await assert.rejects(client.once(shop, crash, { timeout, account: 'job', pays: { order: [shop, 7n], lookup } }), { code: 'guard_already_done' })
  assert.deepEqual(calls, [[[shop, 7], '1'], [[shop, '7'], undefined], [[shop, 7n], 'job']])
})

test('a failed lookup is logged, runs nothing, and frees the order', patient, async () => {
  const order = `%c${randomUUID()}`
  const run = (lookup, limit = timeout) => client.once(order, () => 1, { timeout: limit, pays: { order, lookup } })
  for (const [lookup, reason, limit] of [
    [crash, /Error: crash/],
    [() => {}, /returned undefined; expected one of paid/],
    [() => 'denied', /returned "denied"/],
    [() => ({ status: 'unpaid' }), /returned a value of the type object/],
    [(_, { signal }) => once(signal, 'abort').then(unpaid), /no result within/, '100ms'],
  ]) {
    await assert.rejects(run(lookup, limit), { code: 'guard_in_progress', retry: 'same_key' })
    assert.match(takeLog(), reason)
  }
  assert.equal(await run(unpaid), 1)
})

test('with wait, a pending order is looked up again', patient, async () => {
  const [order, statuses] = [randomUUID(), ['pending', 'failed']]
  assert.equal(await client.once(order, () => 1, { timeout, wait: '30s', pays: { order, lookup: () => statuses.shift() } }), 1)
})

test('each answer has its own reserve, and the questions end', async () => {
  const calls = []
  const asking = Object.assign(new MemoryClient(), { reserve: async (_, fields) => ({ question: { order: true, token: calls.push(fields), within: '10s' } }) })
  await assert.rejects(asking.once('a', crash, { timeout, pays: { order: 7, lookup: unpaid } }), { code: 'request_in_progress' })
  assert.deepEqual(calls.map(({ pays }) => pays.answer?.token), [undefined, 1, 2, 3])
  assert.equal(new Set(calls.map(({ owner }) => owner)).size, 4)
})

test('a retry with another fingerprint for the same request can answer', async () => {
  const [order, key, twin] = ids()
  await client.once(twin, () => 1)
  const { owner } = await client.get(twin) // It ends with the tag of the request.
  const { token } = await client.reserve(key, { owner, fingerprint: 'other', timeout, pays: { order }, observeGuards: true })
  await client.complete(key, token, { outcome: 'unknown' })
  await assert.rejects(client.once(key, crash, { timeout, pays: { order, lookup: () => 'paid' } }), { code: 'guard_already_done' })
})

test('a holder that has lost its key stores its result without a lookup, unless paid has settled the key', patient, async () => {
  for (const isSettled of [false, true]) {
    const [order, key] = ids()
    const statuses = ['unpaid', ...isSettled ? ['unpaid', 'paid'] : [], 'left']
    const run = fn => client.once(key, fn, { timeout, pays: { order, lookup: () => statuses.shift() } }).catch(error => error.code)
    const result = await run(async ({ token }) => {
      await client.release(key, token)
      if (isSettled) await run(crash).then(() => run(crash))
      return 'paid'
    })
    assert.deepEqual([result, statuses, (await client.get(key)).labels], [isSettled ? 'outcome_unknown' : 'paid', ['left'], { order }])
  }
})

test('the timeout aborts the signal of a handler', patient, async t => {
  const handler = (req, res) => once(req.onced.signal, 'abort').then(() => created(req, res))
  assert.equal(summary(await pay(await serve(t, paying(unpaid, { timeout: '100ms' }), handler), randomUUID())), 201)
})

test('without proof, only an explicit decline overrules steps', async t => {
  for (const [headers, expected] of [[{}, 'guard_already_done'], [{ 'Onced-Outcome': 'declined' }, 402]]) {
    for (const backend of [client, new MemoryClient({ log })]) {
      const handler = (req, res) => req.onced.step('stock', () => 1).then(() => res.writeHead(402, headers).end())
      const [app, order] = [await serve(t, paying(unpaid, { client: backend, steps: true }), handler), randomUUID()]
      assert.deepEqual([summary(await pay(app, order)), summary(await pay(app, order))], [402, expected])
    }
  }
})

test('an observer asks before the handler, and refuses nothing', patient, async t => {
  for (const backend of [client, new MemoryClient({ log })]) {
    for (const [status, expected] of [['unpaid', undefined], ['paid', 'guard_already_done'], [deferred(), 'guard_in_progress']]) {
      const [key, events] = [randomUUID(), []]
      const protect = paying(() => events.push('lookup') && status, { client: backend, mode: 'observe' })
      const app = await serve(t, protect, (req, res) => events.push('handler') && created(req, res))
      assert.equal(summary(await pay(app, key, key, { 'Onced-Pays': 'payment' })), 201)
      while (await readState(backend, key) !== 'completed') await new Promise(setImmediate)
      assert.deepEqual([(await backend.get(key)).would_refuse, events], [expected, ['lookup', 'handler']])
    }
  }
})

test('mistakes in the setup run nothing, and are logged', async t => {
  const protect = paying(unpaid)
  const inside = outer => (req, res, next) => outer(req, res, () => protect(req, res, next))
  for (const [middleware, headers, expected, logged] of [
    [protect, { 'Onced-Pays': 'payment' }, 'unavailable', /both the gateway and the middleware have pays/],
    [protect, { 'Onced-Pays': 'deposit' }, 201, /^$/],
    [inside(onced({ account: 'shared', client })), {}, 'unavailable', /pays would have no effect/],
    [inside(protect), {}, 201, /^$/],
    [paying(unpaid, { pays: { order: (_, { order }) => order, lookup: unpaid } }), {}, 'invalid_request', /list the route in the option routes/],
    [paying(unpaid, { pays: { order: crash, lookup: unpaid } }), {}, 'unavailable', /the function pays.order failed/],
  ]) {
    takeLog()
    const response = await pay(await serve(t, middleware), randomUUID(), randomUUID(), headers)
    assert.equal(summary(response), expected)
    assert.match(takeLog(), logged)
    if (headers['Onced-Pays'] === 'payment') assert.equal(header(response, 'onced-outcome'), 'not-executed')
  }
})

test('invalid options and orders name their cause', async () => {
  const pays = { order: () => 7, lookup: unpaid }
  for (const [options, message] of [
    [{ pays, timeout: undefined }, /pays requires timeout/],
    [{ routes: { 'POST /pay': { pays } }, timeout: undefined }, /pays requires timeout/],
    [{ pays, timeout: 30 }, /means milliseconds/],
    [{ pays, onLapse: 'retry' }, /pays cannot be combined with onLapse/],
    [{ pays: 'order' }, /pays must be an object/],
    [{ pays: { ...pays, prove: true } }, /pays has no field prove/],
    [{ pays: { ...pays, order: 'order' } }, /pays.order must be a function/],
    [{ pays: { ...pays, lookup: undefined } }, /pays.lookup must be a function/],
    [{ pays: { ...pays, proof: 'false' } }, /pays.proof must be true or false/],
    [{ pays: { ...pays, name: '' } }, /pays.name is ""/],
    [{ pays, labels: {} }, /labels must be a function/],
  ]) assert.throws(() => onced({ account: 'shared', client, timeout, ...options }), message)
  for (const [order, message] of [
    [pays.order, /once expects the order itself/], [undefined, /the order is missing/], ['order-undefined', /placeholder/],
    [[], /0 parts/], [[1, 2, 3, 4, 5], /5 parts/], [['shop', 1.5], /part 2 of the order is a fraction/],
  ]) await assert.rejects(client.once('a', crash, { timeout, pays: { ...pays, order } }), message)
})

test('nodes that do not know pays need an upgrade', async t => {
  const problem = JSON.stringify({ code: 'invalid_request', detail: 'the field "pays" is unknown' })
  const { url } = await listen((req, res) => res.writeHead(400, { 'Content-Type': 'application/problem+json' }).end(problem), t)
  const refused = new Client({ nodes: url, log }).once('a', crash, { timeout, pays: { order: 7, lookup: unpaid } })
  await assert.rejects(refused, { code: 'unavailable', message: /too old .*"pays".*upgrade all nodes/ })
})

test('a final slash in a pattern does not change its guard', async t => {
  const order = randomUUID()
  for (const [pattern, want] of [['POST /pay/', 201], ['POST /pay', 'guard_already_done']]) {
    const { url } = await serve(t, onced({ account: 'shared', client, routes: { [pattern]: { labels: () => ({ order }), oncePer: 'order' } } }))
    assert.equal(summary(await send(url, { ...charge(randomUUID()), path: '/pay' })), want)
  }
})

/** Returns a middleware that takes the order and its status from a session. */
const fromSession = (session, backend = client) => onced({
  client: backend, log, timeout, account: req => req.headers.account ?? 'ann',
  pays: { order: () => session.isBroken ? crash() : session.order, lookup: () => session.status ?? 'unpaid', proof: true },
})

for (const { name, start } of frameworks) {
  test(`${name}: a finished key replays without its order`, withPackages, async t => {
    const [session, key] = [{}, randomUUID()]
    const app = await start(t, { protect: fromSession(session), handler: async () => ({ paid: delete session.order }) })
    assert.equal(summary(await pay(app, '', key)), 'invalid_request')
    session.order = key
    const [first, second] = [await pay(app, '', key), await pay(app, '', key)]
    assert.deepEqual([second.status, second.body, header(second, 'idempotency-replayed')], [201, first.body, 'true'])
    assert.equal(summary(await send(app.url, charge(key, '{"other":1}'))), 'idempotency_conflict')
    assert.equal(summary(await pay(app, '', key, { account: 'bob' })), 'invalid_request')
    session.isBroken = true
    assert.equal(summary(await pay(app, '', key)), 'unavailable')
  })
}

test('without its order, a key learns that it is running, unknown, or settled', patient, async t => {
  for (const backend of [client, new MemoryClient({ log })]) {
    const [[order, key], started] = [ids(), deferred()]
    const session = { order }
    const full = await serve(t, fromSession(session, backend), (req, res) => session.status ? created(req, res) : started.resolve(res))
    const empty = await serve(t, fromSession({}, backend), crash)
    const first = pay(full, '', key)
    const res = await started
    assert.equal(summary(await pay(empty, '', key)), 'request_in_progress')
    const get = backend.get.bind(backend)
    t.mock.method(backend, 'get', (...args) => get(...args).finally(() => res.writeHead(500).end()), { times: 1 })
    const waited = await pay(empty, '', key, { 'sec-fetch-mode': 'navigate' })
    assert.match(String(waited.body), /<code>outcome_unknown/)
    assert.equal(header(waited, 'onced-outcome'), 'unknown')
    await first
    for (session.status of ['paid', 'failed']) {
      await pay(full, '')
      assert.equal(summary(await pay(empty, '', key)), 'guard_already_done')
    }
  }
})

test('without an order, tags still say whether a request is the same', async t => {
  const key = randomUUID()
  const session = { order: key }
  const protect = fromSession(session)
  const { url } = await serve(t, (req, ...rest) => protect(Object.assign(req, { url: '/pay' }), ...rest))
  const post = async (path, body) => summary(await send(url, { ...charge(key, body, { 'content-type': 'application/x-www-form-urlencoded' }), path }))
  assert.equal(await post('/a/pay', 'x=1&y=2'), 201)
  delete session.order
  assert.deepEqual([await post('/a/pay', 'y=2&x=1'), await post('/b/pay', 'x=1&y=2')], [201, 'idempotency_conflict'])
})

test('neither the log nor the route of a record has a secret from the URL', withPackages, async t => {
  const express = optional('express')
  for (const [mountPath, prefix] of [['/orders/:secret', ':secret'], [/^\/orders\/\w+/, '{id}']]) {
    const [key, warned] = [randomUUID(), deferred()]
    const protect = onced({ client, timeout: 1, account: 'shared', log: { ...log, warn: warned.resolve } })
    const router = express.Router().post('/pay/:token', protect, (req, res) => warned.then(() => created(req, res)))
    const { url } = await listen(express().use(mountPath, router), t)
    await send(url, { ...charge(key), path: '/orders/s3cr3t/pay/s3cr3t?s3cr3t' })
    assert.equal(await warned, `onced: the outcome of POST */pay/:token with the key "${key}" is unknown: no response after 0.001 seconds`)
    assert.equal((await client.get(key)).route, `POST /orders/${prefix}/pay/:token`)
  }
})
