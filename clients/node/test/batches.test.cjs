// Tests batches against a node, behind a proxy that records and disturbs them.
//
// Time stands still for the client, so a batch is late only if a test says so. This also shows that batches need no timer.
'use strict'

const assert = require('node:assert/strict')
const { AsyncLocalStorage } = require('node:async_hooks')
const { spawn } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const { once } = require('node:events')
const http = require('node:http')
const { text } = require('node:stream/consumers')
const { after, before, describe, it } = require('node:test')
const { scheduler, setTimeout: realTimer } = require('node:timers/promises')
const { Client } = require('../onced.cjs')
const { deferred, finalState, listen, readState, send, startNode } = require('./helper.cjs')

const created = body => ({ status: 201, body })
const newKeys = count => Array.from({ length: count }, () => randomUUID())
const codeOf = promise => promise.then(() => 'ok', error => error.code ?? error.name)

/** Replaces the timers and the clock. Returns a function that advances them. */
function stopTime(t) {
  const timers = new Set()
  let now = 0
  t.mock.method(performance, 'now', () => now)
  t.mock.method(globalThis, 'setImmediate', () => {})
  t.mock.method(globalThis, 'clearTimeout', timer => timers.delete(timer))
  t.mock.method(globalThis, 'setTimeout', (run, ms) => {
    const timer = { run, due: now + ms, unref: () => timer }
    timers.add(timer)
    return timer
  })
  return ms => {
    now += ms
    for (const timer of [...timers]) if (timer.due <= now && timers.delete(timer)) timer.run()
  }
}

