// Tests the results and the requests of Client.once.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { after, before, test } = require('node:test')
const { Client } = require('../src/index.cjs')
const { startNode } = require('./helper.cjs')

const timeout = 30_000
let node, cluster
before(async () => {
  node = await startNode()
  cluster = new Client({ nodes: node.url })
})
after(() => node.stop())

const mustNotRun = () => assert.fail('the function runs again')

/** Returns the first result, the replay, and the stored response. */
async function runTwice(value) {
  const key = randomUUID()
  return [await cluster.once(key, () => value), await cluster.once(key, mustNotRun), (await cluster.get(key)).response]
}

/** Reserves a key for a request as the first release did: with the same fingerprint, but without a tag. */
async function reserveWithoutTag(key, request) {
  const other = randomUUID()
  await cluster.once(other, () => {}, { request })
  return (await cluster.reserve(key, { fingerprint: (await cluster.get(other)).fingerprint })).token
}

test('common types survive the replay, and the body is plain JSON', { timeout }, async () => {
  const date = new Date('2026-01-02T12:00:00Z')
  const cases = [
    [date, '"2026-01-02T12:00:00.000Z"'],
    [2n ** 70n, '"1180591620717411303424"'],
    [Buffer.from([1, 255]), '{"type":"Buffer","data":[1,255]}'],
    [new Uint8Array([1, 2]), '[1,2]'],
    [new Map([[1n, new Set([date, 'a'])], ['b', undefined]]), '[["1",["2026-01-02T12:00:00.000Z","a"]],["b",null]]'],
    [[undefined, NaN, Infinity, -Infinity, -0, 0, null], '[null,null,null,null,0,0,null]'],
    [{ gone: undefined, 2: 1n, 1: 'one', inner: { gone: undefined, at: [1, 2n] } }, '{"1":"one","2":"1","inner":{"at":[1,"2"]}}'],
    [Object.assign(JSON.parse('{"__proto__":{"a":1}}'), { b: 1n }), '{"__proto__":{"a":1},"b":"1"}'],
    [{ type: 'Buffer', data: [1], at: date.toJSON(), n: 1n }, '{"type":"Buffer","data":[1],"at":"2026-01-02T12:00:00.000Z","n":"1"}'],
  ]
  for (const [value, body] of cases) {
    const [first, replay, response] = await runTwice(value)
    assert.deepEqual([first, replay, response.body], [value, value, body])
  }
  const [, invalid] = await runTwice(new Date(NaN))
  assert.ok(invalid instanceof Date && Number.isNaN(invalid.getTime()))
})

test('other objects become JSON, in the first result too', { timeout }, async () => {
  class Money {
    toJSON = () => ({ cents: 5n })
  }
  const [first, replay] = await runTwice({ method() {}, list: [() => {}, 1n], price: new Money(), url: new URL('http://a/') })
  const want = { list: [null, 1n], price: { cents: 5n }, url: 'http://a/' }
  assert.deepEqual([first, replay], [want, want])
})

test('the types of a large result fit in the header', { timeout }, async () => {
  const rows = Array.from({ length: 10_000 }, (_, i) => ({ id: BigInt(i), at: new Date(i), note: undefined }))
  assert.deepEqual((await runTwice(rows))[1], rows)
})

test('a result that cannot be encoded completes the operation', { timeout }, async () => {
  const cycle = {}
  cycle.self = cycle
  const map = new Map()
  map.set('self', map)
  for (const value of [cycle, map, { toJSON: () => assert.fail('cannot be encoded') }]) {
    const key = randomUUID()
    assert.equal(await cluster.once(key, () => value), value)
    assert.equal((await cluster.get(key)).state, 'completed')
    await assert.rejects(cluster.once(key, mustNotRun), { code: 'response_not_kept', message: /could not be encoded/ })
  }
})

