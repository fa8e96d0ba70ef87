// Tests named operations with a node and, where it applies, with the client in memory.
'use strict'

const assert = require('node:assert/strict')
const { AsyncLocalStorage } = require('node:async_hooks')
const { spawn } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const { once } = require('node:events')
const http = require('node:http')
const { after, before, describe, it, mock } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { format } = require('node:util')
const { Client, MemoryClient, NotExecuted, OncedError, errorResponse, onced } = require('../onced.cjs')
const { charge, deferred, listen, optional, send, startNode, withPackages } = require('./helper.cjs')

const ann = { account: 'ann@example.com/1' }
const pending = { code: 'operation_pending', retry: 'same_key' }
const stopped = { code: 'operation_pending', retry: 'stop' }
const canceled = { code: 'payment_canceled', retry: 'stop' }
const fail = (error = new Error('card 4242')) => { throw error }
const never = () => new Promise(() => {})

let node

async function until(condition) {
  for (const deadline = Date.now() + 60_000; !await condition(); await sleep(20)) assert.ok(Date.now() < deadline, String(condition))
}

/** Returns a client with its own scope and order. effect(name) is a function that adds its name to effects. */
function newShop(t, { inMemory, nodes = node.url, timeout } = {}) {
  const [scope, logs, effects] = [randomUUID(), [], []]
  const write = (...message) => logs.push(format(...message))
  const log = { warn: write, error: write }
  const client = inMemory ? new MemoryClient({ log }) : new Client({ nodes, log, timeout })
  t.after(() => client.close())
  const shop = {
    client, scope, logs, effects, status: 'unpaid',
    pays: { order: () => scope, lookup: (_, { account }) => account === ann.account && shop.status, proof: true },
    effect: name => () => effects.push(name) && name,
    define: (fn, options) => client.operation('checkout', fn, { scope, timeout: '30s', ...options }),
    record: (key = 'k') => client.get(key, { scope, ...ann }),
    finished: key => until(async () => {
      await client.resume?.()
      return (await shop.record(key)).state === 'completed'
    }),
  }
  return shop
}

function withBoth(name, run) {
  for (const inMemory of [false, true]) it(`${name} (${inMemory ? 'memory' : 'node'})`, t => run(newShop(t, { inMemory })))
}

/** Starts a proxy before the node. It drops a call if before returns false, and delays its response until after returns. */
async function startProxy({ before = () => true, after = () => {} }) {
  const proxy = await listen((req, res) => {
    if (!before(req)) return res.destroy()
    req.pipe(http.request(node.url + req.url, { method: req.method, headers: req.headers }, async response => {
      await after(req)
      response.pipe(res.writeHead(response.statusCode, response.headers))
    }).on('error', () => res.destroy()))
  })
  node.proxies.push(proxy)
  return proxy.url
}

/** Runs a process that registers the operation, and returns its exit code or signal. */
async function runProcess({ scope }, fn, then = `checkout('k', {}, ${JSON.stringify(ann)})`) {
  const child = spawn(process.execPath, ['-e', `
    const client = new (require(${JSON.stringify(require.resolve('../onced.cjs'))}).Client)({ nodes: '${node.url}' })
    const checkout = client.operation('checkout', ${fn}, { scope: '${scope}', timeout: '30s', lease: '3s' })
    ${then}`], { stdio: 'ignore' })
  const [code, signal] = await once(child, 'exit')
  return signal ?? code
}