describe('batches', { timeout: 120_000 }, () => {
  let node
  before(async () => { node = await startNode() })
  after(() => node.stop())

  /** Its functions onBatch and onSingle can change, delay, or drop the node's responses. */
  async function startProxy(t) {
    const proxy = { batches: [], singles: [], onBatch() {}, onSingle() {} }
    const { url } = await listen(async (req, res) => {
      const body = await text(req)
      const { operations, ...fields } = JSON.parse(body || '{}')
      const [, key, op] = /^\/v1\/keys\/([^/]+)\/(\w+)/.exec(req.url) ?? []
      const call = { key, op, ...fields }
      if (operations) proxy.batches.push(operations)
      if (op) proxy.singles.push(call)
      if (op) proxy.onArrival?.(call)
      const answer = await send(node.url, { method: req.method, path: req.url, headers: Object.entries(req.headers), body })
      const headers = Object.fromEntries(answer.headers.filter(([name]) => /^onced-|^content-type/i.test(name)))
      const response = { status: answer.status, headers, json: answer.body[0] === 123 ? JSON.parse(answer.body) : {} }
      await (operations ? proxy.onBatch(response, res) : proxy.onSingle(response, call))
      res.writeHead(response.status, response.headers).end(JSON.stringify(response.json))
      if (operations) proxy.afterBatch?.()
    }, t)
    return Object.assign(proxy, { url })
  }

  async function setUp(t, options) {
    const advance = stopTime(t)
    const [proxy, other] = [await startProxy(t), await startProxy(t)]
    const client = new Client({ nodes: [proxy.url, other.url], log: { warn() {} }, ...options })
    await readState(client, 'first')
    // The first of several calls is sent alone, so a read takes that place.
    const together = async start => {
      const [, ...results] = await Promise.all([readState(client, 'first'), ...start()])
      return results
    }
    const reserveAll = keys => together(() => keys.map(key => client.reserve(key)))
    return { advance, client, other, proxy, reserveAll, together }
  }

  it('sends a call without concurrent ones alone, with its wait', async t => {
    const { client, proxy } = await setUp(t)
    const [key] = newKeys(1)
    const { token } = await client.reserve(key, { wait: '30s' })
    await client.complete(key, token, created(''))
    assert.deepEqual(proxy.singles.map(({ op, wait }) => [op, wait]), [['reserve', '30000ms'], ['complete', undefined]])
  })

  it('gives each account and scope the records and the results of single calls', async t => {
    const { client, proxy, together } = await setUp(t)
    const places = [{ account: 'a' }, { account: 'ü b', scope: 'x/y' }, {}, { account: 7, scope: 7 }]
    const keys = newKeys(4).map(key => `"${key}" /%`)
    const each = call => together(() => keys.map(call))
    const granted = await each((key, i) => client.reserve(key, { ...places[i], wait: '30s' }))
    await each((key, i) => client.complete(key, granted[i].token, created(key), places[i]))
    const replays = await each((key, i) => client.reserve(key, places[i]))
    assert.deepEqual([proxy.batches.length, proxy.singles], [3, []])
    assert.deepEqual(replays.map(({ response }) => response.body), keys)
    for (const [i, key] of keys.entries()) assert.deepEqual(await client.reserve(key, places[i]), replays[i])
  })

  it('separates reserves from holders, and leaves out the calls that must be alone', async t => {
    const { client, proxy, reserveAll, together } = await setUp(t)
    const held = newKeys(4)
    const tokens = (await reserveAll(held)).map(({ token }) => token)
    const keys = newKeys(4)
    await together(() => [
      client.complete(held[0], tokens[0], created('')),
      client.release(held[1], tokens[1]),
      client.complete(held[2], tokens[2], created('ü'.repeat(9000))),
      client.renew(held[3], tokens[3]),
      client.reserve(keys[0]),
      client.reserve(keys[1]),
      client.reserve(keys[1]),
      client.reserve(keys[2], { request: 'x'.repeat(1000) }),
      client.reserve(randomUUID(), { lease: '1s' }),
      client.reserve(keys[3], { pays: { answer: { token: 1 } } }),
    ].map(codeOf))
    const batches = proxy.batches.slice(1).map(batch => batch.map(({ key }) => key))
    assert.deepEqual(batches.sort(), [held.slice(0, 2), keys.slice(0, 2)].sort())
  })

  for (const [refused, code, singles] of [['overload', 'unavailable', 0], ['no_leader', 'ok', 2]]) {
    it(`neither cancels nor pauses after the refusal ${refused}`, async t => {
      const { client, other, proxy, reserveAll, together } = await setUp(t)
      proxy.onBatch = ({ json }) => json.results.fill({ status: 503, code: 'unavailable', refused })
      assert.deepEqual(await together(() => newKeys(2).map(key => codeOf(client.reserve(key)))), [code, code])
      proxy.onBatch = () => {}
      await reserveAll(newKeys(2))
      await client.close()
      assert.deepEqual([proxy.batches.length, proxy.singles.length, other.singles], [2, singles, []])
    })
  }

  it('goes on if the log throws after a failed batch', async t => {
    const { proxy, reserveAll } = await setUp(t, { log: { warn: assert.fail } })
    proxy.onBatch = response => { response.status = 404 }
    assert.equal((await reserveAll(newKeys(2))).length, 2)
  })

  it('gathers calls over several turns of the event loop', async t => {
    const { client, proxy, together } = await setUp(t)
    let turn = Promise.resolve()
    const inNextTurn = key => {
      const previous = turn
      turn = previous.then(() => scheduler.yield())
      return previous.then(() => client.reserve(key))
    }
    await together(() => newKeys(4).map(inNextTurn))
    assert.deepEqual(proxy.batches.map(batch => batch.length), [4])
  })

  it('limits the number of calls and the size', async t => {
    const { client, proxy, reserveAll, together } = await setUp(t)
    const keys = newKeys(110)
    const granted = await reserveAll(keys)
    await together(() => keys.slice(0, 8).map((key, i) => client.complete(key, granted[i].token, created('€'.repeat(5000)))))
    assert.deepEqual(proxy.batches.map(batch => batch.length).sort((a, b) => a - b), [3, 5, 10, 100])
  })

  it('sends calls with a short time limit alone', async t => {
    const { proxy, reserveAll } = await setUp(t, { timeout: '1s' })
    await reserveAll(newKeys(3))
    assert.deepEqual(proxy.batches, [])
  })

  it('sends calls alone to a node that does not enforce its cluster', async t => {
    const { client, proxy, reserveAll } = await setUp(t)
    proxy.onSingle = response => { response.headers = {} }
    await readState(client, 'first')
    await reserveAll(newKeys(3))
    assert.deepEqual(proxy.batches, [])
  })

  it('lets a duplicate wait alone with its owner, and delays no other call', async t => {
    const { advance, client, proxy, reserveAll, together } = await setUp(t)
    const [busy, free] = newKeys(2)
    const { token } = await client.reserve(busy)
    const waiting = deferred()
    proxy.onArrival = waiting.resolve
    proxy.onBatch = () => advance(100)
    let duplicate
    await together(() => {
      duplicate = client.reserve(busy, { wait: '60s' })
      return [client.reserve(free)]
    })
    const { owner, wait } = await Promise.race([waiting, duplicate])
    assert.deepEqual([owner, wait], [proxy.batches[0][0].owner, '59900ms'])
    await reserveAll(newKeys(2))
    await client.complete(busy, token, created('first'))
    assert.equal((await duplicate).response.body, 'first')
  })

  it('fails only the bad calls, and repeats only the invalid ones', async t => {
    const { client, proxy, together } = await setUp(t)
    const keys = newKeys(6)
    await client.reserve(keys[0])
    const options = [{}, {}, { route: 1n }, { account: {} }, { unheardOf: 1 }, { tenant: 'other' }]
    const codes = await together(() => [
      ...options.map((more, i) => client.reserve(keys[i], more)), client.reserve(undefined),
    ].map(codeOf))
    await client.close()
    assert.deepEqual(codes, ['request_in_progress', 'ok', 'TypeError', 'TypeError', 'invalid_request', 'invalid_request', 'idempotency_key_invalid'])
    assert.deepEqual(proxy.singles.slice(1).map(({ key }) => key).sort(), keys.slice(4, 6).sort())
  })

  const problem = (status, code, detail) => ({ status, code, detail })
  const faults = {
    'is lost': (_, res) => res.destroy(),
    'is late': (_, res, advance) => {
      advance(510)
      return once(res, 'close')
    },
    'is refused by a proxy': response => Object.assign(response, { status: 403, json: problem(403, 'forbidden') }),
    'comes from another cluster': ({ headers }) => { headers['Onced-Cluster'] = 'f'.repeat(32) },
    'has too many results': ({ json }) => json.results.push({}),
    'has an empty result': ({ json }) => { json.results[0] = null },
    'has its results in another order': ({ json }) => json.results.reverse(),
  }
  const isUnavailable = ({ json }) => json.results.fill(problem(503, 'unavailable'))

  for (const [name, fault] of Object.entries(faults)) {
    it(`goes on alone for five seconds if a batch ${name}`, async t => {
      const warn = t.mock.fn()
      const { advance, proxy, reserveAll } = await setUp(t, { log: { warn } })
      proxy.onBatch = (response, res) => fault(response, res, advance)
      const keys = newKeys(2)
      const granted = await reserveAll(keys)
      assert.deepEqual(granted.map(({ key, repeated }) => [key, repeated]), keys.map(key => [key, true]))
      assert.match(warn.mock.calls[0].arguments[0], /a batch failed/)
      proxy.onBatch = () => {}
      for (const [ms, count] of [[4999, 1], [1, 2]]) {
        advance(ms)
        await reserveAll(newKeys(2))
        assert.equal(proxy.batches.length, count)
      }
    })
  }

  for (const [name, fault] of Object.entries({ ...faults, 'has no majority': isUnavailable })) {
    it(`cancels the reserves that fail after their batch ${name}`, async t => {
      const { advance, client, proxy, together } = await setUp(t)
      proxy.onBatch = (response, res) => fault(response, res, advance)
      proxy.onSingle = (response, { op }) => op === 'reserve' && Object.assign(response, { status: 429, json: problem(429, 'rate_limited') })
      const keys = newKeys(2)
      assert.deepEqual(await together(() => keys.map(key => codeOf(client.reserve(key)))), ['rate_limited', 'rate_limited'])
      await client.close()
      const observer = new Client({ nodes: node.url })
      for (const key of keys) assert.equal(await readState(observer, key), 'key_not_found')
    })
  }

  it('reads a response that has arrived while the event loop was blocked', async t => {
    const { advance, proxy, reserveAll } = await setUp(t)
    proxy.onBatch = () => realTimer(0) // The event loop runs timers before it reads.
    proxy.afterBatch = () => advance(600)
    await reserveAll(newKeys(2))
    assert.deepEqual(proxy.singles, [])
  })

  it('waits only briefly for a batch that is stuck', async t => {
    const { advance, proxy, reserveAll } = await setUp(t)
    const [arrived, proceed] = [deferred(), deferred()]
    proxy.onBatch = () => {
      arrived.resolve()
      return proxy.batches.length === 1 && proceed
    }
    const stuck = reserveAll(newKeys(2))
    await arrived
    const next = reserveAll(newKeys(2))
    advance(5)
    await next
    proceed.resolve()
    await stuck
  })

  it('does not send calls whose time has passed while they gathered', async t => {
    const { advance, client, proxy } = await setUp(t)
    const calls = newKeys(3).map(key => codeOf(client.reserve(key)))
    advance(30_000)
    assert.deepEqual(await Promise.all(calls), Array(3).fill('unavailable'))
    assert.deepEqual(proxy.batches, [])
    await client.close()
  })

  it('keeps the context of each caller, and sends a batch in none of them', async t => {
    const { client, together } = await setUp(t)
    const context = new AsyncLocalStorage()
    const seen = []
    const { request } = http
    t.mock.method(http, 'request', (options, ...rest) => {
      if (options.path === '/v1/batch') seen.push(context.getStore())
      return request(options, ...rest)
    })
    const keys = newKeys(3)
    const results = await together(() => keys.map(key => context.run(key, () => client.once(key, () => context.getStore()))))
    assert.deepEqual([results, [...new Set(seen)]], [keys, [undefined]])
  })

  it('looks for the leader if a follower answers a batch', async t => {
    const { other, proxy, reserveAll } = await setUp(t)
    proxy.onBatch = ({ headers }) => { headers['Onced-Role'] = 'follower' }
    proxy.onSingle = ({ headers }) => { delete headers['Onced-Role'] }
    while (other.batches.length === 0 && proxy.batches.length < 500) await reserveAll(newKeys(2))
    assert.equal(other.batches.length, 1)
  })

  it('stores the responses that are gathering when the process exits', async () => {
    const keys = newKeys(4)
    const script = `
      const client = new (require(${JSON.stringify(require.resolve('../onced.cjs'))}).Client)({ nodes: '${node.url}' })
      const running = []
      for (const key of ${JSON.stringify(keys)}) client.once(key, () => new Promise(resolve => {
        if (running.push(resolve) < 4) return
        setImmediate(() => process.exit())
        for (const end of running) end('done')
      }))`
    await once(spawn(process.execPath, ['-e', script], { stdio: 'inherit' }), 'close')
    const client = new Client({ nodes: node.url })
    for (const key of keys) assert.equal(await finalState(client, key), 'completed')
  })
})
