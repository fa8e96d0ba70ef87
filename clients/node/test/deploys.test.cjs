// Tests named operations in processes that shut down, freeze, or only start workers.
'use strict'

const assert = require('node:assert/strict')
const { fork } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const { once } = require('node:events')
const http = require('node:http')
const { after, before, describe, it, test } = require('node:test')
const { setImmediate: nextTurn, setTimeout: sleep } = require('node:timers/promises')
const { Client, MemoryClient } = require('../onced.cjs')
const { deferred, listen, send, startNode, withPackages } = require('./helper.cjs')

const ann = { account: 'ann' }
const log = { warn() {}, error() {} }
const isPending = promise => Promise.race([promise.then(() => false), nextTurn().then(() => nextTurn(true))])

describe('processes', { concurrency: 8, timeout: 120_000 }, () => {
  let node, client
  before(async () => {
    node = await startNode()
    client = new Client({ nodes: node.url, log })
  })
  after(() => node.stop())

  function start(t, settings, env) {
    const [name, messages] = [randomUUID(), []]
    const child = fork(require.resolve('./instance.cjs'), [JSON.stringify({ name, ...settings })], {
      env: { ONCED_NODES: node.url, ONCED_NODE_MODULES: process.env.ONCED_NODE_MODULES, ...env }, stdio: 'ignore',
    }).on('message', message => messages.push(message))
    t.after(() => child.kill('SIGKILL'))
    const said = async text => messages.find(message => message.startsWith(text)) ?? once(child, 'message').then(() => said(text))
    return { name, child, messages, said, exited: once(child, 'exit') }
  }

  /** Leaves an operation whose resume is due in a second. */
  async function interrupt(name) {
    const call = client.operation(name, () => deferred(), { timeout: '1ms', resumes: false })
    await assert.rejects(call(name, {}, ann), { code: 'operation_pending' })
    await call.close()
  }

  for (const kind of ['no handler', 'server.close', 'checkout.close', 'Fastify', 'Nest']) {
    const isFramework = /^[A-Z]/.test(kind)
    for (const work of ['a resume', 'a call whose client has left']) {
      it(`${kind}: SIGTERM waits for ${work}`, isFramework ? withPackages : {}, async t => {
        const { name, child, said, exited } = start(t, { kind })
        const url = await said('http')
        const request = work === 'a resume' ? await interrupt(name) : http.get(url).on('error', () => {})
        await said('started')
        request?.destroy()
        child.kill()
        assert.equal(await Promise.race([exited, sleep(300, 'running')]), 'running')
        child.send('finish')
        await exited
        assert.equal((await client.get(name, ann)).state, 'completed')
      })
    }
  }

  it('without a handler, a caller gets its response before the process ends', async t => {
    const { child, said } = start(t, { kind: 'no handler' })
    const response = send(await said('http'))
    await said('started')
    child.kill()
    child.send('finish')
    assert.equal(String((await response).body), 'paid')
  })

  for (const resumes of [true, false]) {
    it(`a frozen instance with resumes: ${resumes} makes no second charge`, async t => {
      let charges = 0
      const { url: provider } = await listen((_, res) => res.end(String(++charges)), t)
      const options = { timeout: '2s', lease: '2s' }
      const { name, child, said, messages } = start(t, { kind: 'no handler', provider, options: { ...options, resumes } })
      await said('http')
      await interrupt(name)
      await (resumes ? said('started') : sleep(3000)) // No event shows that it has left the resume alone.
      if (!resumes) child.kill('SIGSTOP') // Otherwise, it has frozen itself.
      const charged = deferred()
      const charge = () => send(provider).then(charged.resolve)
      const checkout = client.operation(name, ({ step }) => step('charge', charge, { lookup: () => null }), options)
      await charged
      await checkout.close()
      child.kill('SIGCONT')
      if (resumes) await said('ended')
      assert.equal(messages.includes('started'), resumes)
      assert.equal(messages.includes('aborted: true'), resumes)
      assert.equal(charges, 1)
    })
  }

  for (const [title, settings, env, polls] of [
    ['a plain process polls', {}, { VERCEL: '' }, 4],
    ['resumes: true polls on a serverless platform', { options: { resumes: true } }, { VERCEL: '1' }, 4],
    ['resumes: false does not poll', { options: { resumes: false } }, { VERCEL: '1' }, 2],
    ['next build does not poll', {}, { NEXT_PHASE: 'phase-production-build' }, 1],
  ]) {
    it(title, async t => {
      const { said, messages } = start(t, { kind: 'polls', ...settings }, env)
      await said('poll last')
      assert.equal(messages.filter(line => line.startsWith('poll')).length, polls)
    })
  }

  it('a primary whose workers are dead polls only after its own call', async t => {
    const { name, child, said, messages } = start(t, { kind: 'primary' })
    await said('poll last')
    assert.deepEqual(messages, ['poll last'])
    child.send('call')
    await said(`poll ${name}`)
    await said('poll lookup')
  })
})

test('close waits for a call that has not reserved yet, and a server without a signal does not', async () => {
  const [client, labels] = [new MemoryClient(), deferred()]
  const checkout = client.operation('checkout', () => 1, { timeout: '30s', labels: () => labels })
  checkout('k', {}, ann)
  await (await listen(() => {})).close()
  const closes = [checkout.close(), client.close()]
  assert.ok(await isPending(Promise.race(closes)))
  labels.resolve()
  await Promise.all(closes)
  assert.equal((await client.get('k', ann)).state, 'completed')
})

test('close does not wait for later calls', { timeout: 20_000 }, async () => {
  const gates = [deferred(), deferred()]
  const checkout = new MemoryClient().operation('checkout', (_, n) => gates[n], { timeout: '30s' })
  const [, closed, later] = [checkout('a', 0, ann), checkout.close(), checkout('b', 1, ann)]
  gates[0].resolve()
  await closed
  gates[1].resolve('paid')
  assert.equal(await later, 'paid')
})

test('calls that close their operation wait neither for themselves nor for each other', async () => {
  const checkout = new MemoryClient().operation('checkout', ({ step }) => step('close', () => checkout.close()), { timeout: '5s' })
  await Promise.all(['a', 'b'].map(key => checkout(key, {}, ann)))
})

test('close gives up 30 seconds after the longest timeout', async t => {
  const [warnings, started, gate] = [[], deferred(), deferred()]
  const client = new MemoryClient({ log: { ...log, warn: message => warnings.push(message) } })
  const checkout = client.operation('checkout', ({ step }) => step('slow', () => started.resolve() ?? gate, { timeout: '1m' }), { timeout: '5s' })
  const result = checkout('k', {}, ann)
  await started
  let now = 0
  t.mock.method(performance, 'now', () => now)
  t.mock.method(globalThis, 'setTimeout', (fire, ms) => { now += ms; fire() })
  await checkout.close()
  t.mock.restoreAll()
  gate.resolve()
  await result
  assert.equal(now, 90_000)
  assert.match(String(warnings), /"checkout" with the key "k" is still running/)
})
