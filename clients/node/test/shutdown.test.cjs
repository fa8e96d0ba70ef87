// Stops services while a charge is running, and checks what becomes of its key.
'use strict'

const assert = require('node:assert/strict')
const { fork } = require('node:child_process')
const { once } = require('node:events')
const net = require('node:net')
const path = require('node:path')
const { after, before, test } = require('node:test')
const { Client, onced } = require('../onced.cjs')
const {
  charge, deferred, delayNode, finalState, listen, readState, send, sendAndLeave, startNode,
} = require('./helper.cjs')

const timeout = 30_000
let node, client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url })
})
after(() => node.stop())

const stateOf = key => readState(client, key)

async function startService(t, { ON_SIGTERM = '', ONCED_NODES = node.url }) {
  const env = { ...process.env, ON_SIGTERM, ONCED_NODES }
  const service = fork(path.join(__dirname, 'service.cjs'), { env, stdio: 'ignore' })
  t.after(() => service.kill('SIGKILL'))
  const [url] = await once(service, 'message')
  return { service, url, exited: once(service, 'exit') }
}

/** Starts a service and a charge. Returns when the handler of the charge runs. */
async function startCharge(t, key, ON_SIGTERM) {
  const { service, url, exited } = await startService(t, { ON_SIGTERM })
  const started = once(service, 'message')
  const response = send(url, charge(key)).then(({ body }) => String(body), error => error.code)
  await started
  return { service, url, response, exited }
}

test('a signal ends the process after the running charge', { timeout }, async t => {
  for (const signal of ['SIGTERM', 'SIGINT']) {
    const { service, url, response, exited } = await startCharge(t, signal)
    service.kill(signal)
    while ((await send(url, charge('quick'))).status !== 503); // New charges are refused.
    service.send('finish')
    assert.equal(await response, 'charged')
    assert.deepEqual(await exited, [null, signal])
    assert.equal(await stateOf(signal), 'completed')
  }
})

test('a signal is not lost when it arrives as the last operation ends', { timeout }, async t => {
  const { url, exited } = await startService(t, {})
  assert.equal((await send(url, charge('quick-signal', '{}', { Signal: 'SIGTERM' }))).status, 200)
  assert.deepEqual(await exited, [null, 'SIGTERM'])
})

test('every signal under traffic ends the process', { timeout: 120_000 }, async t => {
  const stopOne = async round => {
    const { service, url, exited } = await startService(t, {})
    const keys = []
    const sendAll = async sender => {
      for (let i = 0; ; i++) {
        const key = `quick-${round}-${sender}-${i}`
        keys.push(key)
        if (!await send(url, charge(key)).catch(() => false)) return
        if (sender === 0 && i === round % 3) setTimeout(() => service.kill(), round % 5)
      }
    }
    await Promise.all([0, 1].map(sendAll))
    assert.deepEqual(await exited, [null, 'SIGTERM'])
    for (const key of keys) assert.match(await stateOf(key), /completed|key_not_found/)
  }
  for (let round = 0; round < 24; round += 4) await Promise.all([0, 1, 2, 3].map(i => stopOne(round + i)))
})

test('a listener that is added after the first charge handles the signal', { timeout }, async t => {
  const { service, url, exited } = await startService(t, {})
  await send(url, charge('quick-before-listener'))
  service.send('listen')
  await once(service, 'message')
  service.kill()
  assert.deepEqual(await exited, [8, null])
})

test('server.close waits for a charge without a client, but only for its timeout', { timeout }, async t => {
  const started = deferred()
  const middleware = onced({ account: 'shared', nodes: node.url, timeout: '300ms', log: { warn() {}, error() {} } })
  const service = await listen((req, res) => middleware(req, res, started.resolve), t)
  await sendAndLeave(service, charge('never'), started)
  await new Promise(resolve => service.server.close(resolve))
  assert.equal(await finalState(client, 'never'), 'unknown')
})

test('server.close waits until an outcome is recorded', { timeout }, async t => {
  const { url: nodes, delayed, proceed } = await delayNode(t, node, 'complete')
  const middleware = onced({ account: 'shared', nodes })
  const service = await listen((req, res) => middleware(req, res, () => res.end()), t)
  await sendAndLeave(service, charge('recording'), delayed)
  let isClosed = false
  const closed = service.close().then(() => { isClosed = true })
  assert.equal(await stateOf('recording'), 'in_progress')
  assert.equal(isClosed, false)
  proceed()
  await closed
  assert.equal(await stateOf('recording'), 'completed')
})

test('a later signal ends the process immediately, and the outcome is unknown', { timeout }, async t => {
  const { service, url, exited } = await startCharge(t, 'second')
  service.kill('SIGTERM')
  while ((await send(url, charge('quick'))).status !== 503);
  const repeating = setInterval(() => service.kill('SIGTERM'), 100)
  t.after(() => clearInterval(repeating))
  assert.deepEqual(await exited, [143, null])
  assert.equal(await stateOf('second'), 'unknown')
})

test('a signal does not wait for a client that has left before its second response', { timeout }, async t => {
  const { service, url, exited } = await startService(t, {})
  const started = once(service, 'message')
  const socket = net.connect(new URL(url).port, '127.0.0.1')
  for (const key of ['pipelined', 'quick-pipelined']) {
    socket.write(`POST / HTTP/1.1\r\nHost: a\r\nIdempotency-Key: ${key}\r\nContent-Length: 0\r\n\r\n`)
  }
  await started
  while (await stateOf('quick-pipelined') !== 'completed');
  socket.destroy()
  service.send('finish')
  while (await stateOf('pipelined') !== 'completed');
  service.kill()
  assert.deepEqual(await exited, [null, 'SIGTERM'])
})

test('a service that closes its server finishes the running charge', { timeout }, async t => {
  const { service, response, exited } = await startCharge(t, 'close', 'close')
  service.kill('SIGTERM')
  service.send('finish')
  assert.equal(await response, 'charged')
  assert.deepEqual(await exited, [7, null])
  assert.equal(await stateOf('close'), 'completed')
})

test('the outcome is unknown if the service exits or fails during a charge', { timeout }, async t => {
  for (const [message, code] of [['SIGTERM', 7], ['exit', 7], ['throw', 1]]) {
    const key = 'stop-' + message
    const { service, exited } = await startCharge(t, key, 'exit')
    if (message === 'SIGTERM') service.kill()
    else service.send(message)
    assert.deepEqual(await exited, [code, null])
    const { state, unknown_reason: reason } = await client.get(key)
    assert.deepEqual([state, reason], ['unknown', 'the process ended before the operation'])
  }
})

test('a response that is not stored yet is stored when the process exits', { timeout }, async t => {
  const { url: ONCED_NODES, delayed } = await delayNode(t, node, 'complete')
  const { service, url, exited } = await startService(t, { ONCED_NODES })
  const started = once(service, 'message')
  send(url, charge('late')).catch(() => {})
  await started
  service.send('finish')
  await delayed
  service.send('exit')
  await exited
  assert.equal((await client.get('late')).response.body, 'charged')
})

test('a key whose charge has not started is released when the process exits', { timeout }, async t => {
  const { url: ONCED_NODES, delayed } = await delayNode(t, node, 'reserve')
  const { service, url, exited } = await startService(t, { ONCED_NODES, ON_SIGTERM: 'exit' })
  send(url, charge('early')).catch(() => {})
  await delayed
  assert.equal(await stateOf('early'), 'in_progress')
  service.kill('SIGTERM')
  await exited
  assert.equal(await stateOf('early'), 'key_not_found')
})
