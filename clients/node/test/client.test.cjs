// Tests Client with a node of onced.
'use strict'

const assert = require('node:assert/strict')
const { after, before, test } = require('node:test')
const { Client, NotExecuted, onced } = require('../src/index.cjs')
const { startNode } = require('./helper.cjs')

const timeout = 30_000
let node, client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url, log: { warn() {}, error() {} } })
})
after(() => node.stop())

test('reserve, renew, complete, release, and get', { timeout }, async () => {
  const options = { account: 'acme', scope: 'a/b' }
  const request = { ...options, fingerprint: 'f' }
  const reservation = await client.reserve('a/b ?', { ...request, lease: '5s', onLapse: 'retry', wait: '1s' })
  assert.deepEqual([reservation.outcome, reservation.attempt, reservation.lease], ['reserved', 1, '5s'])
  const running = { code: 'request_in_progress', status: 409, retry: 'same_key' }
  await assert.rejects(client.reserve('a/b ?', request), running)
  await client.renew('a/b ?', reservation.token, options)
  const response = { status: 201, headers: { Location: '/1', Link: ['<a>', '<b>'] }, body: Buffer.from([0xff]) }
  await client.complete('a/b ?', reservation.token, response, options)
  const replay = await client.reserve('a/b ?', request)
  const headers = [['Location', '/1'], ['Link', '<a>'], ['Link', '<b>']]
  assert.deepEqual(replay.response, { status: 201, headers, body_base64: '/w==' })
  assert.equal((await client.get('a/b ?', options)).state, 'completed')
  await assert.rejects(client.get('a/b ?'), { code: 'key_not_found' })

  for (const key of ['.', '..']) {
    const { token } = await client.reserve(key)
    await client.release(key, token)
    await assert.rejects(client.get(key), { code: 'key_not_found' })
  }
  const { token } = await client.reserve('u')
  await client.complete('u', token, { outcome: 'unknown', reason: 'why' })
  assert.equal((await client.get('u')).unknown_reason, 'why')
})

test('once runs a function once', { timeout }, async () => {
  let runs = 0
  const pay = amount => client.once('invoice-1', async ({ token, attempt }) => {
    assert.ok(token > 0 && attempt === 1)
    return { paid: amount, runs: ++runs }
  }, { request: { amount } })
  assert.deepEqual(await pay(10), { paid: 10, runs: 1 })
  assert.deepEqual(await pay(10), { paid: 10, runs: 1 })
  await assert.rejects(pay(20), { code: 'idempotency_conflict' })
  for (let i = 0; i < 2; i++) assert.equal(await client.once('nothing', () => {}), undefined)
})

test('once: the outcome of a failure is unknown, unless nothing happened', { timeout }, async () => {
  const fail = error => client.once('fails', () => { throw error })
  await assert.rejects(fail(new NotExecuted('no card')), { name: 'NotExecuted', message: 'no card' })
  await assert.rejects(fail(new Error('timeout')), { message: 'timeout' })
  await assert.rejects(fail(new Error('timeout')), { name: 'OncedError', code: 'outcome_unknown' })
  assert.equal((await client.get('fails')).unknown_reason, 'Error: timeout')
})

test('once: the function learns that it has lost its reservation', { timeout }, async () => {
  await client.once('lost', async ({ token, signal }) => {
    await client.release('lost', token) // like an operator
    const { token: other } = await client.reserve('lost', { fingerprint: 'other' })
    if (!signal.aborted) await new Promise(resolve => { signal.onabort = resolve })
    await client.release('lost', other)
  }, { lease: '2s' })
  assert.equal((await client.get('lost')).state, 'completed') // Its result is stored nevertheless.
})

test('durations have the spellings of the settings', { timeout }, async () => {
  const hour = 3600_000
  for (const [retention, want] of [
    ['30d', 720 * hour], ['24 h', 24 * hour], [' 2 Weeks ', 336 * hour], ['1d 12h', 36 * hour], ['1h30m', 1.5 * hour], ['.5days', 12 * hour],
  ]) {
    await client.once(`duration:${want}`, () => 1, { retention })
    const record = await client.get(`duration:${want}`)
    assert.equal(Date.parse(record.expires_at) - Date.parse(record.completed_at), want, retention)
  }
  for (const retention of ['30', '1M', '1y', '1,5h', '1h30', 'h', '', '-1h', '1h!', '1constructor']) {
    assert.throws(() => onced({ account: 'shared', retention }), /expected a duration/, retention)
  }
})

test('wrong options are errors that say what is expected', async () => {
  for (const [options, message] of [
    [{ leese: '1s' }, /no option leese; expected .*lease/],
    [{ lease: '1 month' }, /lease is "1 month"; expected a duration such as "30s", from 0.1 to 86400 seconds/],
    [{ lease: '25h' }, /lease is "25h"/],
    [{ wait: NaN }, /wait is null/],
    [{ onLapse: 'rerun' }, /onLapse.*"rerun"/],
    [{ account: 'acme' }, /account.*"acme"/],
    [{ maxResponse: '1MiB' }, /maxResponse.*"1MiB"/],
    [{ nodes: 'localhost:8480' }, /"localhost:8480" is not a node; expected http\(s\):\/\/HOST:PORT/],
    [{ nodes: ['http://a:1', ''] }, /"" is not a node/],
  ]) assert.throws(() => onced({ account: 'shared', ...options }), message)
  assert.deepEqual(new Client({ nodes: ' http://a:1/, https://[::1]' }).nodes, [
    { protocol: 'http:', host: 'a', port: '1' }, { protocol: 'https:', host: '::1', port: 443 },
  ])
  await assert.rejects(client.get('é'), { code: 'idempotency_key_invalid' })
})

test('the log says at once that no node is running', { timeout }, async () => {
  const warned = new Promise(resolve => {
    const idle = new Client({ nodes: 'http://127.0.0.1:1', log: { warn: resolve, error() {} }, timeout: '1s' })
    idle.get('k').catch(() => resolve('the call failed without a warning'))
  })
  assert.match(await warned, /127\.0\.0\.1:1: .*ECONNREFUSED.* Start it with "onced serve"/)
})

test('a call does not wait for a timer', { timeout }, async t => {
  const timers = t.mock.method(globalThis, 'setTimeout')
  await assert.rejects(client.get('no-timer'), { code: 'key_not_found' })
  assert.deepEqual(timers.mock.calls.map(call => call.arguments[1]).filter(delay => delay <= 0), [])
})