test('records without types, or with those of another language, are plain JSON', { timeout }, async () => {
  const value = { at: '2026-01-02T12:00:00.000Z', bytes: { type: 'Buffer', data: [1] } }
  for (const headers of [{}, { 'Onced-Types': '{"/at":"datetime"}' }]) {
    const key = randomUUID()
    await cluster.complete(key, await reserveWithoutTag(key), { status: 200, headers, body: JSON.stringify(value) })
    assert.deepEqual(await cluster.once(key, mustNotRun), value)
  }
})

test('requests that JSON would make equal are different', { timeout }, async () => {
  const groups = [
    [new Map([['a', 1]]), new Map([['a', 2]]), new Set(['a']), new Set([1n]), {}], [1n, 2n, '1', 1], [NaN, Infinity, null],
  ]
  for (const values of groups) {
    for (const first of values) {
      const key = randomUUID()
      await cluster.once(key, () => 'first', { request: { value: first } })
      for (const value of values) {
        const result = await cluster.once(key, mustNotRun, { request: { value } }).catch(error => error.code)
        assert.equal(result, Object.is(value, first) ? 'first' : 'idempotency_conflict')
      }
    }
  }
  await cluster.once('order', () => 'first', { request: new Set([1, 2]) })
  assert.equal(await cluster.once('order', mustNotRun, { request: new Set([2, 1]) }), 'first')

  await cluster.complete('old-map', await reserveWithoutTag('old-map', { items: {} }), { status: 200, body: '"old"' })
  assert.equal(await cluster.once('old-map', mustNotRun, { request: { items: new Map([['a', 1]]) } }), 'old')
})

test('the recipe for queues replays a redelivered message, also from a record of the whole message', { timeout }, async () => {
  let charges = 0
  const charge = () => ({ charge: `ch_${++charges}` })

  async function handle(message) {
    try {
      return await cluster.once(message.id, () => charge(message), { request: message.body, retention: '360h' })
    } catch (error) {
      if (error.code !== 'idempotency_conflict') throw error
      // An earlier release stored this record, with the whole message as the request, if its owner has no "~".
      const { owner, response } = await cluster.get(message.id)
      if (owner.includes('~') || !response || response.body_omitted) throw error
      return response.body ? JSON.parse(response.body) : undefined
    }
  }

  const delivery = (id, amount = 1299) => ({ id, receipt: randomUUID(), body: { amount } })
  for (let i = 0; i < 2; i++) assert.deepEqual(await handle(delivery('new')), { charge: 'ch_1' })
  await assert.rejects(handle(delivery('new', 1)), { code: 'idempotency_conflict' })

  const token = await reserveWithoutTag('old', delivery('old'))
  await assert.rejects(handle(delivery('old')), { code: 'idempotency_conflict' }) // The queue delivers it again.
  await cluster.complete('old', token, { status: 200, body: '{"charge":"ch_old"}' })
  assert.deepEqual(await handle(delivery('old')), { charge: 'ch_old' })
  assert.equal(charges, 1)
})

test('mistakes that would report work that has not run are refused', { timeout }, async () => {
  for (const key of [undefined, null, {}, Promise.resolve('k')]) {
    await assert.rejects(cluster.once(key, mustNotRun), { code: 'idempotency_key_invalid' })
  }
  assert.equal(await cluster.once(7, () => 'a number is a key'), 'a number is a key')

  for (const fn of [Promise.resolve(), function* () {}, async function* () {}]) {
    await assert.rejects(cluster.once('not-a-function', fn), TypeError)
  }
  await assert.rejects(cluster.get('not-a-function'), { code: 'key_not_found' })

  await assert.rejects(cluster.once('not-called', () => mustNotRun), TypeError)
  await assert.rejects(cluster.once('not-called', mustNotRun), { code: 'outcome_unknown' })
})

test('a function in place of the options is refused', () => {
  assert.throws(() => require('../src/index.cjs').onced(req => req.user.id), /the options are a function/)
})
