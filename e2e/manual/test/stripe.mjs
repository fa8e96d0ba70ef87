// The scenarios of TestStripeRecipe. server.mjs and schema.sql are from docs/recipes.md.
import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { StripeMock } from './stripe-mock.mjs'

let stripe, order // of the running scenario
const db = new pg.Pool({ connectionString: process.env.DATABASE_URL })
await db.query(readFileSync('schema.sql', 'utf8'))
const mock = createServer((req, res) => stripe.serve(req, res))
await once(mock.listen(0, '127.0.0.1'), 'listening')

/** Starts the recipe with other options for its middleware. */
async function start(options) {
  const env = { ...process.env, STRIPE_KEY: 'sk_test_mock', MOCK_PORT: mock.address().port, OPTIONS: JSON.stringify(options) }
  const child = fork('server.mjs', { env })
  const [port] = await once(child, 'message')
  return { port, kill: () => child.kill('SIGKILL') && once(child, 'exit') }
}

const shop = await start({})
after(async () => {
  await Promise.all([shop.kill(), db.end()])
  mock.close().closeAllConnections()
})

async function click(card, { key = randomUUID(), service = shop, token = 'alice-token' } = {}) {
  const response = await fetch(`http://127.0.0.1:${service.port}/orders/${order}/pay`, {
    method: 'POST', body: JSON.stringify({ payment_method: card }),
    headers: { 'Content-Type': 'application/json', Authorization: `Bearer ${token}`, 'Idempotency-Key': key },
  })
  const { code = response.status, retry } = await response.json().catch(() => ({}))
  return { code, retry }
}

const expect = async (card, code, options) => assert.equal((await click(card, options)).code, code)
const setAmount = amount => db.query('UPDATE orders SET amount = $1 WHERE id = $2', [amount, order])

/** Repeats a payment while the responses advise that, and returns the last code. */
async function persist(key, service) {
  for (;; await sleep(100)) {
    const { code, retry } = await click('pm_visa', { key, service })
    if (retry !== 'same_key') return code
  }
}

/** Runs a test, after which its order must have exactly one charge, with the right amount, that the table names. */
function scenario(name, run) {
  test(name, { timeout: 60_000 }, async t => {
    [stripe, order] = [new StripeMock(), randomUUID()]
    await db.query("INSERT INTO orders VALUES ($1, 'alice', 1299)", [order])
    await run(t)
    await expect('pm_visa', 'guard_already_done')
    const charges = stripe.intents.filter(({ status }) => status === 'succeeded')
    const { rows } = await db.query('SELECT id, amount, intent FROM orders WHERE id = $1', [order])
    assert.deepEqual(charges.map(({ id, amount, metadata }) => ({ id: metadata.order, amount, intent: id })), rows)
  })
}

scenario('only the owner pays, and a retry is a replay', async () => {
  await expect('pm_visa', 404, { token: 'other' })
  for (let i = 0; i < 2; i++) await expect('pm_visa', 201, { key: 'first' })
  assert.deepEqual(stripe.intents.map(intent => intent.metadata.onced_key), ['first'])
})

scenario('many tabs', () => Promise.all(Array.from({ length: 8 }, () => persist(randomUUID()))))

scenario('an invalid card, a decline, and added funds', async () => {
  await expect('pm_mistyped', 402)
  await expect('pm_empty', 402, { key: order })
  stripe.cards.pm_empty = 'succeeded'
  await expect('pm_empty', 402, { key: order })
  await expect('pm_empty', 201)
})

scenario('the cart changes after a decline, and during an attempt', async () => {
  await expect('pm_empty', 402)
  await setAmount(500)
  stripe.hooks['after create'] = () => setAmount(700)
  await expect('pm_visa', 409)
  await expect('pm_visa', 201)
})

scenario('an open check is left alone for 15 minutes', async () => {
  await expect('pm_check', 202)
  stripe.intents[0].created -= 14 * 60
  await expect('pm_visa', 'guard_in_progress')
  stripe.finish(stripe.intents[0])
})

scenario('a payment that is processing is never canceled', async () => {
  await expect('pm_slow', 202)
  stripe.intents[0].created = 0
  await expect('pm_visa', 'guard_in_progress')
  stripe.intents[0].status = 'succeeded'
})

for (const [how, end] of Object.entries({
  failed: intent => { intent.status = 'requires_payment_method' },
  abandoned: intent => { intent.created -= 15 * 60 + 1 },
})) {
  scenario(`a check is ${how}, and its tab tries to pay after another card`, async () => {
    await expect('pm_check', 202)
    end(stripe.intents[0])
    await expect('pm_visa', 201)
    stripe.finish(stripe.intents[0])
  })

  scenario(`a check is ${how}, but its tab pays just before the cancellation`, async () => {
    await expect('pm_check', 202)
    end(stripe.intents[0])
    stripe.hooks['before cancel'] = () => stripe.finish(stripe.intents[0])
    assert.equal(await persist(randomUUID()), 'guard_already_done')
  })
}

scenario('the response to the charge is lost', async () => {
  stripe.hooks['after confirm'] = () => 'drop'
  await expect('pm_visa', 201)
})

const shortLimits = { timeout: '1s', lease: '1s' }

for (const point of ['after cancel', 'after create', 'before confirm', 'after confirm']) {
  scenario(`a crash ${point}`, async () => {
    await expect('pm_empty', 402)
    const service = await start(shortLimits)
    stripe.hooks[point] = () => service.kill().then(() => 'drop')
    await assert.rejects(persist(order, service), /fetch failed/)
    assert.equal(await persist(order), point === 'after confirm' ? 'guard_already_done' : 201)
  })
}

for (const point of ['after create', 'before confirm']) {
  scenario(`an attempt stalls ${point} until another one has paid`, async t => {
    const service = await start(shortLimits)
    t.after(service.kill)
    let other
    stripe.hooks[point] = () => other = persist(randomUUID())
    await persist(order, service)
    await other
  })
}
