// An error speaks only for its own operation.
'use strict'

const assert = require('node:assert/strict')
const { AsyncResource } = require('node:async_hooks')
const { randomUUID } = require('node:crypto')
const { test } = require('node:test')
const { MemoryClient, NotExecuted, errorResponse, onced } = require('../onced.cjs')
const { frameworks, newKoa } = require('./apps.cjs')
const { charge, deferred, listen, readState, send, withPackages } = require('./helper.cjs')

const log = { warn() {}, error() {} }
const newClient = () => new MemoryClient({ log })
const other = newClient()
const ann = { account: 'ann' }
const timeout = '30s'
const constant = new NotExecuted('closed')
const decline = () => { throw new NotExecuted('no connection') }
const named = other.operation('receipt', decline, { timeout })
const declined = options => other.once(randomUUID(), decline, options)
const paid = () => other.once(randomUUID(), assert.fail, { timeout, pays: { order: 'paid', lookup: () => 'paid' } })

const refusals = {
  'conflict': () => other.once('used', () => 1).then(() => other.once('used', () => 1, { request: 2 })),
  'no account': () => named('k', {}),
}
const innerCalls = {
  ...refusals,
  'once': () => declined(),
  'constant': () => other.once(randomUUID(), () => { throw constant }),
  'lost context': AsyncResource.bind(() => declined()),
  'constant, lost context': AsyncResource.bind(() => other.once(randomUUID(), () => { throw constant })),
  'steps': () => other.once(randomUUID(), ({ step }) => step('a', decline), { steps: true }),
  'pays': () => declined({ timeout, pays: { order: randomUUID(), lookup: () => 'unpaid' } }),
  'named': () => named(randomUUID(), {}, ann),
}

for (const [name, inner] of Object.entries(innerCalls)) {
  test(`an inner error does not repeat the work around it: ${name}`, async t => {
    const client = newClient()
    let charges = 0
    const work = () => {
      charges++
      return inner()
    }
    const inStep = ({ step }) => step('charge', work)
    const checkout = client.operation('checkout', inStep, { timeout })
    t.after(() => checkout.close())
    client.stageUnknown('lookup')
    for (let i = 0; i < 2; i++) {
      await assert.rejects(client.once('once', work), { code: 'outcome_unknown', retry: 'stop' })
      await assert.rejects(client.once('step', inStep, { steps: true }), { code: 'outcome_unknown', retry: 'stop' })
      await assert.rejects(client.once('between', inner, { steps: true }), { code: 'outcome_unknown', retry: 'same_key' })
      await assert.rejects(checkout('named', {}, ann), { code: 'operation_pending' })
      await assert.rejects(client.once('lookup', work, { lookup: inner, timeout }), { code: 'outcome_unknown' })
      await assert.rejects(client.once('order', work, { pays: { order: '7', lookup: inner }, timeout }))
      await client.resume()
    }
    assert.equal(charges, 3)
  })
}

test('a step speaks for its operation, but not for a step around it', async () => {
  await assert.rejects(other.once('own', ({ step }) => step('a', decline), { steps: true }), NotExecuted)
  const nested = ({ step }) => step('a', () => step('b', decline))
  await assert.rejects(other.once('nested', nested, { steps: true }), { code: 'outcome_unknown' })
})

test('a new NotExecuted releases both keys', async () => {
  const work = () => other.once('inner', decline).catch(cause => { throw new NotExecuted('nothing', { cause }) })
  await assert.rejects(other.once('outer', work), NotExecuted)
  for (const key of ['inner', 'outer']) assert.equal(await readState(other, key), 'key_not_found')
})

test('calls that overlap can share an error', async () => {
  const [started, proceed] = [deferred(), deferred()]
  const slow = other.once('slow', async () => {
    started.resolve()
    await proceed
    throw constant
  })
  await started
  const isLikeConstant = error => error instanceof NotExecuted && error.message === 'closed'
  await assert.rejects(innerCalls.constant(), isLikeConstant)
  proceed.resolve()
  await assert.rejects(slow, isLikeConstant)
  assert.equal(await readState(other, 'slow'), 'key_not_found')
})

