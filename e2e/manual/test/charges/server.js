// A payment service without any protection of its own: every request that reaches POST /charge is
// a new charge. The gateway in front of it makes each charge happen once.
import express from 'express'

const app = express()
app.use(express.json())

// Your service would keep its charges in a database. This example loses them when it restarts. The
// lookup then reports that they never happened.
const charges = new Map()

// An error before notExecuted leaves the key free. An error after it leaves the outcome unknown.
app.post('/charge', checkOrder, notExecuted, charge)

// Does everything that comes before the charge.
function checkOrder(req, res, next) {
  const digits = req.body.card.slice(-4) // a TypeError if the card is missing
  console.log(`charging ${req.body.amount} to the card that ends in ${digits}`)
  next()
}

// Tells the gateway that the failed request had no effect.
function notExecuted(error, req, res, next) {
  res.set('Onced-Outcome', 'not-executed')
  next(error)
}

function charge(req, res) {
  const charge = { id: `ch_${charges.size + 1}`, amount: req.body.amount }
  charges.set(operation(req, req.get('Idempotency-Key')), charge)

  const to = req.body.email.toLowerCase() // a TypeError if the address is missing
  console.log(`${charge.id}: sending a receipt to ${to}`)
  res.status(201).json(charge)
}

// The gateway calls this route if it does not know whether a charge happened.
app.get('/charges/:key', (req, res) => {
  const charge = charges.get(operation(req, req.params.key))
  if (charge) return res.set('Onced-Original-Status', '201').json(charge)
  res.set('Onced-Outcome', 'not-executed').status(404).json({ error: 'no such charge' })
})

// operation identifies a charge: two accounts can use the same key.
function operation(req, key) {
  return JSON.stringify([req.get('X-Account'), key])
}

const port = process.env.PORT || 3000
app.listen(port, '127.0.0.1', () => console.log(`listening on http://127.0.0.1:${port}`))
