// Tests who continues an operation after an attempt could not: a lookup, another process, or an operator.
'use strict'

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const { after, before, describe, it } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { format, promisify } = require('node:util')
const { Client, MemoryClient, NotExecuted, onced } = require('../onced.cjs')
const { charge, listen, optional, send, startNode, withPackages } = require('./helper.cjs')

const ann = { account: 'ann' }
const pending = { code: 'operation_pending', retry: 'same_key' }
const fail = (error = new Error('the provider is down')) => { throw error }
const paid = () => ({ data: { id: 'ch_1' } })
const large = () => ({ ...paid(), receipt: 'x'.repeat(1_200_000) })

function cyclic() {
  const result = paid()
  return Object.assign(result, { result })
}

let node

async function command(...words) {
  return (await promisify(execFile)(process.env.ONCED_BINARY, [...words, '--nodes', node.url])).stdout
}

async function until(condition) {
  for (const deadline = Date.now() + 30_000; !await condition(); await sleep(20)) assert.ok(Date.now() < deadline, String(condition))
}

function newShop(t, inMemory) {
  const [scope, logs, effects] = [randomUUID(), [], []]
  const write = (...message) => logs.push(format(...message))
  const log = { warn: write, error: write }
  const client = inMemory ? new MemoryClient({ log }) : new Client({ nodes: node.url, log })
  t.after(() => client.close())
  const define = (fn, options) => client.operation('checkout', fn, { scope, timeout: '30s', wait: 0, ...options })
  const record = () => client.get('k', { scope, ...ann })
  return {
    client, scope, logs, effects, define, record,
    /** Returns a function whose first attempt fails after its charge, and that tries to ship in spite of an error. */
    checkout: (pay, options) => async ({ step, attempt }) => {
      const result = await step('charge', context => effects.push('charge') && pay(context), options).catch(() => {})
      if (attempt === 1) fail()
      return step('ship', () => effects.push('ship') && result?.data.id)
    },
    async withoutResumes(fn, options) {
      const operation = define(fn, options)
      await operation.close()
      return (key = 'k') => operation(key, {}, ann)
    },
    async resume(fn) {
      const operation = define(fn)
      await client.resume?.()
      await until(async () => (await record()).state === 'completed')
      return operation('k', {}, ann)
    },
    supply: () => command('keys', 'resolve', 'k', '--scope', scope, '--tenant=ann', '--reason=test', '--step=charge',
      '--outcome=completed', '--result', JSON.stringify(paid())),
  }
}

function withBoth(name, run, options = {}) {
  for (const inMemory of [false, true]) it(`${name} (${inMemory ? 'memory' : 'node'})`, options, t => run(newShop(t, inMemory), t))
}

async function assertRecovery({ checkout, withoutResumes, resume, effects }, pay, lookup) {
  const fn = checkout(pay, { lookup })
  await assert.rejects(await withoutResumes(fn), pending)
  assert.deepEqual([await resume(fn), effects], ['ch_1', ['charge', 'ship']])
}

