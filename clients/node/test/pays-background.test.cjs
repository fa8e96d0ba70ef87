// Tests the lookups of orders in the background against a real node.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { after, before, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { Client, onced } = require('../src/index.cjs')
const { startNode } = require('./helper.cjs')

let node, client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url, log: { warn() {}, error() {} } })
})
after(async () => {
  await client.close()
  await node.stop()
})

const crash = () => { throw new Error('crash') }
const unpaid = () => 'unpaid'

/** Interrupts a payment, and returns a function that waits until its outcome is known. */
async function interrupt(pays, place) {
  const key = randomUUID()
  await assert.rejects(client.once(key, crash, { timeout: '200ms', ...place, pays: { lookup: unpaid, ...pays } }), /crash/)
  const read = () => client.get(key, place).then(record => record?.order_status ?? record?.state ?? 'unused', () => 'unused')
  return async () => {
    while (await read() === 'unknown') await sleep(50)
    return read()
  }
}

test('the lookup gets the order with its types, and the account', { timeout: 60_000 }, async t => {
  const [lookupName, seen] = [randomUUID(), []]
  const lookup = (order, { account }) => seen.push([order, account]) && 'paid'
  t.after(client.lookUpOrders({ lookup, lookupName }).close)
  for (const order of [7, 'A/7', 2n ** 70n, ['shop', 8]]) {
    const settled = await interrupt({ order, lookupName }, { account: 'Zoë Müller', scope: 'jobs' })
    assert.equal(await settled(), 'paid')
    assert.deepEqual(seen.pop(), [order, 'Zoë Müller'])
  }
})

test('each kind of order has its own lookup, and unpaid frees a key with proof', { timeout: 60_000 }, async t => {
  const [lookupName, order] = [randomUUID(), randomUUID()]
  t.after(client.lookUpOrders({ lookup: () => 'paid', lookupName }).close)
  t.after(client.lookUpOrders({ lookup: unpaid, lookupName, name: 'refund', proof: true }).close)
  const payment = await interrupt({ order, lookupName, proof: true })
  const refund = await interrupt({ order, lookupName, name: 'refund', proof: true })
  assert.deepEqual([await payment(), await refund()], ['paid', 'unused'])
})

test('mistakes with lookupName are refused', async () => {
  const pays = { order: req => req.params.order, lookup: unpaid, lookupName: randomUUID() }
  const start = other => onced({ account: 'shared', client, timeout: '1s', routes: { 'POST /a/:order': { pays }, 'POST /b/:order': { pays: other } } })
  await start({ ...pays }).close()
  assert.throws(() => start({ ...pays, lookup: () => 'paid' }), /another function already has the lookup name/)
  assert.throws(() => client.lookUpOrders({ lookup: unpaid }), /pays.lookupName/)
  assert.throws(() => client.operation('checkout', () => {}, { timeout: '1s', pays }), /pays has no field lookupName/)
})
