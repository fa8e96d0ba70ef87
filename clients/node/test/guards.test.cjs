// Tests labels and guards against a real node. operations.test.cjs runs their vectors.
'use strict'

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const fs = require('node:fs')
const http = require('node:http')
const { text } = require('node:stream/consumers')
const { after, before, test } = require('node:test')
const { pathToFileURL } = require('node:url')
const { promisify } = require('node:util')
const { Client, MemoryClient, NotExecuted, onced } = require('../src/index.cjs')
const { frameworks } = require('./apps.cjs')
const { charge, deferred, header, listen, optional, readState, send, startNode, withPackages } = require('./helper.cjs')

let node, client
const log = { warn() {}, error() {} }
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url, log })
})
after(async () => {
  await client.close()
  await node.stop()
})

const patient = { timeout: 60_000 }
const oncePer = { label: 'order', name: 'payment' }
const guard = options => onced({ account: 'shared', client, labels: req => ({ order: req.headers.order }), oncePer, ...options })
const serve = (t, protect, handler) => listen((req, res) => protect(req, res, () => handler(req, res)), t)
const pay = ({ url }, order, key = randomUUID(), headers = {}) => send(url, charge(key, '{}', { order, ...headers }))
const ids = () => [randomUUID(), randomUUID(), randomUUID()]
const operate = (key, call, body) => fetch(`${node.url}/v1/keys/${key}/${call}`, {
  method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body),
}).then(async response => assert.ok(response.ok, await response.text()))

/** Returns the code of a problem, or the status of another response. */
const summary = response => header(response, 'content-type') === 'application/problem+json' ? JSON.parse(response.body).code : response.status

/** Responds with the status and the mark that the request asks for. */
function obey(req, res) {
  res.writeHead(Number(req.headers.status ?? 201), req.headers.mark ? { 'Onced-Outcome': req.headers.mark } : {}).end('response')
}

for (const { name, start, ownError } of frameworks) {
  test(`${name}: a decline lets another key run, and a running or paid order does not`, withPackages, async t => {
    const [order, key, refused] = ids()
    const [started, proceed] = [deferred(), deferred()]
    let runs = 0
    const app = await start(t, { protect: guard(), handler: async () => {
      if (++runs === 1) throw ownError(402)
      started.resolve()
      await proceed
      return {}
    } })
    assert.equal(summary(await pay(app, order)), 402)
    const first = pay(app, order, key)
    await started
    const early = await pay(app, order, refused)
    proceed.resolve()
    assert.deepEqual([summary(early), JSON.parse(early.body).retry, header(early, 'onced-outcome')], ['guard_in_progress', 'same_key', 'not-executed'])
    assert.equal(header(early, 'idempotency-replayed'), undefined)
    assert.equal(summary(await first), 201)
    assert.equal(summary(await pay(app, order, refused)), 'guard_already_done')
    assert.equal(header(await pay(app, order, key), 'idempotency-replayed'), 'true')
    assert.deepEqual([runs, await readState(client, refused)], [2, 'key_not_found'])
  })

  test(`${name}: the mark executed survives an error`, withPackages, async t => {
    const [order, key] = ids()
    const app = await start(t, { protect: guard(), handler: async (_, setHeader) => {
      setHeader('Onced-Outcome', 'executed')
      throw ownError(422)
    } })
    for (const response of [await pay(app, order, key), await pay(app, order, key)]) {
      assert.deepEqual([response.status, header(response, 'onced-outcome')], [422, 'executed'])
    }
    assert.equal(summary(await pay(app, order)), 'guard_already_done')
  })

  test(`${name}: an inner refusal with the advice to wait is never the result`, withPackages, async t => {
    for (const steps of [false, true]) {
      const [order, key, other] = ids()
      const options = { labels: { order }, oneAtATime: { label: 'order', name: 'refund' } }
      const { token } = await client.reserve(other, options)
      const handler = () => client.once(order, () => ({}), options)
      const app = await start(t, { protect: onced({ account: 'shared', client, steps }), handler, onError: () => 400 })
      // Without steps, the handler may have done something before its call.
      assert.equal(summary(await pay(app, order, key)), steps ? 'guard_in_progress' : 'outcome_unknown')
      assert.equal(await readState(client, key), steps ? 'key_not_found' : 'unknown')
      await client.release(other, token)
      if (steps) assert.equal(summary(await pay(app, order, key)), 201)
    }
  })
}

