// Tests a standard Response that is a failure, or has cookies, as the result of once, of a step, and of a named operation.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { after, before, test } = require('node:test')
const { deflateRawSync } = require('node:zlib')
const { Client, NotExecuted, errorResponse, onced } = require('../onced.cjs')
const { charge, listen, readState, send, startNode } = require('./helper.cjs')

const log = { warn() {}, error() {} }
let node, client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url, log })
})
after(() => client.close().then(node.stop))

const timeout = '30s'
const respond = (status, report) => new Response('body', { status, headers: report ? { 'Onced-Outcome': report } : {} })

/** Returns the state of a new key whose function returns the result of create. */
async function stateAfter(create, status) {
  const key = randomUUID()
  assert.equal((await client.once(key, create)).status, status)
  return readState(client, key)
}

test("only the function's own Onced-Outcome releases the key, and no failure is stored", async () => {
  for (const [status, report, state] of [
    [503, 'not-executed', 'key_not_found'], [400, 'not-executed', 'key_not_found'], [200, 'unknown', 'unknown'],
    [500, 'executed', 'completed'], ...[401, 408, 429, 500, 503].map(status => [status, undefined, 'unknown']),
    ...[201, 307, 402, 409].map(status => [status, undefined, 'completed']),
  ]) assert.equal(await stateAfter(() => respond(status, report), status), state, `${status} ${report}`)
  assert.equal(await stateAfter(() => Response.error(), 0), 'unknown')
  assert.equal(await (await client.once('again', () => respond(503, 'not-executed'))).text(), 'body')
  assert.equal(await client.once('again', () => 'ran'), 'ran')
})

test('a Response of another service does not release the key', async t => {
  const { url } = await listen((req, res) => {
    const [, status, report] = req.url.split('/')
    res.writeHead(Number(status), report ? { 'Onced-Outcome': report } : {}).end()
  }, t)
  for (const [path, state] of [['503/not-executed', 'unknown'], ['409/not-executed', 'unknown'], ['409', 'unknown'], ['402', 'completed']]) {
    assert.equal(await stateAfter(() => fetch(`${url}/${path}`), parseInt(path)), state, path)
  }
})

test('a Response of a nested call does not release the outer key', async t => {
  const inner = status => client.once(randomUUID(), () => respond(status, 'not-executed'))
  const paid = () => client.once(randomUUID(), assert.fail, { timeout, pays: { order: 'paid', lookup: () => 'paid' } })
  assert.equal(await stateAfter(() => inner(503), 503), 'unknown')
  assert.equal(await stateAfter(() => inner(400).then(one => new Response(one.body, one)), 400), 'unknown')
  assert.equal(await stateAfter(() => paid().catch(errorResponse), 409), 'unknown')

  const protect = onced({ account: 'shared', client })
  const { url } = await listen((req, res) => protect(req, res, async () => {
    const { status, headers } = await inner(429)
    res.writeHead(status, Object.fromEntries(headers)).end()
  }), t)
  await send(url, charge('handler'))
  assert.equal(await readState(client, 'handler'), 'unknown')
})

test('a Response with Onced-Outcome: declined lets another key pay', async () => {
  const options = { timeout, pays: { order: 'declined', lookup: () => 'unpaid' } }
  await client.once(randomUUID(), () => respond(402, 'declined'), options)
  assert.equal(await client.once(randomUUID(), () => 'paid', options), 'paid')
})

test('a step that returns a failure has failed', async () => {
  const run = (key, fn) => client.once(key, ({ step }) => step('charge', fn), { steps: true })
  await assert.rejects(run('released', () => respond(503, 'not-executed')), NotExecuted)
  assert.equal(await run('released', () => 'ran'), 'ran')
  await assert.rejects(run('held', () => respond(503)), /status 503/)
  await assert.rejects(run('held', assert.fail), { code: 'outcome_unknown' })
})

test('a named operation that returns a failure continues, and repeats no step', async t => {
  const [responses, ann] = [[], { account: 'ann' }]
  let charges = 0
  const checkout = client.operation('checkout', async ({ step }) => {
    if (responses.length === 3) return responses.pop()
    await step('charge', () => ++charges)
    return responses.pop()
  }, { timeout, resumes: false })
  t.after(() => checkout.close())
  responses.push(respond(201), respond(503, 'not-executed'), respond(503))
  assert.equal((await checkout('k', {}, ann)).status, 503)
  await assert.rejects(checkout('k', {}, ann), { code: 'operation_pending' })
  assert.deepEqual([(await checkout('k', {}, ann)).status, charges], [201, 1])
})

test('only the first call gets Set-Cookie, and it is not stored', async () => {
  const login = (...cookies) => new Response('', { headers: cookies.map(cookie => ['Set-Cookie', cookie]) })
  const cookiesOf = result => [result].flat().map(({ headers }) => headers.get('set-cookie'))
  assert.deepEqual(cookiesOf(await client.once('one', () => login('a=secret', 'b=2'))), ['a=secret, b=2'])
  assert.deepEqual(cookiesOf(await client.once('one', assert.fail)), [null])
  assert.deepEqual(cookiesOf(await client.once('list', () => [login('a=1'), login(), login('c=3')])), ['a=1', null, 'c=3'])
  assert.deepEqual(cookiesOf(await client.once('list', assert.fail)), [null, null, null])
  assert.doesNotMatch(JSON.stringify(await client.get('one')), /secret/)
})

test('a replay omits the cookies that an earlier release has stored', async () => {
  await client.once('model', () => 1)
  const { token } = await client.reserve('old', { fingerprint: (await client.get('model')).fingerprint })
  await client.complete('old', token, {
    status: 200,
    headers: { 'onced-types': 'js1:' + deflateRawSync('[[0,"Response",[]]]').toString('base64') },
    body: JSON.stringify({ status: 201, headers: [['set-cookie', 'a=1'], ['x-charge', '7']], body_base64: '' }),
  })
  assert.deepEqual([...(await client.once('old', assert.fail)).headers], [['x-charge', '7']])
})
