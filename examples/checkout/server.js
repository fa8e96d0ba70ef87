// A checkout with four steps. If it is interrupted, any instance of the service finishes it.
import express from 'express'
import pg from 'pg'
import { Client, OncedError, errorResponse } from 'onced'

/** @typedef {{ id: string, item: string, card: string, amount: number }} Order */
/** @typedef {{ id: string, paid: boolean }} Charge */

const { DATABASE_URL, PROVIDER = 'http://127.0.0.1:4000', PORT = '3000', LEASE = '10', TIMEOUT = '30' } = process.env

// These limits keep an insert from taking effect after TIMEOUT, when its lookup may have found nothing.
const db = new pg.Pool({ connectionString: DATABASE_URL, connectionTimeoutMillis: 1000, statement_timeout: 1000 })
db.on('error', console.error)

const customers = new Map([['Bearer alice-token', 'alice']]) // plays your authentication

const checkout = new Client().operation('shop/checkout', async ({ step }, /** @type {Order} */ order) => {
  const hold = await step('stock', ({ key }) => holdStock(order, key), { lookup: ({ key }) => findRow('holds', key) })
  const undo = () => step('free', () => freeStock(hold), { onLapse: 'retry' })

  // A declined card is a result, not an error. It is stored, so every attempt takes the same branch.
  const charge = await step('charge', ({ key, signal }) => chargeCard(order, key, signal), {
    pays: true,
    lookup: ({ key, signal }) => findCharge(key, signal),
  }).catch(async (error) => {
    if (error instanceof OncedError && error.code === 'payment_canceled') await undo()
    throw error
  })

  if (charge.paid) {
    await step('order', ({ key }) => createOrder(order, charge, key), { lookup: ({ key }) => findRow('orders', key) })
    // A second receipt does no harm, so this step needs no lookup.
    await step('receipt', ({ key, signal }) => call('/receipts', signal, { key, order: order.id, charge: charge.id }), {
      onLapse: 'retry',
    })
  } else {
    await undo()
  }
  return { hold, charge: charge.id, paid: charge.paid }
}, {
  scope: 'checkout',
  pays: { order: (order) => order.id, lookup: (id, { signal }) => paymentStatus(id, signal), proof: true },
  declined: ({ paid }) => !paid,
  lease: `${LEASE}s`, // how long a crash goes unnoticed
  timeout: `${TIMEOUT}s`, // by then, a step has taken effect, or it never will
})

const app = express()

app.post('/checkout', express.json(), async (req, res) => {
  res.set('Idempotency-Replayed', 'false') // Without this header, fetchOnce takes the route for unprotected.
  if (!isOrder(req.body)) return res.status(422).json({ error: 'an order needs an id, an item, a card, and an amount' })
  const account = customers.get(req.get('Authorization') ?? '')
  try {
    const { hold, charge, paid } = await checkout(req.get('Idempotency-Key'), req.body, { account })
    res.status(paid ? 201 : 402).json({ hold, charge })
  } catch (error) {
    const problem = errorResponse(error)
    res.status(problem.status).set(Object.fromEntries(problem.headers)).send(await problem.text())
  }
})

const server = app.listen(Number(PORT), '127.0.0.1')

process.once('SIGTERM', () => server.close(async () => {
  await checkout.close() // waits for resumes, and for calls whose customer has left
  process.exit()
}))

/** @type {(body: Partial<Order> | undefined) => body is Order} */
function isOrder(body) {
  return [body?.id, body?.item, body?.card].every((text) => typeof text === 'string') && Number.isInteger(body?.amount)
}

/** @type {(order: Order, key: string) => Promise<number>} */
async function holdStock(order, key) {
  const insert = 'INSERT INTO holds (key, order_id, item) VALUES ($1, $2, $3) RETURNING id'
  const { rows } = await db.query(insert, [key, order.id, order.item])
  return rows[0].id
}

/** @type {(hold: number) => Promise<void>} */
async function freeStock(hold) {
  await db.query('DELETE FROM holds WHERE id = $1', [hold])
}

/** @type {(order: Order, charge: Charge, key: string) => Promise<number>} */
async function createOrder(order, charge, key) {
  const insert = 'INSERT INTO orders (key, order_id, charge) VALUES ($1, $2, $3) RETURNING id'
  const { rows } = await db.query(insert, [key, order.id, charge.id])
  return rows[0].id
}

/** @type {(table: 'holds' | 'orders', key: string) => Promise<number | null>} */
async function findRow(table, key) {
  const { rows } = await db.query(`SELECT id FROM ${table} WHERE key = $1`, [key])
  return rows[0]?.id ?? null // null means that the step has not happened
}

/** @type {(order: Order, key: string, signal: AbortSignal) => Promise<Charge>} */
function chargeCard(order, key, signal) {
  return call('/charges', signal, { key, order: order.id, card: order.card, amount: order.amount })
}

/** @type {(key: string, signal: AbortSignal) => Promise<Charge | null>} */
async function findCharge(key, signal) {
  const [charge = null] = await call(`/charges?key=${key}`, signal)
  return charge
}

/** @type {(id: string, signal: AbortSignal) => Promise<'paid' | 'unpaid'>} */
async function paymentStatus(id, signal) {
  /** @type {Charge[]} */
  const charges = await call(`/charges?order=${encodeURIComponent(id)}`, signal)
  return charges.some((charge) => charge.paid) ? 'paid' : 'unpaid'
}

/**
 * Calls the provider: with POST if there is a body, and otherwise with GET.
 * @type {(path: string, signal: AbortSignal, body?: object) => Promise<any>}
 */
async function call(path, signal, body) {
  const post = body && { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) }
  const response = await fetch(PROVIDER + path, { signal, ...post })
  if (!response.ok) throw new Error(`the provider responded with status ${response.status}`)
  return response.json()
}