test('a final inner refusal is stored, but is no decline', withPackages, async t => {
  const [order, key] = ids()
  const inner = () => client.once(randomUUID(), () => ({}), { labels: { order }, oncePer: { label: 'order', name: 'inner' } })
  await inner()
  const app = await frameworks[1].start(t, { protect: guard(), handler: inner })
  assert.equal(summary(await pay(app, order, key)), 409)
  assert.equal(await readState(client, key), 'completed')
  assert.equal(summary(await pay(app, order)), 'guard_already_done')
})

test('once does not pass an inner refusal off as its own', async () => {
  const options = { labels: { order: randomUUID() }, oncePer }
  await client.reserve(randomUUID(), options)
  const inner = () => client.once(randomUUID(), assert.fail, options)
  const declared = () => inner().catch(cause => { throw new NotExecuted('refused', { cause }) })
  for (const [fn, steps, code, state] of [
    [inner, false, 'outcome_unknown', 'unknown'],
    [declared, false, undefined, 'key_not_found'],
    [inner, true, 'guard_in_progress', 'key_not_found'],
    [({ step }) => step('first', () => 1).then(inner), true, 'outcome_unknown', 'unknown'],
    [({ step }) => step('inner', inner), true, 'outcome_unknown', 'unknown'],
  ]) {
    const key = randomUUID()
    const error = await client.once(key, fn, { steps }).catch(error => error)
    const causes = [error, error.cause, error.cause?.cause]
    assert.deepEqual([error.code, await readState(client, key)], [code, state], String(fn))
    assert.ok(causes.some(one => one?.code === 'guard_in_progress'), String(fn))
  }
})

test('marks are stored with every kind of response', patient, async t => {
  const large = (req, res) => obey(req, res.setHeader('X-Large', 'x'.repeat(400 << 10)))
  for (const [options, handler] of [[{}, obey], [{ maxResponse: 1 }, obey], [{ mode: 'observe' }, obey], [{}, large]]) {
    const app = await serve(t, guard(options), handler)
    for (const [headers, declined] of [[{ status: 402, mark: 'executed' }, undefined], [{ status: 200, mark: 'declined' }, true], [{ status: 502, mark: 'declined' }, true]]) {
      const [order, key] = ids()
      await pay(app, order, key, headers).catch(error => assert.equal(error.code, 'HPE_HEADER_OVERFLOW'))
      while (await readState(client, key) !== 'completed');
      const record = await client.get(key)
      assert.deepEqual([record.declined, record.response.headers], [declined, [['Onced-Outcome', headers.mark]]])
    }
  }
})

test('a mark that adds nothing to its status is not sent, and not stored without labels', async t => {
  const [order, key, other] = ids()
  const guarded = await serve(t, guard(), obey)
  for (let i = 0; i < 2; i++) assert.equal(header(await pay(guarded, order, other, { mark: 'executed' }), 'onced-outcome'), undefined)
  await pay(await serve(t, onced({ account: 'shared', client }), obey), order, key, { mark: 'executed' })
  assert.deepEqual((await client.get(key)).response.headers ?? [], [])
})

test('the mark executed passes an inner middleware, also in its replay', async t => {
  const inner = onced({ account: 'shared', client, key: req => req.headers.id })
  const app = await serve(t, guard(), (req, res) => inner(req, res, () => obey(req, res)))
  const [first, second, id] = ids()
  for (const order of [first, second]) {
    assert.equal(summary(await pay(app, order, randomUUID(), { id, status: 402, mark: 'executed' })), 402)
    assert.equal(summary(await pay(app, order, randomUUID(), { id })), 'guard_already_done')
  }
})

test('an inner response that was not kept is no decline', async t => {
  const inner = onced({ account: 'shared', client, key: req => req.headers.id, maxResponse: 1 })
  const app = await serve(t, guard(), (req, res) => inner(req, res, () => obey(req, res)))
  const [first, second, id] = ids()
  await pay(app, first, randomUUID(), { id })
  assert.equal(summary(await pay(app, second, randomUUID(), { id })), 'response_not_kept')
  assert.equal(summary(await pay(app, second)), 'guard_already_done')
})