describe('continuing an operation', { concurrency: 12, timeout: 120_000 }, () => {
  before(async () => { node = await startNode() })
  after(() => node.stop())

  for (const [name, choose] of Object.entries({
    'the step': get => [get, paid], 'the step and its lookup': get => [get, get],
  })) {
    withBoth(`an order is finished after a response of axios from ${name}`, async (shop, t) => {
      const { url } = await listen((_, res) => res.end('{"id":"ch_1"}'), t)
      await assertRecovery(shop, ...choose(({ signal }) => optional('axios').get(url, { signal, proxy: false })))
    }, withPackages)
  }

  for (const [status, body] of [[404, '{"error":"no such charge"}'], [200, 'null'], [200, '{"data":[]}']]) {
    it(`a response of axios with ${status} ${body} is no result`, withPackages, async t => {
      const { checkout, withoutResumes, effects } = newShop(t, true)
      const { url } = await listen((_, res) => res.writeHead(status).end(body), t)
      const lookup = () => optional('axios').get(url, { validateStatus: null, proxy: false })
      const call = await withoutResumes(checkout(cyclic, { lookup }))
      for (let i = 0; i < 2; i++) await assert.rejects(call, pending)
      assert.deepEqual(effects, ['charge'])
    })
  }

  withBoth('a value that cannot be encoded recovers a completed step', shop => assertRecovery(shop, cyclic, cyclic))

  withBoth('such a value does not prove that a step has happened', async ({ checkout, withoutResumes, effects }) => {
    const call = await withoutResumes(checkout(() => fail(), { lookup: cyclic }))
    for (let i = 0; i < 2; i++) await assert.rejects(call, pending)
    assert.deepEqual(effects, ['charge'])
  })

  it('a client in memory obeys resumes: false', async t => {
    const { client, define, checkout, effects } = newShop(t, true)
    await assert.rejects(define(checkout(paid), { resumes: false })('k', {}, ann), pending)
    await client.resume()
    assert.deepEqual(effects, ['charge'])
  })

  it('an order is finished after a result that is too large', t => assertRecovery(newShop(t), large, large))

  withBoth('once gets what the lookup finds as a replay would', async ({ client, scope }) => {
    let stepKey
    const lookup = ({ key, account, attempt }) => ({ key, account, attempt, url: new URL('shop:receipt') })
    const call = end => client.once('k', ({ step }) => step('charge', ({ key }) => (stepKey = key) && cyclic(), { lookup }).then(end),
      { scope, steps: true, timeout: '30s', ...ann })
    await assert.rejects(call(() => fail()), /is down/)
    await call(found => assert.deepEqual(found, { key: stepKey, ...ann, attempt: 1, url: 'shop:receipt' }))
  })

  withBoth('an operation waits until the lookup finds its lost result', async ({ checkout, withoutResumes, record, effects }) => {
    let find
    const call = await withoutResumes(checkout(cyclic, { lookup: () => find(), timeout: '1s' }))
    await assert.rejects(call, pending)
    for (find of [() => null, () => fail(new NotExecuted()), fail, () => [], () => {}, () => new Promise(() => {})]) {
      await assert.rejects(call, pending)
      assert.match((await record()).unknown_reason, /"charge" is done, but its result was not kept, and the lookup/)
    }
    find = paid
    assert.deepEqual([await call(), effects], ['ch_1', ['charge', 'ship']])
  })

  for (const lookup of [undefined, () => null]) {
    it(`an operator supplies a lost result ${lookup ? 'that the lookup does not find' : 'without a lookup'}`, async t => {
      const { checkout, withoutResumes, resume, record, supply, effects } = newShop(t)
      const fn = checkout(cyclic, { lookup })
      const call = await withoutResumes(fn)
      for (let i = 0; i < 2; i++) await assert.rejects(call, pending)
      assert.match((await record()).unknown_reason, /"charge" is done, but its result was not kept/)
      await supply()
      assert.deepEqual([await resume(fn), effects], ['ch_1', ['charge', 'ship']])
    })
  }

  for (const pay of [paid, cyclic]) {
    it(`nothing brings back an erased result (${pay.name})`, async t => {
      const { client, scope, checkout, supply, effects } = newShop(t)
      let stepKey
      const fn = checkout(({ key }) => (stepKey = key) && pay(), { lookup: paid })
      const call = () => client.once('k', fn, { scope, steps: true, timeout: '30s', ...ann })
      await assert.rejects(call, /is down/)
      await command('keys', 'erase', stepKey, '--scope=onced:step', '--tenant=ann', '--reason=test', '--yes')
      await assert.rejects(supply, /its result was erased/)
      await assert.rejects(call, { retry: 'stop', message: /"charge" is done, but its result was not kept$/ })
      assert.deepEqual(effects, ['charge'])
    })
  }

  withBoth('a step with retry runs again for its result, without a warning', async ({ checkout, withoutResumes, effects, logs }) => {
    const call = await withoutResumes(checkout(cyclic, { onLapse: 'retry' }))
    await assert.rejects(call, pending)
    assert.deepEqual([await call(), effects], ['ch_1', ['charge', 'charge', 'ship']])
    assert.doesNotMatch(logs.join(), /not kept/)
  })

  for (const [pay, cause] of [[cyclic, 'cannot be encoded'], [large, 'is too large']]) {
    it(`a healthy run warns once of a result that ${cause}`, async t => {
      const { withoutResumes, logs } = newShop(t)
      const call = await withoutResumes(async ({ step }) => (await step(pay.name, pay)).data.id)
      assert.deepEqual([await call('a'), await call('b')], ['ch_1', 'ch_1'])
      assert.match(logs.filter(line => line.includes('not kept')).join('\n'), new RegExp(`^.*"${pay.name}".*${cause}.*plain data.*$`))
      await until(async () => (await command('status').catch(error => error.stdout)).includes(`"${pay.name}"`))
    })
  }

  for (const [change, names, timeout] of [['lacks the last step', ['charge'], '30s'], ['has renamed a step', ['payment'], '1s']]) {
    withBoth(`code that ${change} passes the operation on`, async ({ withoutResumes, resume, record, effects, logs }) => {
      const version = names => async ({ step, attempt }) => {
        for (const name of names) await step(name, () => name === 'mail' && attempt === 1 ? fail(new NotExecuted()) : effects.push(name))
      }
      await assert.rejects(await withoutResumes(version(['charge', 'mail'])), pending)
      await assert.rejects(await withoutResumes(version(names), { timeout }), pending)
      assert.match((await record()).unknown_reason, /has skipped the step/)
      await resume(version(['charge', 'mail']))
      assert.deepEqual(effects, ['charge', 'mail'])
      assert.doesNotMatch(logs.join(), /person/)
    })
  }

  for (const [retry, lookup] of [['stop', undefined], ['same_key', () => fail()]]) {
    withBoth(`once and its guard advise ${retry}`, async ({ client, scope }) => {
      const options = { scope, lookup, timeout: '30s', wait: 0, labels: { order: scope }, oncePer: { label: 'order', name: 'pay' } }
      const call = key => client.once(key, () => fail(), options)
      await assert.rejects(call('k'), /is down/)
      await assert.rejects(call('k'), { code: 'outcome_unknown', retry })
      await assert.rejects(call('other'), { code: 'guard_outcome_unknown', retry })
    })

    withBoth(`once advises ${retry} if it has skipped a failed step`, async ({ client, scope }) => {
      const call = fn => client.once('k', fn, { scope, steps: true, timeout: '30s' })
      await assert.rejects(call(({ step }) => step('charge', () => fail(), { lookup })), /is down/)
      await assert.rejects(call(paid), { code: 'outcome_unknown', retry })
    })

    for (const steps of [false, true]) {
      withBoth(`the middleware advises ${retry} after a failed ${steps ? 'step' : 'handler'}`, async ({ client, scope }, t) => {
        const protect = onced({ account: 'shared', client, scope, log: client.log, timeout: '30s', ...steps ? { steps } : lookup && { lookup, lookupName: scope } })
        t.after(protect.close)
        const app = optional('express')().set('env', 'test').use(protect, req => steps ? req.onced.step('charge', () => fail(), { lookup }) : fail())
        const { url } = await listen(app, t)
        const responses = [await send(url, charge('k')), await send(url, charge('k'))]
        for (const { body } of responses.slice(steps ? 0 : 1)) assert.equal(JSON.parse(body).retry, retry)
      }, withPackages)
    }
  }

  for (const guard of ['oncePer', 'pays']) {
    withBoth(`${guard} advises stop while an operation waits for a person`, async ({ withoutResumes, scope }) => {
      const call = await withoutResumes(({ step }) => step('charge', () => fail()), guard === 'pays'
        ? { pays: { order: () => scope, lookup: () => 'unpaid', proof: true } }
        : { labels: () => ({ order: scope }), oncePer: { label: 'order', name: 'pay' } })
      await assert.rejects(call, { ...pending, retry: 'stop' })
      await assert.rejects(call('other'), { code: 'guard_outcome_unknown', retry: 'stop' })
    })
  }
})