async function checkUnknown(client, url, key) {
  const { status, body } = await send(url, charge(key))
  assert.deepEqual([status, await readState(client, key)], [504, 'unknown'])
  assert.equal(JSON.parse(body).retry, 'stop')
}

for (const { name, start } of frameworks) {
  test(`${name}: an error handler does not pass on an inner error`, withPackages, async t => {
    const client = newClient()
    let inner, setHeader
    const handler = (req, set) => {
      setHeader = set
      return inner()
    }
    const onError = error => {
      if (error instanceof NotExecuted) setHeader('Onced-Outcome', 'not-executed')
      return 400
    }
    const { url } = await start(t, { protect: onced({ account: 'shared', client, log }), handler, onError })
    for (inner of Object.values(innerCalls)) await checkUnknown(client, url, randomUUID())
  })
}

test('an error handler before the middleware does not release the key for an inner guard', withPackages, async t => {
  const client = newClient()
  const app = newKoa().use((ctx, next) => next().catch(error => { ctx.body = errorResponse(error) }))
  const { url } = await listen(app.use(onced({ account: 'shared', client, log })).use(paid).callback(), t)
  await checkUnknown(client, url, 'k')
})

test('a handler does not pass on an inner refusal', async t => {
  const client = newClient()
  const protect = onced({ account: 'shared', client, log })
  const cases = [[paid, errorResponse], ...Object.values(refusals).map(inner => [inner, error => error])]
  for (const [inner, convert] of cases) {
    const { url } = await listen((req, res) => protect(req, res, async () => {
      const { status, headers = [] } = await inner().catch(convert)
      res.writeHead(status, Object.fromEntries(headers)).end()
    }), t)
    await checkUnknown(client, url, randomUUID())
  }
})

async function respondOnce(t, handler, options) {
  const client = newClient()
  const protect = onced({ account: 'shared', client, log, labels: () => ({ order: '7' }), oncePer: { label: 'order', name: 'pay' }, ...options })
  const { url } = await listen((req, res) => protect(req, res, () => handler(res, client)), t)
  const { status } = await send(url, charge('k'))
  return [status, await readState(client, 'k')]
}

test('a response after an inner error is no decline, except for 402', async t => {
  for (const inner of [paid, declined, refusals.conflict]) {
    const respond = status => respondOnce(t, res => inner().catch(() => res.writeHead(status).end()))
    for (const status of [400, 409, 429]) assert.deepEqual(await respond(status), [504, 'unknown'])
    for (const status of [201, 402]) assert.deepEqual(await respond(status), [status, 'completed'])
  }
})

test('the failure of an unrelated call does not change the outcome of a handler', async t => {
  const throttled = () => other.once(randomUUID(), () => new Response('', { status: 429 }))
  for (const [call, status, state] of [[paid, 409, 'completed'], [refusals.conflict, 409, 'completed'], [throttled, 429, 'key_not_found']]) {
    const unrelated = AsyncResource.bind(() => call().catch(error => error))
    assert.deepEqual(await respondOnce(t, async res => res.writeHead((await unrelated()).status).end()), [status, state])
  }
})

test('errorResponse leaves the outcome to the handler', async t => {
  const handler = async res => {
    const { status, headers } = await paid().catch(errorResponse)
    res.setHeader('Onced-Outcome', 'not-executed').writeHead(status, Object.fromEntries(headers)).end()
  }
  assert.deepEqual(await respondOnce(t, handler), [409, 'key_not_found'])
})

test('an inner call with the key of the request causes a warning', async t => {
  const lines = []
  const handler = (res, client) => client.once('k', assert.fail).catch(() => res.end())
  await respondOnce(t, handler, { log: { ...log, warn: line => lines.push(line) } })
  assert.match(lines.join(), /its own request/)
})