test('lookups in the background keep marks', patient, async t => {
  const found = { status: 402, headers: { 'Onced-Outcome': 'executed' } }
  const protect = guard({ lookup: () => found, lookupName: randomUUID(), timeout: '30s' })
  t.after(protect.close)
  const app = await serve(t, protect, obey)
  const [order, other, key] = ids()
  await pay(app, order, randomUUID(), { status: 500 })

  const declined = ({ paid }) => !paid
  const lookup = client.lookup(randomUUID(), () => ({ paid: false }), { declined })
  t.after(lookup.close)
  const options = { labels: { order: other }, oncePer, lookup, timeout: '30s' }
  await assert.rejects(client.once(key, () => assert.fail('lost'), options), /lost/)

  let result
  do result = await client.once(other, () => ({ paid: true }), { ...options, wait: '10s' }).catch(error => error)
  while (result.retry === 'same_key')
  assert.deepEqual(result, { paid: true })
  const waiting = await serve(t, guard({ wait: '10s' }), obey)
  do result = await pay(waiting, order)
  while (summary(result) === 'guard_outcome_unknown')
  assert.equal(summary(result), 'guard_already_done')
})

test('an operation that has run stores its response, although another key has taken its guard', patient, async () => {
  const [order, key, other] = ids()
  const options = { labels: { order }, oncePer }
  assert.equal(await client.once(key, async ({ token }) => {
    await client.complete(key, token, { outcome: 'unknown' })
    await client.release(key, token)
    await client.once(other, () => 'second', options)
    return 'first'
  }, options), 'first')
  const { state, would_refuse: code } = await client.get(key)
  assert.deepEqual([state, code], ['completed', 'guard_already_done'])
})

test('an operator can allow another payment', async t => {
  const [order, key] = ids()
  const app = await serve(t, guard(), obey)
  await pay(app, order, key)
  await operate(key, 'allow', { reason: 'the first payment was refunded' })
  assert.deepEqual([summary(await pay(app, order)), summary(await pay(app, order))], [201, 'guard_already_done'])
})

test('a guard rejects requests without a key or a value', async t => {
  const app = await serve(t, guard({ optional: true, labels: async req => ({ order: req.body.order, note: req.body.note }) }), async (req, res) => {
    res.end(await text(req))
  })
  for (const method of ['POST', 'PUT', 'DELETE']) assert.equal(summary(await send(app.url, { method })), 'idempotency_key_required')
  assert.equal(summary(await send(app.url, { method: 'GET' })), 200)
  for (const body of ['{}', '{"order":[7]}', '{"order":9007199254740993}', '{"order":"\\ud800"}', '{']) {
    const response = await send(app.url, charge(randomUUID(), body))
    assert.equal(summary(response), 'invalid_request', body)
    assert.match(JSON.parse(response.body).detail, /the label order/)
  }
  const body = '{"order":7001,"note":true}'
  assert.equal(String((await send(app.url, charge(randomUUID(), body))).body), body)
  const form = charge(randomUUID(), 'order=7001', { 'Content-Type': 'application/x-www-form-urlencoded' })
  assert.equal(summary(await send(app.url, form)), 'guard_already_done')
})

test('a decline reaches a guard in front of the service', async t => {
  const [app, key] = [await serve(t, onced({ account: 'shared', client }), obey), randomUUID()]
  for (const replayed of ['false', 'true']) {
    const response = await pay(app, '7', key, { status: 200, mark: 'declined' })
    assert.deepEqual([header(response, 'idempotency-replayed'), header(response, 'onced-outcome')], [replayed, 'declined'])
  }
})

test('a login cannot be the account of a guard', async t => {
  for (const [acrossAccounts, skip, want] of [[false, 0, 'unavailable'], [false, 7, 'unavailable'], [true, 0, 201]]) {
    const app = await serve(t, guard({ account: req => req.headers.authorization.slice(skip), oncePer: { ...oncePer, acrossAccounts } }), obey)
    assert.equal(summary(await pay(app, randomUUID(), randomUUID(), { authorization: 'Bearer a' })), want)
  }
})

