import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { once } from 'node:events'
import { afterEach, beforeEach, describe, test } from 'node:test'
import { advise, finishOperation, operationKey } from '../fetch-once.mjs'

const vectors = JSON.parse(readFileSync(new URL('../../vectors/advice.json', import.meta.url)))
const source = readFileSync(new URL('../fetch-once.mjs', import.meta.url), 'utf8')
const load = (text) => import('data:text/javascript,' + encodeURIComponent(text))

function check(advise, c) {
  const got = advise(c.status, new Headers(c.headers), c.body)
  assert.deepEqual([got.advice, got.repeat, got.retryAfter], [c.advice, c.repeat ?? false, c.retry_after])
}

describe('advice.json', () => {
  const cases = vectors.cases.filter((c) => !c.error) // A lost connection is tested below.
  for (const c of cases) test(c.name, () => check(advise, c))

  for (const [rule, text, broken] of [
    ['a success is not a problem', 'status >= 400 ?', 'true ?'],
    ['a replay is final', "replayed === 'true' ||", ''],
    ['an error of the service is not final', '&& status < 500', ''],
    ['a route may not be protected', 'repeat = status >= 500 || status === 429', 'repeat = true'],
    ['the contract stripe has another marker', "?? headers.get('Idempotent-Replayed')", ''],
    ['the contract stripe has other errors', '[body, body?.error]', '[body]'],
  ]) {
    test(`a case fails without the rule: ${rule}`, async () => {
      assert.ok(source.includes(text))
      const changed = await load(source.replace(text, broken))
      assert.throws(() => cases.forEach((c) => check(changed.advise, c)), assert.AssertionError)
    })
  }
})

// fetchOnce is tested in a copy of the module with its own clock. Pauses end at once, but the clock advances. The timer of
// an attempt only fires if a test calls it.
const clock = {
  pauses: [],
  attempts: [],
  pause: undefined,
  setTimeout(f, ms) {
    if (ms === 40_000) return void clock.attempts.push(f)
    clock.pauses.push(ms)
    return clock.pause(f)
  },
  Date: { now: () => clock.waited() },
  waited: () => clock.pauses.reduce((sum, ms) => sum + ms, 0),
}
globalThis.testClock = clock
const { fetchOnce } = await load(`const { setTimeout, Date } = testClock; ${source}`)

