// Plays a payment provider that also sends receipts. It does not look for duplicates: every POST is a new charge or
// receipt, and takes effect even if its caller has disconnected. GET lists them, and ?key= or ?order= selects some.
import { setTimeout as sleep } from 'node:timers/promises'
import express from 'express'

/** @type {Record<'charges' | 'receipts', { key: string, order: string }[]>} */
const ledger = { charges: [], receipts: [] }

const app = express()
app.use(express.json())

app.post('/charges', async (req, res) => {
  await sleep(20) // The bank takes its time.
  const { key, order, card, amount } = req.body
  const charge = { id: `ch_${ledger.charges.length + 1}`, key, order, amount, paid: card !== 'declined' }
  ledger.charges.push(charge)
  if (card === 'interrupted') req.socket.destroy() // The card is charged, but the response is lost.
  else res.status(201).json(charge)
})

app.post('/receipts', (req, res) => {
  ledger.receipts.push(req.body)
  res.status(201).json(req.body)
})

for (const [name, entries] of Object.entries(ledger)) {
  app.get(`/${name}`, ({ query }, res) => {
    res.json(entries.filter(({ key, order }) => key === (query.key ?? key) && order === (query.order ?? order)))
  })
}

app.listen(Number(new URL(process.env.PROVIDER ?? 'http://127.0.0.1:4000').port), '127.0.0.1')