test('an error that becomes a 4xx is a decline only if it means one', withPackages, async t => {
  const express = optional('express')
  const app = await listen(express().post('/charge', guard(), req => {
    throw Object.assign(new TypeError('a bug after the charge'), { statusCode: Number(req.headers.own) })
  }).use((error, req, res, next) => res.headersSent ? next(error) : obey(req, res)), t)
  const other = await serve(t, guard(), obey)
  const cases = [[{ status: 400 }, 'guard_outcome_unknown'], [{ status: 402 }, 201], [{ status: 400, mark: 'declined' }, 201], [{ status: 400, own: 400 }, 201]]
  for (const [headers, want] of cases) {
    const order = randomUUID()
    await pay(app, order, randomUUID(), headers)
    assert.equal(summary(await pay(other, order)), want, JSON.stringify(headers))
  }
})

test('the log names a mistyped label', async t => {
  const warnings = []
  const options = { oncePer: { ...oncePer, label: 'orderId' }, log: { ...log, warn: message => warnings.push(message) } }
  assert.equal(summary(await pay(await serve(t, guard(options), obey), '7')), 'invalid_request')
  assert.match(warnings.join(), /does not return orderId/)
})

test('mistakes in labels fail only a request with a guard', async t => {
  const many = Object.fromEntries([...'abcdefghi', '?'].map(name => [name, 1]))
  for (const [labels, guarded] of [[() => assert.fail('broken'), 'unavailable'], [() => 'A-1', 'unavailable'], [() => ({ ...many, order: randomUUID() }), 201]]) {
    const warnings = []
    const app = await serve(t, onced({ account: 'shared', client, labels, log: { ...log, warn: message => warnings.push(message) } }), obey)
    for (let i = 0; i < 2; i++) assert.equal(summary(await pay(app, 'A-1')), 201)
    assert.ok(warnings.length > 0 && new Set(warnings).size === warnings.length, String(warnings))
    assert.equal(summary(await pay(await serve(t, guard({ labels }), obey), 'A-1')), guarded)
  }
})

test('mistakes in the options are refused at once', async () => {
  const labels = () => ({})
  for (const [options, message] of [
    [{ oncePer: 'order' }, /labels is not set/],
    [{ labels: { order: 7 } }, /labels must be a function/],
    [{ labels, oncePer: '' }, /needs the name of a label/],
    [{ labels, oncePer: false }, /must be the name of a label/],
    [{ labels, oncePer: { label: 'order', across_accounts: true } }, /has no field across_accounts/],
    [{ labels, oneAtATime: { label: 'order', name: '' } }, /has a name that is empty/],
    [{ labels, oncePer: 'order', oneAtATime: 'customer' }, /have the same name/],
    [{ labels, declined() {} }, /no option declined/],
    [{ routes: { '/pay': { labels } } }, /expected a method/],
    [{ routes: { 'GET /pay': { labels } } }, /expected a method/],
    [{ routes: { 'POST /orders/{order}': { labels } } }, /expected a method/],
    [{ routes: { 'POST /pay': { labels, once_per: 'order' } } }, /no option once_per/],
  ]) {
    assert.throws(() => onced({ account: 'shared', client, ...options }), message)
  }
  const memory = new MemoryClient()
  const lookup = memory.lookup('charges', () => null)
  await assert.rejects(memory.once('key', assert.fail, { lookup, timeout: '30s', declined: () => true }), /pass it to client.lookup/)
  await assert.rejects(memory.once('key', assert.fail, { labels: Promise.resolve({ order: 7 }) }), /labels must be an object/)
  await memory.close()
})

test('only true declines a result', async () => {
  for (const [declined, expected] of [[async () => true, true], [async () => false, undefined], [() => 'paid', undefined]]) {
    const [order, key] = ids()
    await client.once(key, () => 1, { labels: { order }, oncePer, declined })
    assert.equal((await client.get(key)).declined, expected)
  }
})

