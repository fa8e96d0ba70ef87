// Tests nodes that are frozen or down, with proxies in front of one node.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { text } = require('node:stream/consumers')
const { after, before, describe, it } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { Client } = require('../onced.cjs')
const { listen, send, startNode } = require('./helper.cjs')

// A call that stays with a frozen node takes a minute, which exceeds the time limit.
describe('nodes that are down', { timeout: 50_000, concurrency: true }, () => {
  let node
  before(async () => { node = await startNode() })
  after(() => node.stop())

  /**
   * state.fault returns what happens to a request: 'freeze', 'break', or nothing. state.tries has the reserves.
   * A request is delayed until the result of state.delay is resolved.
   */
  async function setUp(t, count, members = 1) {
    const state = { fault: () => {}, tries: [] }
    const proxies = await Promise.all(Array.from({ length: count }, (_, index) => listen(async (req, res) => {
      const body = await text(req)
      const isTry = req.url.endsWith('/reserve')
      if (isTry) state.tries.push({ index, waits: JSON.parse(body).wait !== '0ms' })
      await state.delay?.(isTry)
      const fault = state.fault(index, isTry)
      if (fault === 'break') res.destroy()
      if (fault) return
      const answer = await send(node.url, { method: req.method, path: req.url, headers: Object.entries(req.headers), body })
      if (state.fault(index, false)) return
      const headers = answer.headers.filter(([name]) => name.toLowerCase() !== 'onced-members')
      res.writeHead(answer.status, { ...Object.fromEntries(headers), 'onced-members': members }).end(answer.body)
    }, t)))
    const client = new Client({ nodes: proxies.map(({ url }) => url), log: { warn() {} } })
    await client.once(randomUUID(), () => 1)
    state.tries = []
    const close = () => {
      state.fault = () => {}
      return client.close()
    }
    return { client, state, close, key: randomUUID() }
  }

  it('cost a new key one try, whatever its wait', async t => {
    const { client, state, close, key } = await setUp(t, 2)
    state.fault = index => index === state.tries[0]?.index && 'freeze'
    const began = performance.now()
    await client.reserve(key, { wait: '60s' })
    assert.ok(performance.now() - began > 4900, 'the try has become shorter')
    await close()
  })

  for (const count of [1, 3]) {
    it(`keep a try that waits if no other node could take it: ${count}`, async t => {
      const { client, state, close, key } = await setUp(t, count)
      const thawed = sleep(7500)
      state.delay = () => thawed
      await client.reserve(key, { wait: '30s', lease: '9s' })
      assert.equal(state.tries.length, 1)
      await close()
    })
  }

  it('are found again if new connections are slow', async t => {
    const { client, state, close, key } = await setUp(t, 1)
    client.timeout = 3000
    state.fault = () => 'freeze'
    const reserve = () => sleep(100).then(() => client.reserve(randomUUID(), { wait: '1s' })).catch(error => error)
    while (!(await reserve()).refused) t.signal.throwIfAborted()
    state.fault = () => {}
    state.delay = isTry => isTry || sleep(1500)
    while (await reserve() instanceof Error) t.signal.throwIfAborted()
    assert.ok((await client.reserve(key)).token)
    await close()
  })

  it('are not those that respond to a call while a probe hangs', async t => {
    const { client, state, close, key } = await setUp(t, 1)
    await client.reserve(key)
    state.delay = isTry => isTry || new Promise(() => {})
    await assert.rejects(client.reserve(key, { wait: '1800ms' }), { code: 'request_in_progress' })
    await sleep(2500)
    client.timeout = 3000
    assert.ok((await client.reserve(randomUUID())).token)
    await close()
  })

  it('lose a duplicate that is already waiting', async t => {
    const { client, state, close, key } = await setUp(t, 2)
    const { token } = await client.reserve(key, { lease: '5m' })
    const duplicate = client.reserve(key, { wait: '60s' })
    await sleep(6500) // A node that responds to probes keeps it.
    assert.equal(state.tries.length, 2)
    state.fault = index => index === state.tries[1].index && 'freeze'
    const direct = new Client({ nodes: [node.url] })
    await direct.complete(key, token, { status: 201, headers: [], body: '' })
    assert.ok((await duplicate).replayed)
    await Promise.all([close(), direct.close()])
  })

  it('get no wait behind a load balancer until the key is busy', async t => {
    const { client, state, close, key } = await setUp(t, 1, 3)
    state.fault = (_, isTry) => isTry && state.tries.length === 1 && 'freeze'
    await client.reserve(key, { wait: '60s' })
    await assert.rejects(client.reserve(key, { wait: '2s' }), { code: 'request_in_progress' })
    assert.deepEqual(state.tries.map(({ waits }) => waits), [false, false, false, true])
    await close()
  })

  for (const fault of ['break', 'freeze']) {
    it(`refuse new keys at once after a whole wait: ${fault}`, async t => {
      const { client, state, close, key } = await setUp(t, 3)
      client.timeout = 2000
      state.fault = () => fault
      const [errors, began] = [[], performance.now()]
      while (!errors.at(-1)?.refused && !t.signal.aborted) {
        errors.push(await client.reserve(key, { wait: '1s' }).catch(error => error))
      }
      assert.ok(performance.now() - began > 8000, 'a restart would not be bridged')
      assert.match(errors.at(-1).message, /all nodes are down/)
      state.tries = []
      await assert.rejects(client.reserve(key, { wait: '1s' }), { code: 'unavailable' })
      assert.ok(state.tries.length <= (fault === 'break' ? 3 : 0))

      state.fault = () => {}
      client.timeout = 30_000
      await client.reserve(randomUUID(), { wait: '1s' })
      await close()
    })
  }

  it('are awaited during a short restart, also by a nested call in a long one', async t => {
    const { client, state, close, key } = await setUp(t, 3)
    const restart = ms => {
      state.fault = () => 'break'
      return sleep(ms).then(() => { state.fault = () => {} })
    }
    client.timeout = 1000
    const later = sleep(1500).then(() => client.reserve(randomUUID(), { wait: '30s' }))
    await Promise.all([restart(2500), client.reserve(key, { wait: '30s' }), later])

    client.timeout = 30_000
    await client.once(randomUUID(), async () => {
      client.timeout = 12_000
      state.fault = () => 'break'
      await assert.rejects(client.get(key))
      client.timeout = 1000
      const error = await client.reserve(randomUUID()).catch(error => error)
      state.fault = () => {}
      client.timeout = 30_000
      assert.match(error.message, /no node processed the call in time/)
    })
    await close()
  })
})
