// A checkout with three steps. If it is interrupted, a retry resumes it at the right step.
import express from 'express'
import pg from 'pg'
import { onced } from '../../clients/node/onced.cjs'

/** @typedef {{ id: string, item: string, card: string, amount: number }} Order */
/** @typedef {{ id: string, paid: boolean }} Charge */

const { DATABASE_URL, PROVIDER = 'http://127.0.0.1:4000', PORT = '3000', LEASE = '10', TIMEOUT = '30' } = process.env

// These limits keep an insert from taking effect after TIMEOUT, when its lookup may have found nothing.
const db = new pg.Pool({ connectionString: DATABASE_URL, connectionTimeoutMillis: 1000, statement_timeout: 1000 })
db.on('error', console.error)

const customers = new Map([['Bearer alice-token', 'alice']]) // plays your authentication
const once = onced({
  account: (/** @type {express.Request} */ req) => customers.get(req.get('Authorization') ?? ''),
  scope: 'checkout',
  steps: true,
  pays: { order: (req) => req.body?.id, lookup: (id, { signal }) => paymentStatus(id, signal), proof: true },
  lease: `${LEASE}s`, // how long a crash goes unnoticed
  timeout: `${TIMEOUT}s`, // by then, a step has taken effect, or it never will
})

const app = express()

app.post('/checkout', express.json(), once, async (req, res) => {
  const order = req.body
  if (!isOrder(order)) return res.status(422).json({ error: 'an order needs an id, an item, a card, and an amount' })
  const { step } = /** @type {import('../../clients/node/onced.cjs').OperationReservation} */ (req.onced)

  const hold = await step('stock', ({ key }) => holdStock(order, key), { lookup: ({ key }) => findHold(key) })

  // A declined card is a result, not an error. It is stored, so every retry takes the same branch.
  const charge = await step('charge', ({ key, signal }) => chargeCard(order, key, signal), {
    lookup: ({ key, signal }) => findCharge(key, signal),
  })
  if (!charge.paid) return res.status(402).json({ hold, charge: charge.id })

  // A second receipt does no harm, so this step needs no lookup.
  await step('receipt', ({ key, signal }) => call('/receipts', signal, { key, order: order.id, charge: charge.id }), {
    onLapse: 'retry',
  })
  res.status(201).json({ hold, charge: charge.id })
})

app.listen(Number(PORT), '127.0.0.1')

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

/** @type {(key: string) => Promise<number | null>} */
async function findHold(key) {
  const { rows } = await db.query('SELECT id FROM holds WHERE key = $1', [key])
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
