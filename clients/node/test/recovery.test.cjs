// Tests lookups, steps, onUnknown, and MemoryClient with the middleware, and what the vectors of once leave out.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { once } = require('node:events')
const { after, before, describe, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { Client, MemoryClient, NotExecuted, onced } = require('../src/index.cjs')
const { foundResponse } = require('../src/lookups.cjs')
const { frameworks, newKoa } = require('./apps.cjs')
const { charge, deferred, header, listen, optional, readState, send, startNode, withPackages } = require('./helper.cjs')

const log = { warn() {}, error() {} }
const fail = () => Promise.reject(new Error('the provider does not respond'))

/** Returns the status, and the code and the advice of a problem or else the body. */
function summary(response) {
  const { code, retry } = /problem/.test(header(response, 'Content-Type')) ? JSON.parse(response.body) : {}
  return code ? [response.status, code, retry] : [response.status, String(response.body)]
}

/** Starts a service without a framework. Returns a function that sends it a request with a key. */
async function serve(t, options, handler) {
  const protect = onced({ account: 'shared', log, ...options })
  const { url } = await listen((req, res) => protect(req, res, () => handler(req, res)), t)
  return async (key = 'k') => summary(await send(url, charge(key)))
}

describe('with a node', { concurrency: true, timeout: 180_000 }, () => {
  let node, client
  before(async () => {
    node = await startNode()
    client = new Client({ nodes: node.url, log })
  })
  after(() => client.close().then(node.stop))

  for (const { name, start } of frameworks) {
    test(`${name}: a lookup finds the response for a duplicate`, withPackages, async t => {
      const key = randomUUID(), queries = []
      let runs = 0
      const lookup = ({ signal, ...query }) => {
        queries.push({ ...query, aborted: signal.aborted })
        return { status: 201, headers: { Location: '/charges/1', 'Set-Cookie': 'a=b' }, body: { id: 'ch_1' } }
      }
      const protect = onced({ client, account: () => 'ann+x', timeout: '1m', wait: '1m', lookupName: key, lookup })
      const { url } = await start(t, { protect, handler: () => fail(runs++) })
      assert.equal((await send(url, charge(key))).status, 500)
      const response = await send(url, charge(key))
      assert.deepEqual(summary(response), [201, '{"id":"ch_1"}'])
      const headers = ['Content-Type', 'Location', 'Set-Cookie', 'Idempotency-Replayed'].map(name => header(response, name))
      assert.deepEqual(headers, ['application/json', '/charges/1', undefined, 'true'])
      assert.deepEqual([runs, queries], [1, [{ key, account: 'ann+x', request: 'POST /charge', attempt: 1, aborted: false }]])
    })

    test(`${name}: a retry resumes at the unknown step`, withPackages, async t => {
      const key = randomUUID(), runs = [], events = []
      let lookup
      const protect = onced({ account: 'shared', client, steps: true, timeout: '1m', onUnknown: event => events.push(event) })
      const handler = async req => {
        const { step } = req.onced ?? req.raw.onced
        const hold = await step('stock', () => runs.push('stock'))
        return [hold, await step('charge', () => fail(runs.push('charge')), { lookup })]
      }
      const { url } = await start(t, { protect, handler, onError: () => 402 })
      assert.deepEqual(summary(await send(url, charge(key))), [504, 'outcome_unknown', 'stop'])
      assert.deepEqual(summary(await send(url, charge(key))), [409, 'outcome_unknown', 'stop'])
      assert.equal((await client.get(key)).unfinished, true)
      lookup = () => 'ch_1'
      for (let i = 0; i < 2; i++) assert.deepEqual(summary(await send(url, charge(key))), [201, '[1,"ch_1"]'])
      assert.deepEqual(runs, ['stock', 'charge'])
      const reason = 'the step "charge" has failed, and may have happened'
      assert.deepEqual(events, [{ key, scope: '', account: undefined, step: 'charge', attempt: 1, reason }])
    })
  }

  test('a different request with the same fingerprint cannot resume the steps', withPackages, async t => {
    const protect = onced({ account: 'shared', client, steps: true })
    const shop = newKoa().use(protect).use(async ctx => {
      await ctx.onced.step('stock', () => ctx.originalUrl)
      await fail()
    })
    const mount = optional('koa-mount')
    const { url } = await listen(newKoa().use(mount('/a', shop)).use(mount('/b', shop)).callback(), t)
    const request = charge(randomUUID())
    assert.equal((await send(url, { ...request, path: '/a/checkout' })).status, 500)
    assert.deepEqual(summary(await send(url, { ...request, path: '/b/checkout' })), [409, 'idempotency_conflict', 'fix'])
  })

  test('an attempt that was taken over starts no step, and stores no result', async () => {
    const key = randomUUID(), runs = []
    const attempt = startsStep => client.once(key, async ({ step, token }) => {
      await step('stock', () => runs.push('stock'))
      await client.complete(key, token, { outcome: 'unknown' }) // as if its lease had ended
      await assert.rejects(client.once(key, fail, { steps: true }), /does not respond/)
      if (startsStep) await step('charge', () => runs.push('charge')).catch(() => {})
      return 'done'
    }, { steps: true })
    for (const startsStep of [true, false]) {
      await assert.rejects(attempt(startsStep), { code: 'outcome_unknown', retry: 'same_key' })
      assert.deepEqual([await readState(client, key), runs], ['unknown', ['stock']])
    }
  })

  test('once is looked up in the background, with its account and scope', async () => {
    const key = randomUUID(), options = { account: 'ann+x', scope: 'billing' }
    const asked = deferred()
    const lookup = client.lookup(key, ({ key, account }) => {
      asked.resolve([key, account])
      return { paidAt: new Date(7) }
    }, { scope: 'billing' })
    await assert.rejects(client.once(key, fail, { lookup, timeout: '1m' }), /has the scope "billing", but the call has ""/)
    await assert.rejects(client.once(key, fail, { ...options, lookup, timeout: '1m' }), /does not respond/)
    assert.deepEqual(await asked, [key, 'ann+x'])
    while ((await client.get(key, options)).state !== 'completed') await sleep(50)
    assert.deepEqual(await client.once(key, fail, options), { paidAt: new Date(7) })
  })

  test('a lookup that hangs is given up, and one that finds too much is still a result', async () => {
    const key = randomUUID()
    let signal
    const call = lookup => client.once(key, fail, { lookup, timeout: '1s' })
    await assert.rejects(call(fail), /does not respond/)
    await assert.rejects(call(query => new Promise(() => { signal = query.signal })), { code: 'outcome_unknown', retry: 'same_key' })
    assert.equal(signal.aborted, true)
    while (await readState(client, key) !== 'completed') {
      await assert.rejects(call(() => 'x'.repeat(2 << 20)), { code: /outcome_unknown|request_in_progress|response_not_kept/ })
      await sleep(200)
    }
    await assert.rejects(call(fail), { code: 'response_not_kept' })
  })

  test('onUnknown is called once for a crash that duplicates find', async () => {
    const key = randomUUID(), events = []
    const { token } = await client.reserve(key, { fingerprint: (await fingerprintOfNull()) })
    await client.complete(key, token, { outcome: 'unknown', reason: 'a crash' })
    for (let i = 0; i < 2; i++) {
      await assert.rejects(client.once(key, fail, { onUnknown: event => events.push(event) }), { code: 'outcome_unknown' })
    }
    assert.deepEqual(events, [{ key, scope: '', account: undefined, attempt: 1, reason: 'a crash' }])
  })
})

async function fingerprintOfNull() {
  const client = new MemoryClient()
  await client.once('k', () => {})
  return (await client.get('k')).fingerprint
}

test('a response that would free the key after a step is not final', async t => {
  const client = new MemoryClient()
  const request = await serve(t, { client, steps: true }, async (req, res) => {
    if (req.onced.key === 'k' && req.onced.attempt === 1) await req.onced.step('stock', () => 1)
    res.writeHead(429).end('slow down')
  })
  for (let i = 0; i < 2; i++) assert.deepEqual(await request(), [504, 'outcome_unknown', 'same_key'])
  assert.deepEqual([await request('other'), await readState(client, 'other')], [[429, 'slow down'], 'key_not_found'])
})

test('a response waits for the steps that still run, and is discarded if one fails', async t => {
  const request = await serve(t, { client: new MemoryClient(), steps: true }, ({ onced: { key, step } }, res) => {
    step('charge', () => sleep(1).then(key === 'k' ? () => 1 : fail)).catch(() => {})
    res.end('done')
  })
  assert.deepEqual([await request(), await request('failing')], [[200, 'done'], [504, 'outcome_unknown', 'stop']])
})

test('a step after the response does not run, and the response is discarded', async t => {
  const error = deferred()
  const request = await serve(t, { client: new MemoryClient(), steps: true }, (req, res) => {
    res.end('done')
    req.onced.step('receipt', () => 1).then(error.resolve, error.resolve)
  })
  assert.deepEqual(await request(), [504, 'outcome_unknown', 'same_key'])
  assert.match((await error).message, /"receipt" comes after the end of its operation/)
})

test('a stopped operation does not begin to send a stream', async t => {
  const request = await serve(t, { client: new MemoryClient(), steps: true }, async (req, res) => {
    await req.onced.step('charge', fail).catch(() => {})
    res.writeHead(200, { 'content-type': 'text/event-stream' }).write('data: done\n\n')
    res.end()
  })
  assert.deepEqual(await request(), [504, 'outcome_unknown', 'stop'])
})

test('steps can run in parallel, and a result that was not kept stops a retry for good', async () => {
  const client = new MemoryClient({ log })
  const both = deferred(), cycle = {}
  cycle.self = cycle
  const call = () => client.once('k', async ({ step }) => {
    await Promise.all([step('a', () => both), step('b', () => both.resolve() ?? cycle)])
    await fail()
  }, { steps: true })
  await assert.rejects(call(), /does not respond/)
  await assert.rejects(call(), { code: 'outcome_unknown', retry: 'stop', message: /"b" is done, but its result was not kept/ })
})

test('the timeout aborts the signal, and the result still counts', async t => {
  const client = new MemoryClient()
  const wait = ({ signal }) => once(signal, 'abort').then(() => signal.reason.name)
  assert.equal(await client.once('a', wait, { timeout: 1 }), 'TimeoutError')
  assert.equal(await client.once('b', ({ step }) => step('charge', wait), { steps: true, timeout: '1ms' }), 'TimeoutError')
  const options = { client, timeout: '1ms', lookupName: 'shop', lookup: () => null }
  const request = await serve(t, options, async (req, res) => res.end(await wait(req.onced)))
  assert.deepEqual(await request(), [200, 'TimeoutError'])
})

test('only a clear answer of a lookup settles a key', async t => {
  const errors = []
  const client = new MemoryClient({ log: { warn() {}, error: (_, error) => errors.push(error.message) } })
  let found, runs = 0
  const options = { client, log: undefined, timeout: '1s', lookupName: 'shop', lookup: () => found }
  const request = await serve(t, options, (req, res) => res.end(`run ${++runs}`))
  client.stageUnknown('k')
  for (const [value, message] of [
    [undefined, /returned undefined; return what it found, or null/], [0, /returned 0/], ['', /an empty string/],
    [new Error('not found'), /an error/], [new Response('', { status: 404 }), /Response of fetch/],
    [{ id: 'ch_1' }, /must return a response/], [{ status: 'failed' }, /must return a response/],
    [{ status: 200, id: 'ch_1' }, /must return a response/], [{ status: 503 }, /503 is not a result/],
    [{ status: 404, headers: { 'Onced-Outcome': 'not-executed' } }, /404 is not a result/],
    [{ status: 200, headers: { Location: 'a\nb' } }, /Invalid character/], [{ status: 200, body: fail().catch(String) }, /promise/],
  ]) {
    found = value
    assert.deepEqual(await request(), [409, 'outcome_unknown', 'same_key'])
    assert.match(errors.splice(0).join(), message)
  }
  found = null
  assert.deepEqual([await request(), await request()], [[200, 'run 1'], [200, 'run 1']])
  client.stageUnknown('found')
  found = { status: 402, body: Buffer.from('declined') }
  assert.deepEqual([await request('found'), runs], [[402, 'declined'], 1])
})

test('onUnknown cannot delay or change a response, and is not called for a retry or a refusal', async t => {
  const events = [], errors = []
  const onUnknown = ({ key, reason }) => {
    events.push([key, reason])
    if (key === 'throws') throw new Error('no pager')
    return new Promise(() => {})
  }
  const client = new MemoryClient({ onUnknown, log: { warn() {}, error: (_, error) => errors.push(error.message) } })
  const request = await serve(t, { client, log: undefined }, (req, res) => res.writeHead(500).end('failed'))
  for (const key of ['hangs', 'throws']) {
    assert.deepEqual([await request(key), await request(key)], [[500, 'failed'], [409, 'outcome_unknown', 'stop']])
  }
  await assert.rejects(client.once('retry', fail, { onLapse: 'retry' }))
  await assert.rejects(client.once('refused', () => Promise.reject(new NotExecuted())))
  const reason = 'the handler responded with status 500'
  assert.deepEqual([events, errors], [[['hangs', reason], ['throws', reason]], ['no pager']])
})

test('a duplicate can wait in memory', async () => {
  const client = new MemoryClient()
  const call = value => client.once('k', () => sleep(1, value), { wait: '1m' })
  assert.deepEqual(await Promise.all([call(1), call(2)]), [1, 1])
})

test('a lookup or steps behind another middleware are refused instead of ignored', async t => {
  const client = new MemoryClient({ log })
  for (const options of [{ steps: true }, { timeout: '1s', lookupName: 'shop', lookup: () => null }]) {
    const inner = onced({ account: 'shared', client, ...options })
    const request = await serve(t, { client }, (req, res) => inner(req, res, () => res.end('ran')))
    assert.deepEqual([await request(), await readState(client, 'k')], [[503, 'unavailable', 'same_key'], 'key_not_found'])
  }
})

test('wrong options name their fix', async () => {
  const client = new MemoryClient()
  const lookup = { lookup: () => null, lookupName: 'shop', timeout: '1s' }
  for (const [options, message] of [
    [{ ...lookup, timeout: undefined }, /lookup requires timeout/],
    [{ ...lookup, lookupName: undefined }, /lookup requires lookupName/],
    [{ ...lookup, lookupName: 'Köln' }, /1 to 64 printable/],
    [{ ...lookup, lookup: 'find' }, /expected a function/],
    [{ ...lookup, lookup: client.lookup('billing', () => null) }, /is for once/],
    [{ ...lookup, onLapse: 'retry' }, /cannot be combined with onLapse/],
    [{ ...lookup, steps: true }, /give each step its own lookup/],
    [{ lookupName: 'shop' }, /lookupName requires lookup/],
    [{ steps: true, onLapse: 'hold' }, /set onLapse on the steps/],
    [{ steps: true, mode: 'observe' }, /cannot be combined with mode/],
    [{ steps: ['stock'] }, /expected true or false/],
    [{ token: 'secret' }, /client cannot be combined/],
    [{ client: {} }, /not a Client/],
  ]) {
    assert.throws(() => onced({ account: 'shared', client, ...options }), message)
  }
  await assert.rejects(client.once('k', ({ step }) => step('charge', () => 1)), /set the option steps: true/)
})

test('two functions cannot share a lookup name until the first is closed', async () => {
  const [client, find] = [new MemoryClient(), () => null]
  const create = (lookup, more) => onced({ account: 'shared', client, lookup, lookupName: 'shop', timeout: '1s', ...more })
  const first = [create(find), create(find)]
  for (const more of [{ scope: 'other' }, { client: new MemoryClient() }, { mode: 'observe' }]) create(() => null, more)
  for (const middleware of first) {
    assert.throws(() => create(() => null), /another function already has the lookup name "shop"/)
    await middleware.close()
  }
  create(() => null)
  assert.throws(() => client.lookup('shop', find), /another function/)
  await client.close()
  client.lookup('shop', find)
})

test('nodes that do not know lookups refuse the operation, and the log asks for an upgrade', async t => {
  const warning = deferred()
  const { url } = await listen((req, res) => {
    const [status, code] = req.url.endsWith('/reserve') ? [400, 'invalid_request'] : [404, 'not_found']
    res.writeHead(status, { 'content-type': 'application/problem+json' })
    res.end(JSON.stringify({ code, detail: 'the field "lookup" is unknown; expected only fingerprint' }))
  }, t)
  const client = new Client({ nodes: url, log: { warn: warning.resolve } })
  t.after(() => client.close())
  const lookup = client.lookup('shop', () => null)
  await assert.rejects(client.once('k', assert.fail, { lookup, timeout: '1s' }), /upgrade all nodes/)
  assert.match(await warning, /background lookups of "shop" have paused/)
})

test('what a query returns for no match settles nothing', async () => {
  for (const found of [{}, { rows: [], rowCount: 0 }, { object: 'list', data: [] }]) {
    const client = new MemoryClient({ log })
    client.stageUnknown('k')
    await assert.rejects(client.once('k', () => 'ran', { lookup: () => found, timeout: '1s' }), { code: 'outcome_unknown' })
  }
  const settings = { maxResponse: 100, keepHeaders: [] }
  for (const found of [{ status: 404 }, { status: 201, body: null }, { status: 201, body: undefined }]) {
    assert.throws(() => foundResponse(found, settings), /return null if/)
  }
  assert.equal(foundResponse({ status: 204 }, settings).status, 204)
  const declined = { status: 200, headers: { 'X-Card': '4242', 'Onced-Outcome': 'declined' }, body: '4242' }
  assert.deepEqual(foundResponse(declined, { ...settings, omitResponse: true }),
    { status: 200, headers: { 'onced-outcome': 'declined' }, body_omitted: true })
})

test('a timeout that was probably meant as seconds is refused', async () => {
  for (const options of [{ lookup: () => null }, { steps: true }]) {
    await assert.rejects(new MemoryClient().once('k', () => 'ran', { ...options, timeout: 30 }), /add the unit, as in '30s'/)
  }
})