test('the client in memory has the records of a node, and waits for its turn', patient, async () => {
  const records = []
  const [name, key, second] = ids()
  for (const one of [client, new MemoryClient()]) {
    const options = { labels: { order: 7n, note: true }, oneAtATime: { label: 'order', name, acrossAccounts: true } }
    const note = async key => {
      const { labels, one_at_a_time: guard, blocks, declined, would_refuse: code } = await one.get(key)
      records.push({ labels, guard, blocks, declined, code })
    }
    const { token } = await one.reserve(key, options)
    await note(key)
    await assert.rejects(one.reserve(second, { ...options, wait: 20 }), { code: 'guard_in_progress' })
    const waiting = one.once(second, () => 'next', { ...options, wait: '50s' })
    await one.complete(key, token, { status: 402 })
    assert.equal(await waiting, 'next')
    await note(key)
    await one.reserve(name, { labels: options.labels, oncePer: options.oneAtATime, observeGuards: true })
    await note(name)
  }
  assert.deepEqual(records.slice(3), records.slice(0, 3))
  assert.deepEqual([records[0].labels, records[1].declined, records[2].code], [{ order: '7' }, true, 'guard_already_done'])
})

/** Starts a proxy before the node. change gets the path and the body of each call, and returns the body to forward. */
async function startProxy(change) {
  const proxy = await listen(async (req, res) => {
    const body = change(req.url, await text(req))
    const headers = { ...req.headers, 'content-length': Buffer.byteLength(body) }
    http.request(node.url + req.url, { method: req.method, headers }, async response => {
      const reply = (await text(response)).replace('zabels', 'labels')
      res.writeHead(response.statusCode, response.headers).end(reply)
    }).on('error', () => res.destroy()).end(body)
  })
  node.proxies.push(proxy)
  return proxy.url
}

test('a node that does not know labels runs nothing', async t => {
  const old = new Client({ nodes: await startProxy((_, body) => body.replace('"labels"', '"zabels"')), log })
  t.after(() => old.close())
  await assert.rejects(old.once(randomUUID(), assert.fail, { labels: { order: 7 }, oncePer }), { status: 503, message: /upgrade all nodes/ })
  assert.equal(summary(await pay(await serve(t, guard({ client: old }), assert.fail), 'A-1')), 'unavailable')
})

test('an observer counts what a guard would refuse', patient, async t => {
  const counts = {}
  const reported = deferred()
  const nodes = await startProxy((path, body) => {
    for (const { result, count } of path === '/v1/reports' ? JSON.parse(body).observed : []) counts[result] = (counts[result] ?? 0) + count
    if (Object.values(counts).reduce((a, b) => a + b, 0) === 3) reported.resolve()
    return body
  })
  const app = await serve(t, guard({ client: undefined, nodes, log, mode: 'observe' }), obey)
  const [order, ...keys] = ids()
  for (const key of keys) {
    assert.equal(summary(await pay(app, order, key)), 201)
    while (await readState(client, key) !== 'completed');
  }
  assert.equal(summary(await pay(app, 'undefined')), 201)
  await app.close()
  await reported
  assert.deepEqual(counts, { first: 1, guarded: 1, refused: 1 })
})

test('a browser gets a page', async t => {
  const app = await serve(t, guard(), obey)
  const order = randomUUID()
  await pay(app, order)
  const page = await pay(app, order, randomUUID(), { 'Sec-Fetch-Mode': 'navigate' })
  assert.equal(page.status, 409)
  assert.match(String(page.body), /<h1>[^<]*already[^<]*<\/h1>.*guard_already_done/s)
})

const readme = fs.readFileSync(require.resolve('../README.md'), 'utf8')
const examples = [...readme.matchAll(/```js\n(.*?)```/gs)].map(([, code]) => code).filter(code => code.includes('pays:'))

test('the example of pays in the README prints what it says', patient, async () => {
  const code = examples[0].replace("'onced'", JSON.stringify(pathToFileURL(require.resolve('../onced.cjs'))))
  const env = { ...process.env, ONCED_NODES: node.url }
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', code], { env })
  assert.equal(stdout, [...code.matchAll(/\/\/ (\w+\n)/g)].map(([, line]) => line).join(''))
})

test('the examples for Express in the README charge once', withPackages, async t => {
  assert.equal(examples.length, 3)
  for (const code of examples.slice(1)) {
    const app = optional('express')()
    new Function('app', 'onced', 'handler', 'account', 'lookup', code)(app, options => onced({ account: 'shared', client, ...options }), obey, () => 1, () => 'unpaid')
    const { url } = await listen(app, t)
    const path = `/orders/${randomUUID()}/pay`
    for (const expected of [201, 'guard_already_done']) assert.equal(summary(await send(url, { ...charge(randomUUID()), path })), expected)
  }
})
