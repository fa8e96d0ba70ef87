// Sells tickets for prepaid credit. If the process dies after the payment, the next one sends the ticket.
import { DatabaseSync } from 'node:sqlite'
import { serve } from '@hono/node-server'
import { Hono } from 'hono'
import { Client, errorResponse } from 'onced'

const { PORT = '3000', LEASE = '10', CRASH } = process.env
const customers = new Map([['Bearer alice-token', 'alice']]) // plays your authentication
const price = 30

const db = new DatabaseSync('tickets.db')
db.exec(`
  CREATE TABLE IF NOT EXISTS accounts (name TEXT PRIMARY KEY, credit INTEGER NOT NULL);
  CREATE TABLE IF NOT EXISTS payments (key TEXT PRIMARY KEY, paid INTEGER NOT NULL);
  INSERT OR IGNORE INTO accounts VALUES ('alice', 100)`)

const buy = new Client().operation('tickets/buy', async ({ step, account }, /** @type {{ show: string }} */ { show }) => {
  const { paid } = await step('payment', ({ key, signal }) => pay(account, key, signal), { lookup: ({ key }) => findPayment(key) })
  if (paid) await step('ticket', () => console.log('sent a ticket:', JSON.stringify({ account, show })), { onLapse: 'retry' })
  return { show, paid }
}, { timeout: '5s', lease: `${LEASE}s` })

/**
 * Commits the step's key together with its writes, so that the row exists exactly if the step has happened.
 * @type {(account: string, key: string, signal: AbortSignal) => { paid: boolean }}
 */
function pay(account, key, signal) {
  signal.throwIfAborted()
  db.exec('BEGIN IMMEDIATE')
  try {
    const { changes } = db.prepare('UPDATE accounts SET credit = credit - ? WHERE name = ? AND credit >= ?').run(price, account, price)
    db.prepare('INSERT INTO payments VALUES (?, ?)').run(key, changes)
    db.exec('COMMIT')
    if (CRASH) process.kill(process.pid, 'SIGKILL') // for the demonstration in the README
    return { paid: changes > 0 }
  } catch (error) {
    db.exec('ROLLBACK')
    throw error
  }
}

/** @type {(key: string) => { paid: boolean } | null} */
function findPayment(key) {
  const row = db.prepare('SELECT paid FROM payments WHERE key = ?').get(key)
  return row ? { paid: Boolean(row.paid) } : null // null means that the step has not happened
}

const app = new Hono()

app.post('/shows/:show/tickets', async (c) => {
  const account = customers.get(c.req.header('Authorization') ?? '')
  try {
    const ticket = await buy(c.req.header('Idempotency-Key'), { show: c.req.param('show') }, { account })
    return c.json(ticket, ticket.paid ? 201 : 402, { 'Idempotency-Replayed': 'false' }) // tells fetchOnce that this is final
  } catch (error) {
    return errorResponse(error)
  }
})

const server = serve({ fetch: app.fetch, hostname: '127.0.0.1', port: Number(PORT) }, ({ port }) => {
  console.log(`listening on 127.0.0.1:${port}`)
})

process.once('SIGTERM', () => server.close(async () => {
  await buy.close() // waits for resumes, and for calls whose customer has left
  process.exit()
}))
