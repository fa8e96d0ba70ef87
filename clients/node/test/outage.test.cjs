// Tests new keys that are turned away, with proxies in front of one node.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { text } = require('node:stream/consumers')
const { after, before, describe, it } = require('node:test')
const { Client, errorResponse } = require('../onced.cjs')
const { listen, send, startNode } = require('./helper.cjs')

describe('a key that is turned away', { timeout: 60_000 }, () => {
  let node
  before(async () => { node = await startNode() })
  after(() => node.stop())

  /** The first address refuses the key as often as state.refusals says. Each one can be silent. */
  async function setUp(t, count, refused, refusals) {
    const key = randomUUID()
    const state = { refusals, silent: [], held: [], tries: [], warnings: [] }
    const proxies = await Promise.all(Array.from({ length: count }, (_, index) => listen(async (req, res) => {
      const body = await text(req)
      const isTry = req.url.includes(`${key}/reserve`)
      if (isTry) state.tries.push(index)
      if (state.silent.includes(index)) return state.held.push(res)
      if (index === 0 && isTry && state.refusals-- > 0) return res.writeHead(503).end(JSON.stringify({ code: 'unavailable', refused }))
      const answer = await send(node.url, { method: req.method, path: req.url, headers: Object.entries(req.headers), body })
      res.writeHead(answer.status, Object.fromEntries(answer.headers)).end(answer.body)
    }, t)))
    const client = new Client({ nodes: proxies.map(({ url }) => url), log: { warn: line => state.warnings.push(line) } })
    t.after(() => client.close())
    await client.once(randomUUID(), () => 1)
    return { client, key, state }
  }

  it('is not sent to silent nodes until they are back', async t => {
    const { client, key, state } = await setUp(t, 3, 'no_leader', Infinity)
    state.silent = [1, 2]
    for (let i = 0; i < 3; i++) await assert.rejects(client.reserve(key, { wait: '30s' }), { code: 'unavailable', uncertain: false })
    assert.deepEqual([state.tries, state.warnings], [[0, 0, 0], []])
    state.silent = []
    let granted
    while (!granted && !t.signal.aborted) granted = await client.reserve(key).catch(() => {})
  })

  it('does not follow other waiting calls to a silent node', async t => {
    const { client, state } = await setUp(t, 2, '', 0)
    state.silent = [0]
    const calls = []
    await new Promise(resolve => {
      const arrivals = setInterval(() => calls.push(client.reserve(randomUUID(), { wait: '60s' }).then(() => {
        clearInterval(arrivals)
        resolve()
      })), 200).unref()
    })
    for (const res of state.held) res.destroy()
    await Promise.all(calls)
  })

  it('reaches the third node after two silent ones', async t => {
    const { client, key, state } = await setUp(t, 3, '', 0)
    state.silent = [0, 1]
    await client.reserve(key)
    assert.deepEqual(state.tries, [0, 1, 2])
  })

  it('is replayed without a read, which would need a majority', async t => {
    const { client, key } = await setUp(t, 1, '', 0)
    client.get = () => assert.fail('the record was read')
    const run = (item, result) => client.once(key, () => result, { request: { items: new Set([item]) } })
    assert.deepEqual([await run('a', 1), await run('a', 2)], [1, 1])
    await assert.rejects(run('b', 3), { code: 'idempotency_conflict' })
  })

  it('gets eight tries at a load balancer', async t => {
    const { client, key } = await setUp(t, 1, 'no_leader', 8 + 7)
    await assert.rejects(client.reserve(key), { code: 'unavailable' })
    await client.reserve(key)
  })

  it('shares a line of the log with others', async t => {
    const { client, key } = await setUp(t, 1, 'disk', 1)
    const error = await client.reserve(key).catch(error => error)
    const log = t.mock.method(console, 'error', () => {})
    t.mock.method(performance, 'now', () => 1)
    for (let i = 0; i < 3; i++) assert.equal(errorResponse(error).headers.get('retry-after'), '1')
    assert.equal(log.mock.callCount(), 1)
  })

  const kinds = {
    once: (client, fn) => key => client.once(key, fn),
    named(client, fn) {
      const call = client.operation(`n${randomUUID()}`, fn, { timeout: '30s', resumes: false })
      return key => call(key, null, { account: 'a' })
    },
  }
  for (const outer of Object.keys(kinds)) {
    for (const inner of Object.keys(kinds)) {
      it(`is sent again only in a nested call: ${inner} in ${outer}`, async t => {
        const { client, key } = await setUp(t, 1, 'overload', 2)
        const call = kinds[inner](client, () => 7)
        await assert.rejects(call(key), { code: 'unavailable' })
        assert.equal(await kinds[outer](client, () => call(key))(randomUUID()), 7)
      })
    }
  }
})