describe('named operations', { concurrency: 6, timeout: 300_000 }, () => {
  before(async () => { node = await startNode() })
  after(() => node.stop())

  withBoth('a call is replayed, and another input is a conflict', async ({ define, effect, effects, record }) => {
    const checkout = define(async ({ step, key, account }, cart) => [await step('a', effect('a')), key, account, cart], {
      labels: cart => ({ item: cart.items.pop() }),
    })
    const expected = ['a', 'k', ann.account, { items: ['tea'], at: '1970-01-01T00:00:00.000Z' }]
    assert.deepEqual(await checkout('k', { items: ['tea'], at: new Date(0), note: undefined }, ann), expected)
    assert.deepEqual(await checkout('k', { at: new Date(0), items: ['tea'] }, ann), expected)
    await assert.rejects(checkout('k', { items: ['rum'] }, ann), { code: 'idempotency_conflict' })
    assert.deepEqual([effects, (await record()).labels], [['a'], { item: 'tea' }])
  })

  it('a reserve that is repeated after its attempt has ended advises a retry', async t => {
    const { client, define, effect, effects } = newShop(t)
    const checkout = define(({ step }) => step('a', effect('a')))
    const { reserve } = client
    for (const call of [() => checkout('k', {}, ann), () => client.once(randomUUID(), effect('b'), ann)]) {
      client.reserve = async (key, options) => {
        delete client.reserve
        await client.release(key, (await reserve.call(client, key, options)).token, options)
        return reserve.call(client, key, options)
      }
      await assert.rejects(call(), { code: 'unavailable', retry: 'same_key' })
    }
    assert.deepEqual([await checkout('k', {}, ann), effects], ['a', ['a']])
  })

  it('invalid options and calls are refused', async t => {
    const { define, pays, record } = newShop(t)
    for (const [options, message] of [
      [{ timeout: undefined }, /requires timeout/], [{ timeout: 30 }, /add the unit/], [{ steps: true }, /no option steps/],
      [{ lookup: fail }, /no option lookup/], [{ labels: {} }, /function of the input/], [{ pays: true }, /must be an object/],
      [{ pays: { ...pays, order: 7 } }, /function of the input/], [{ pays: { ...pays, within: 'soon' } }, /within is "soon"/],
      [{ pays: { ...pays, within: 60 } }, /add the unit/], [{ pays: { ...pays, witin: '1h' } }, /no field witin.*within/],
      [{ labels: fail, oncePer: 'order' }, /requires a name/],
    ]) assert.throws(() => define(never, options), message)
    const checkout = define(() => 1)
    assert.throws(() => define(() => 2), /already has the operation name/)
    const cycle = []
    cycle.push(cycle)
    for (const [input, message] of [
      [undefined, /it is undefined/], [{ a: new Map() }, /"a" is .* Map/], [[new Set()], /Set/], [NaN, /NaN/], [[undefined], /undefined/],
      [{ fail }, /a function/], [never(), /promise/], [new Request(node.url), /Request/], [1n, /bigint/], [cycle, /circular/],
      [new Date(NaN), /invalid Date/], [Buffer.from('a'), /binary/], [new (class Cart {})(), /Cart/], ['é'.repeat(32 << 10), /maximum/],
    ]) await assert.rejects(checkout('k', input, ann), message)
    for (const [key, options, status] of [
      ['k', undefined, 401], ['k', { account: null }, 401], ['k', { account: '' }, 401], ['k', { account: 'undefined' }, 401],
      [undefined, ann, 400], ['', ann, 400], ['é', ann, 400],
    ]) assert.equal((await checkout(key, {}, options).catch(errorResponse)).status, status)
    await assert.rejects(checkout('k', {}, 'ann').catch(errorResponse), /must be \{ account \}/)
    await assert.rejects(record(), { code: 'key_not_found' })
    assert.equal(await checkout('k', '"'.repeat((32 << 10) - 1), ann), 1)
  })

  withBoth('an error before any step frees the key', async ({ define, record, pays }) => {
    for (const [fn, message, options] of [
      [() => fail(), /card 4242/],
      [({ step }) => step('a', fail, { pays: true }), /requires a named operation that has the option pays/],
      [({ step }) => step('a', fail, { pays: true, onLapse: 'retry' }).catch(() => 1), /cannot be combined/, { pays }],
    ]) {
      const checkout = define(fn, options)
      await assert.rejects(checkout('k', {}, ann), message)
      await assert.rejects(record(), { code: 'key_not_found' })
      await checkout.close()
    }
  })

  for (const [name, interrupt] of Object.entries({
    'an error': () => fail(),
    'a throw of null': () => fail(null),
    'NotExecuted': () => fail(new NotExecuted()),
    'the payment_canceled of another call': () => fail(new OncedError('payment_canceled', '')),
  })) {
    withBoth(`it is finished without a retry after ${name}`, async ({ define, effect, effects, finished }) => {
      const storage = new AsyncLocalStorage()
      const checkout = storage.run('request', () => define(async ({ step, attempt, account }, cart) => {
        if (attempt === 2) interrupt() // An earlier attempt has begun a step.
        await step('charge', effect('charge'))
        cart.count++
        if (attempt === 1) interrupt()
        return step('order', effect(`${account} ${cart.count} ${storage.getStore()}`))
      }))
      await assert.rejects(checkout('k', { count: 0 }, ann), pending)
      await finished()
      assert.deepEqual(effects, ['charge', `${ann.account} 1 undefined`])
    })
  }

  withBoth('a charge that has happened is found, and a new key is told so', async shop => {
    const checkout = shop.define(async ({ step }) => {
      const lookup = ({ account }) => account
      const pay = () => {
        shop.status = 'paid'
        fail()
      }
      await step('order', shop.effect(await step('charge', pay, { pays: true, lookup })))
    }, { pays: shop.pays })
    await assert.rejects(checkout('k', {}, ann), error => error.cause.message === 'card 4242')
    await assert.rejects(checkout('new', {}, ann), { code: /guard_in_progress|guard_already_done/ })
    await shop.finished()
    await assert.rejects(checkout('new', {}, ann), { code: 'guard_already_done' })
    assert.deepEqual(shop.effects, [ann.account])
  })

  withBoth('a new key replaces a payment that was refused', async ({ define, effect, effects, finished, pays }) => {
    const checkout = define(({ step }, card) => {
      return step('charge', card === 'old' ? () => fail(new NotExecuted('429')) : effect(card), { pays: true })
    }, { pays, wait: 0 })
    await assert.rejects(checkout('k', 'old', ann), pending)
    await assert.rejects(checkout('new', 'new', ann), { code: 'guard_in_progress' })
    await finished()
    await checkout('new', 'new', ann)
    await assert.rejects(checkout('k', 'old', ann), { ...canceled, detail: /newer request/ })
    assert.deepEqual(effects, ['new'])
  })

  withBoth('an order that was paid in another way is not charged', async shop => {
    const checkout = shop.define(async ({ step, attempt }) => {
      await step('stock', shop.effect('stock'))
      shop.status = attempt < 3 ? 'pending' : 'paid'
      if (attempt === 1) fail()
      const undo = ({ code }) => step('undo', () => shop.effects.push(code) && fail(), { lookup: () => code })
      return step('charge', shop.effect('charge'), { pays: true }).catch(undo)
    }, { pays: shop.pays })
    await assert.rejects(checkout('k', {}, ann), pending)
    await shop.finished()
    assert.equal(await checkout('k', {}, ann), 'payment_canceled')
    assert.deepEqual(shop.effects, ['stock', 'payment_canceled'])
  })

  it('a late payment is canceled, although a parallel branch has not reached its steps', async t => {
    const { define, effect, effects, pays } = newShop(t)
    const checkout = define(async ({ step, attempt }) => {
      const branch = async () => [await step('a', effect('a')), await step('b', effect('b'))]
      if (attempt === 1) await branch()
      const payment = step('charge', () => fail(new NotExecuted()), { pays: true })
      await Promise.all([payment, attempt > 1 && payment.catch(() => sleep(50)).then(branch).then(() => step('c', effect('c')))])
    }, { pays: { ...pays, within: '1ms' } })
    await assert.rejects(checkout('k', {}, ann), pending)
    await assert.rejects(checkout('k', {}, ann), { ...canceled, detail: /in time/ })
    assert.deepEqual(effects, ['a', 'b'])
  })

  it('a canceled payment does not end an operation that has skipped a step', async t => {
    const shop = newShop(t, { inMemory: true })
    const checkout = shop.define(async ({ step, attempt }) => {
      if (attempt === 1) await step('stock', () => { shop.status = 'paid' })
      await step('charge', () => fail(new NotExecuted()), { pays: true })
    }, { pays: shop.pays, timeout: '200ms' })
    await assert.rejects(checkout('k', {}, ann), pending)
    await assert.rejects(checkout('k', {}, ann), pending)
    assert.match((await shop.record()).unknown_reason, /skipped the step "stock"/)
  })

  withBoth('a step that was not executed does not keep a resume from the lookup of a later one', async ({ define, finished }) => {
    const [a, b] = [deferred(), deferred()]
    const checkout = define(async ({ step, attempt }) => {
      const first = step('a', () => a.resolve() ?? b.then(() => attempt === 1 && fail(new NotExecuted())))
      await (attempt === 1 ? a : first)
      await step('b', () => b.resolve() ?? fail(), { lookup: () => 'found' })
    })
    await assert.rejects(checkout('k', {}, ann), pending)
    await finished()
  })

  withBoth('a new step waits for the earlier steps of other branches', async ({ define, effect, effects }) => {
    const checkout = define(({ step, attempt }) => Promise.all([
      attempt > 1 && step('new', effect('new')),
      step('a', effect('a')).then(() => step('b', effect('b'))).then(() => attempt === 1 && fail()),
    ]))
    await assert.rejects(checkout('k', {}, ann), pending)
    await checkout('k', {}, ann)
    assert.deepEqual(effects, ['a', 'b', 'new'])
  })

  withBoth('a step inside a step is refused, but a nested call takes its own', async ({ client, define, effect, effects, scope }) => {
    const inner = client.operation('inner', ({ step }) => step('a', effect('inner')), { scope, timeout: '30s' })
    const checkout = define(({ step }) => step('a', () => inner('i', {}, ann).then(() => step('b', effect('b')))))
    await assert.rejects(checkout('k', {}, ann), error => /"b" is inside another step/.test(error.cause.message))
    assert.deepEqual(effects, ['inner'])
  })

  withBoth('a pending nested call keeps the key', async ({ define, finished }) => {
    await assert.rejects(define(({ attempt }) => attempt > 1 || fail(new OncedError('operation_pending', '')))('k', {}, ann), pending)
    await finished()
  })

  withBoth('no reason quotes an error', async ({ client, define, record }) => {
    const keys = []
    await assert.rejects(define(({ step }) => step('a', ({ key }) => keys.push(key) && fail()))('k', {}, ann), stopped)
    for (const found of [await record(), await client.get(keys[0], { scope: 'onced:step', ...ann })]) assert.doesNotMatch(found.unknown_reason, /4242/)
  })

  withBoth('a refused step runs again although another branch goes on', async ({ define, effect, effects }) => {
    const checkout = define(async ({ step, attempt }) => {
      const branches = [
        step('a', () => attempt === 1 ? fail(new NotExecuted()) : effects.push('a')),
        step('b', () => sleep(500)).then(() => step('b2', effect('b2'))),
      ]
      await Promise.allSettled(branches)
      await branches[0]
      await Promise.allSettled(['c', 'd'].map(name => step(name, () => fail(new NotExecuted()))))
    })
    await assert.rejects(checkout('k', {}, ann), pending)
    await checkout('k', {}, ann)
    assert.deepEqual(effects, ['b2', 'a'])
  })

  it('a step whose grant is too old is not released during the reserve of another', async t => {
    const { client, define } = newShop(t)
    const [reserve, tooOld] = [client.reserve.bind(client), deferred()]
    t.mock.method(client, 'renew').mock.mockImplementationOnce(async () => tooOld.resolve() ?? fail())
    t.mock.method(client, 'reserve', async (key, options) => {
      if (options.step) await (options.step.name === 'a' ? sleep(1100) : tooOld.then(() => sleep(500)))
      return reserve(key, options)
    })
    const checkout = define(({ step }) => Promise.all(['a', 'b'].map(name => step(name, () => name))), { lease: '1m' })
    await assert.rejects(checkout('k', {}, ann), pending)
    await until(() => checkout('k', {}, ann).catch(error => assert.equal(error.retry, 'same_key')))
  })

  withBoth('a step that fails before it is awaited ends only the attempt', async ({ define, finished }) => {
    const checkout = define(async ({ step }) => {
      const steps = ['a', 'b'].map(name => step(name, () => fail(), { lookup: () => name }))
      return [await steps[0], await steps[1]]
    })
    await assert.rejects(checkout('k', {}, ann), pending)
    await finished()
  })

  for (const [change, next] of [['renamed', (step, fn) => step('payment', fn)], ['removed', () => 'done']]) {
    withBoth(`it is passed on if a step was ${change}`, async ({ define, effect, effects, record }) => {
      const old = define(({ step }) => step('charge', effect('charge')).then(() => fail()))
      await assert.rejects(old('k', {}, ann), pending)
      await old.close()
      const checkout = define(({ step }) => next(step, effect('payment')), { timeout: '200ms', wait: 0 })
      for (let i = 0; i < 2; i++) await assert.rejects(checkout('k', {}, ann), pending)
      await until(async () => /skipped the step "charge"/.test((await record()).unknown_reason))
      assert.deepEqual(effects, ['charge'])
    })
  }

  const large = () => 'x'.repeat(1_200_000)
  const payEach = async ({ step }) => { for (let i = 0; i < 100; i++) await step(`seller ${i}`, () => i) }
  for (const [name, isStopped, why, fn, inMemoryToo] of [
    ['too many steps', false, /"seller 64".*maximum/, payEach],
    ['a result that was not kept', false, /"a"/, ({ step }) => step('a', large).then(() => fail())],
    ['a step without a lookup', true, /"a"/, ({ step }) => step('a', () => fail()).catch(() => 'done'), true],
    ['a second payment', false, /"b"/, async ({ step }) => { for (const name of 'ab') await step(name, () => 1, { pays: true }) }, true],
    ['a step that cannot run anymore', false, /"a"/, ({ step }) => step('a', () => fail(new NotExecuted())).finally(() => step('b', () => 1)), true],
  ]) {
    const run = async ({ client, define, record, pays }) => {
      const checkout = define(fn, { pays, wait: 0 })
      await checkout.close()
      const complete = mock.method(client, 'complete').mock
      for (let i = 0; i < 2; i++) await assert.rejects(checkout('k', {}, ann), isStopped ? stopped : pending)
      assert.equal((await record()).operation.stopped, isStopped ? 'step' : undefined)
      assert.equal(complete.calls.at(-1).arguments[2].stop, isStopped ? undefined : true)
      assert.match((await record()).unknown_reason, why)
    }
    if (inMemoryToo) withBoth(`it ${isStopped ? 'stops' : 'is passed on'} after ${name}`, run)
    else it(`it ${isStopped ? 'stops' : 'is passed on'} after ${name}`, t => run(newShop(t)))
  }

  it('a step with retry runs again if its result was too large', async t => {
    const { define, client, scope } = newShop(t)
    const fn = ({ step, attempt }) => step('a', large, { onLapse: 'retry' }).then(text => attempt === 1 ? fail() : text.length)
    const checkout = define(fn)
    for (const call of [() => checkout('k', {}, ann), () => client.once('k', fn, { scope, steps: true })]) {
      await assert.rejects(call())
      assert.equal(await call(), 1_200_000)
    }
  })

  it('once warns of a skipped step, and advises to stop at the limit of steps', async t => {
    const { client, scope, logs } = newShop(t)
    const run = (key, names, end) => client.once(key, ({ step }) => Promise.all(names.map(name => step(name, () => 1))).then(end), { scope, steps: true })
    for (const [key, names] of [['parallel', ['mail', 'charge']], ['renamed', ['payment']]]) {
      await assert.rejects(run(key, ['charge'], () => fail()))
      await run(key, names)
    }
    assert.match(logs.filter(line => line.includes('skipped')).join('\n'), /^.*"renamed" has skipped the step "charge".*$/)
    await assert.rejects(client.once('k', payEach, { scope, steps: true }), { retry: 'stop' })
  })

  withBoth('pays without a marked step is logged once', async ({ define, pays, logs, scope }) => {
    const checkout = define(({ step }) => step('a', () => 1), { pays: { ...pays, order: id => scope + id } })
    for (const key of 'ab') await checkout(key, key, ann)
    assert.equal(logs.filter(line => line.includes('{ pays: true }')).length, 1)
  })

  withBoth('a slow step is pending, and its late result counts', async ({ define, effect, effects, finished }) => {
    const [provider, signals] = [deferred(), []]
    const checkout = define(async ({ step, signal, attempt }) => {
      signals.push(signal)
      await step('charge', () => provider.then(effect('charge')))
      await step('order', effect(attempt > 1 ? 'resumed' : 'first'))
    }, { timeout: '1s' })
    await assert.rejects(checkout('k', {}, ann), pending)
    assert.ok(signals[0].aborted)
    provider.resolve()
    await finished()
    assert.deepEqual(effects, ['charge', 'resumed'])
  })

  it('timeout limits each step, and a step can have a longer one', async t => {
    await newShop(t, { inMemory: true }).define(async ({ step }) => {
      for (const name of 'abc') await step(name, () => sleep(400))
      await step('d', () => sleep(1200), { timeout: '30s' })
    }, { timeout: '1s' })('k', {}, ann)
  })

  it('a step that is granted after the end of its attempt runs in the next one', async t => {
    const network = deferred()
    const nodes = await startProxy({ after: req => req.url.includes('step') && network })
    const { define, effect, effects, finished } = newShop(t, { nodes })
    const checkout = define(({ step, attempt }) => step('a', effect(attempt > 1)), { timeout: '1s' })
    await assert.rejects(checkout('k', {}, ann), pending)
    network.resolve()
    await finished()
    assert.deepEqual(effects, [true])
  })

  for (const point of ['before the first step', 'during the charge', 'before the result']) {
    it(`it is finished after an outage ${point}`, async t => {
      let isUp = true
      const { define, effect, effects, finished } = newShop(t, { nodes: await startProxy({ before: () => isUp }), timeout: '5s' })
      const checkout = define(async ({ step, attempt }) => {
        const reach = name => { if (attempt === 1 && name === point) isUp = false }
        reach('before the first step')
        await step('charge', () => reach('during the charge') ?? effect('charge')(), { lookup: () => effects[0] ?? null })
        await step('order', effect('order'))
        reach('before the result')
      }, { lease: '3s' })
      await assert.rejects(checkout('k', {}, ann), pending).finally(() => { isUp = true })
      await finished()
      assert.deepEqual(effects, ['charge', 'order'])
    })
  }

  it('16 resumes run at once, a slow one delays no other, and close waits for it', async t => {
    const { define } = newShop(t)
    const [gates, keys] = [[], Array.from({ length: 20 }, (_, i) => `k${i}`)]
    const old = define(never, { timeout: '10ms' })
    await old.close()
    await Promise.all(keys.map(key => assert.rejects(old(key, {}, ann), pending)))
    const checkout = define(() => new Promise(resolve => gates.push(resolve)))
    for (let count = 16; count <= 20; count++) {
      await until(() => gates.length >= count)
      assert.equal(gates.length, count)
      gates.at(-1)()
    }
    const closed = checkout.close()
    assert.equal(await Promise.race([closed, sleep(20, 'open')]), 'open')
    for (const open of gates) open()
    await closed
  })

  it('another process finishes after a kill', async t => {
    const shop = newShop(t)
    assert.equal(await runProcess(shop, ({ step }) => step('charge', () => 'ch_1').then(() => process.kill(process.pid, 9))), 'SIGKILL')
    shop.define(async ({ step }) => step('order', shop.effect(await step('charge', shop.effect('ch_2')))))
    await shop.finished()
    assert.deepEqual(shop.effects, ['ch_1'])
  })

  it('it waits for a person after five crashes', async t => {
    const shop = newShop(t)
    for (let i = 0; i < 5; i++) assert.equal(await runProcess(shop, () => process.exit(7)), 7)
    await assert.rejects(shop.define(never)('k', {}, ann), stopped)
    assert.equal((await shop.record()).operation.stopped, 'crashes')
  })

  it('polling keeps no process alive, and SIGTERM waits for a resume', async t => {
    const shop = newShop(t)
    assert.equal(await runProcess(shop, never, ''), 0)
    await runProcess(shop, () => process.exit())
    const fn = ({ step }) => step('a', () => process.kill(process.pid)).then(() => step('b', () => 1))
    assert.equal(await runProcess(shop, fn, 'setTimeout(() => {}, 60_000)'), 'SIGTERM')
    assert.equal((await shop.record()).state, 'completed')
  })

  it('an older node fails the call, and errorResponse hides that', async t => {
    const { url } = await listen((_, res) => res.writeHead(400).end('{"code":"invalid_request","detail":"the field \\"operation\\" is unknown"}'), t)
    const error = await newShop(t, { nodes: url }).define(never)('k', {}, ann).catch(error => error)
    assert.match(error.message, /too old .*"operation".*upgrade all nodes/)
    t.mock.method(console, 'error', () => {})
    const response = errorResponse(error)
    assert.equal(response.status, 503)
    assert.doesNotMatch(await response.text(), /upgrade|nothing was started/)
  })

  it('fetchOnce repeats a pending call, and stops at a canceled or stopped one', async t => {
    const { fetchOnce } = await import('../fetch-once.mjs')
    const { define, pays, scope } = newShop(t)
    const checkout = define(async ({ step, attempt }, key) => {
      await step('stock', () => key === 'stopped' && fail())
      return attempt === 1 ? fail() : step('charge', () => Response.json('ch_1'), { pays: key === 'canceled' })
    }, { pays: { ...pays, order: key => scope + key, within: '1ms' } })
    const texts = []
    const { url } = await listen(async ({ headers: { 'idempotency-key': key } }, res) => {
      const response = await checkout(key, key, ann).catch(errorResponse)
      texts.push(await response.text())
      res.writeHead(response.status, { ...Object.fromEntries(response.headers), 'idempotency-replayed': 'false' }).end(texts.at(-1))
    }, t)
    assert.equal(await (await fetchOnce(url, { method: 'POST', key: 'paid' })).json(), 'ch_1')
    await assert.rejects(fetchOnce(url, { method: 'POST', key: 'canceled' }), canceled)
    await assert.rejects(fetchOnce(url, { method: 'POST', key: 'stopped' }), stopped)
    assert.doesNotMatch(texts.join(), /4242|record/)
  })

  it('a middleware does not store operation_pending as a result', withPackages, async t => {
    const { client, define, scope } = newShop(t)
    const checkout = define(({ step }) => step('a', () => 1).then(() => fail()))
    const app = optional('express')().set('env', 'test').use(onced({ account: 'shared', client, scope }), () => checkout('k', {}, ann))
    await send((await listen(app, t)).url, charge('outer'))
    assert.equal((await client.get('outer', { scope })).state, 'unknown')
  })
})

it('a resume in memory that fails before its first step keeps the call', async () => {
  const client = new MemoryClient({ log: { warn() {}, error() {} } })
  const attempts = [() => new Promise(() => {}), () => { throw new Error('not ready') }, () => 'done']
  const call = client.operation('early', () => attempts.shift()(), { timeout: '200ms' })
  await assert.rejects(call('k', 1, { account: 'ann' }), { code: 'operation_pending' })
  await client.resume()
  await client.resume()
  assert.deepEqual(attempts, [])
  await call.close()
})
