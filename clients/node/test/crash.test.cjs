// Tests lookups and steps in processes that are killed, stopped, or finished.
'use strict'

const assert = require('node:assert/strict')
const { execFile, fork } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const { once } = require('node:events')
const { after, before, describe, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { promisify } = require('node:util')
const { Client } = require('../onced.cjs')
const { charge, deferred, delayNode, listen, readState, send, startNode } = require('./helper.cjs')

/** Runs a program that has the exports of onced.cjs, and returns when it has ended by itself. */
function runProgram(code) {
  const head = `const { Client, onced } = require(${JSON.stringify(require.resolve('../onced.cjs'))})\n`
  const run = promisify(execFile)(process.execPath, ['-e', head + code])
  return Object.assign(run.then(({ stdout }) => stdout), { child: run.child })
}

describe('processes', { concurrency: true, timeout: 180_000 }, () => {
  let node, client
  before(async () => {
    node = await startNode()
    client = new Client({ nodes: node.url })
  })
  after(() => client.close().then(node.stop))

  /** Starts shop.cjs. provider returns the result of each of its calls, or undefined to leave it waiting. */
  async function startShop(t, env, provider) {
    const child = fork(require.resolve('./shop.cjs'), { env: { ONCED_NODES: node.url, LEASE: '2s', ...env }, execArgv: [] })
    const ended = once(child, 'exit')
    t.after(() => child.kill('SIGKILL'))
    const url = deferred()
    child.on('message', async message => {
      if (message.url) return url.resolve(message.url)
      const result = await provider(message, child)
      if (result !== undefined) child.send({ ...message, result }, () => {})
    })
    return { url: await url, child, ended }
  }

  /** Repeats a request as its advice says. Returns undefined if the service dies. */
  async function retry({ url }, request) {
    for (;;) {
      const response = await send(url, request).catch(() => {})
      if (!response || response.status < 400 || JSON.parse(response.body).retry !== 'same_key') return response
      await sleep(200)
    }
  }

  test('after a restart, only the same service looks a key up, and without a retry', async t => {
    const [key, NAME] = [randomUUID(), randomUUID()]
    const calls = []
    const provider = who => ({ call, key }, child) => {
      calls.push([who, call, key])
      if (call === 'charge') child.kill('SIGKILL')
      else return who === 'other' ? null : { status: 201, body: { id: 'ch_1' } }
    }
    const [first] = await Promise.all([startShop(t, { NAME }, provider('first')), startShop(t, { NAME: 'other' }, provider('other'))])
    assert.equal(await retry(first, charge(key)), undefined)
    const second = await startShop(t, { NAME }, provider('second'))
    while (await readState(client, key) !== 'completed') await sleep(100)
    assert.equal(String((await send(second.url, charge(key))).body), '{"id":"ch_1"}')
    assert.deepEqual([...new Set(calls.map(String))], [`first,charge,${key}`, `second,find,${key}`])
  })

  test('a checkout that is killed in a step resumes there', async t => {
    const request = { ...charge(randomUUID()), path: '/checkout' }
    const calls = [], charged = new Set()
    const provider = ({ call, key }, child) => {
      if (call === 'find') return charged.has(key) ? 'found' : null
      calls.push(call)
      if (call !== 'charge') return call
      charged.add(key)
      child.kill('SIGKILL')
    }
    assert.equal(await retry(await startShop(t, { NAME: 'checkout' }, provider), request), undefined)
    const response = await retry(await startShop(t, { NAME: 'checkout' }, provider), request)
    assert.deepEqual(JSON.parse(response.body), ['stock', 'found', 'receipt'])
    assert.deepEqual(calls, ['stock', 'charge', 'receipt'])
  })

  test('after SIGTERM, a running checkout finishes its steps', async t => {
    const shop = await startShop(t, { NAME: 'stopping', LEASE: '1m' }, async ({ call }, child) => {
      if (call !== 'stock') return call
      child.kill('SIGTERM')
      // A request for the running key is refused with 409 until the signal has arrived.
      while ((await send(shop.url, request)).status !== 503);
      return call
    })
    const request = { ...charge(randomUUID()), path: '/checkout' }
    assert.deepEqual(JSON.parse((await send(shop.url, request)).body), ['stock', 'charge', 'receipt'])
    assert.deepEqual(await shop.ended, [null, 'SIGTERM'])
  })

  test('a process that exits does not store an error as the result', async t => {
    const key = randomUUID()
    const proxy = await delayNode(t, node, 'complete')
    const program = runProgram(`
      const protect = onced({ account: 'shared', nodes: '${proxy.url}' })
      const server = require('node:http').createServer((req, res) => protect(req, res, () => res.writeHead(500).end()))
      server.listen(0, '127.0.0.1', () => {
        require('node:http').request({ host: '127.0.0.1', port: server.address().port, method: 'POST', headers: { 'Idempotency-Key': '${key}' } }).end()
      })
      process.stdin.on('data', () => process.exit())`)
    await proxy.delayed
    program.child.stdin.write('exit')
    await program
    assert.notEqual(await readState(client, key), 'completed')
  })

  test('background lookups do not keep a process alive', async t => {
    for (const hangsAt of ['/readyz', '/v1/lookups']) {
      let program
      const hanging = await listen((req, res) => {
        if (req.url === hangsAt) program.child.stdin.end()
        else res.writeHead(200, { 'onced-cluster': 'a'.repeat(32), 'onced-members': 3 }).end('{}')
      }, t)
      // While standard input is open, the process stays.
      program = runProgram(`
        onced({ account: 'shared', nodes: '${hanging.url}', timeout: '1s', lookupName: 'shop', lookup: () => null })
        process.stdin.resume().on('close', () => setImmediate(() => {
          console.log(process.getActiveResourcesInfo().filter(name => /TCP|Timeout/.test(name)).join())
        }))`)
      assert.equal(await program, '\n')
    }
  })
})
