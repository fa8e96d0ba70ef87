// A shop without any protection of its own: every request that reaches its payment route is a new
// charge. The gateway in front of it lets each order be paid once.
import express from 'express'

const app = express()
app.use(express.json())

/** @type {{ id: string, order: string, amount: number }[]} plays your payment provider, until a restart */
const charges = []

app.post('/orders/:order/pay', (req, res) => {
  const { card, amount, email } = req.body ?? {}
  if (card !== '4242424242424242') return res.status(402).json({ error: 'the card was declined' })

  const charge = { id: `ch_${charges.length + 1}`, order: req.params.order, amount }
  charges.push(charge)

  const to = email.toLowerCase() // a TypeError if the address is missing
  console.log(`${charge.id}: sending a receipt to ${to}`)
  res.status(201).json(charge)
})

// The gateway calls this route before each attempt to pay.
app.get('/orders/:order/payment', (req, res) => {
  res.json({ status: charges.some(charge => charge.order === req.params.order) ? 'paid' : 'unpaid' })
})

const port = Number(process.env.PORT || 3000)
app.listen(port, '127.0.0.1', () => console.log(`listening on http://127.0.0.1:${port}`))