describe('fetchOnce', () => {
  let server, requests, replies, url

  beforeEach(async () => {
    clock.pauses = []
    clock.attempts = []
    clock.pause = (f) => setTimeout(f, 0)
    requests = []
    replies = []
    server = createServer(async (req, res) => {
      const chunks = []
      for await (const chunk of req) chunks.push(chunk)
      requests.push({ method: req.method, headers: req.headers, body: Buffer.concat(chunks).toString() })
      const reply = replies.length > 1 ? replies.shift() : replies[0]
      reply(res)
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    url = `http://127.0.0.1:${server.address().port}/charge`
  })

  afterEach(async () => {
    server.closeAllConnections()
    server.close()
    await once(server, 'close')
  })

  const respond = (status, body, headers = { 'Idempotency-Replayed': 'false' }) => (res) => res.writeHead(status, headers).end(body)
  const problem = (status, fields) => respond(status, JSON.stringify(fields), { 'Content-Type': 'application/problem+json' })
  const drop = (res) => res.destroy()
  const truncate = (res) => {
    res.writeHead(201, { 'Idempotency-Replayed': 'false', 'Content-Length': 100 })
    res.write('{"id":', () => res.destroy())
  }
  const post = (options) => fetchOnce(url, { method: 'POST', key: 'order-42', body: '{"amount":1299}', ...options })

  test('repeats the same request until the result is known', async () => {
    replies = [drop, truncate, respond(502, 'bad gateway', {}), problem(409, { retry: 'same_key', retry_after: 7 }), respond(201, 'x'.repeat(1 << 20))]
    const response = await post({ headers: { 'Content-Type': 'application/json' } })
    assert.equal(response.status, 201)
    assert.equal((await response.text()).length, 1 << 20)
    assert.equal(requests.length, 5)
    for (const r of requests) {
      assert.deepEqual([r.method, r.headers['idempotency-key'], r.headers['content-type'], r.body], ['POST', 'order-42', 'application/json', '{"amount":1299}'])
    }
    assert.equal(clock.pauses.length, 4)
    assert.ok(clock.pauses.slice(0, 3).every((ms) => ms >= 500))
    assert.equal(clock.pauses[3], 7000)
  })

  test('sends forms and streams again', async () => {
    const form = new FormData()
    form.set('amount', '1299')
    for (const body of [form, new Blob(['1299']).stream()]) {
      requests = []
      replies = [drop, respond(201, '')]
      await post({ body })
      assert.match(requests[0].body, /1299/)
      assert.equal(requests[1].body, requests[0].body)
      assert.equal(requests[1].headers['content-type'], requests[0].headers['content-type'])
    }
  })

  test('sends a request without a body', async () => {
    replies = [drop, respond(204)]
    assert.equal((await post({ body: undefined })).status, 204)
  })

  test('returns a rejection by the service', async () => {
    replies = [respond(402, 'declined')]
    assert.equal(await (await post()).text(), 'declined')
  })

  test('does not repeat a request against the advice', async () => {
    for (const retry of ['stop', 'fix']) {
      requests = []
      replies = [problem(409, { code: 'some_code', detail: 'why', retry })]
      await assert.rejects(post(), { name: 'OnceError', message: 'why', code: 'some_code', retry })
      assert.equal(requests.length, 1)
    }
  })

  test('does not repeat a request if the route may not be protected', async () => {
    replies = [respond(201, '{}', {})]
    await assert.rejects(post(), (error) => error.retry === 'same_key' && error.response.status === 201 && /protects the route/.test(error.cause.message))
    assert.equal(requests.length, 1)
  })

  test('gives up after a while', async () => {
    replies = [drop]
    await assert.rejects(post(), (error) => error.retry === 'same_key' && error.cause instanceof Error)
    assert.ok(clock.waited() > 120_000 && clock.waited() <= 140_000, `waited ${clock.waited()} ms`)
  })

  test('repeats a request that gets no response in time', async () => {
    replies = [() => clock.attempts[0](), respond(201, '')]
    assert.equal((await post()).status, 201)
    assert.equal(requests.length, 2)
  })

  test('ends if the caller aborts it', async () => {
    const reason = new Error('the user left')
    const duringRequest = new AbortController()
    replies = [() => duringRequest.abort(reason)]
    await assert.rejects(post({ signal: duringRequest.signal }), reason)
    assert.equal(clock.pauses.length, 0)

    const duringPause = new AbortController()
    replies = [drop]
    clock.pause = () => queueMicrotask(() => duringPause.abort(reason))
    await assert.rejects(post({ signal: duringPause.signal }), reason)
    await assert.rejects(post({ signal: duringPause.signal }), reason) // aborted before the call
    assert.equal(requests.length, 2)
  })

  test('rejects invalid arguments before it sends anything', async () => {
    replies = [drop]
    await assert.rejects(post({ key: undefined }), /requires a key/)
    await assert.rejects(post({ key: 'ключ' }), TypeError)
    await assert.rejects(fetchOnce(url, { key: 'k' }), /does not support GET/)
    await assert.rejects(fetchOnce('http://', { method: 'POST', key: 'k' }), TypeError)
    assert.equal(requests.length, 0)
  })
})

describe('operationKey', () => {
  const items = new Map()
  const localStorage = {
    getItem: (name) => items.get(name) ?? null,
    setItem: (name, value) => items.set(name, value),
    removeItem: (name) => items.delete(name),
  }
  const otherTab = () => import(`../fetch-once.mjs?${Math.random()}`)

  function browser(storage) {
    globalThis.document = {}
    Object.defineProperty(globalThis, 'localStorage', { configurable: true, get: storage })
  }

  afterEach(() => {
    items.clear()
    delete globalThis.document
    delete globalThis.localStorage
  })

  test('is the same after a reload and in other tabs, until the operation is finished', async () => {
    browser(() => localStorage)
    const key = operationKey('checkout')
    assert.match(key, /^[0-9a-f]{32}$/)
    assert.notEqual(operationKey('refund'), key)
    const tab = await otherTab()
    assert.equal(tab.operationKey('checkout'), key)
    finishOperation('checkout', key)
    const next = operationKey('checkout')
    assert.notEqual(next, key)
    tab.finishOperation('checkout', key) // late
    assert.equal(operationKey('checkout'), next)
  })

  test('works without localStorage', () => {
    browser(() => {
      throw new Error('access denied')
    })
    const key = operationKey('checkout')
    assert.equal(operationKey('checkout'), key)
    finishOperation('checkout', key)
    assert.notEqual(operationKey('checkout'), key)
  })

  test('fails on a server, where all users would get the same key', () => {
    assert.throws(() => operationKey('checkout'), /requires a browser/)
  })
})
