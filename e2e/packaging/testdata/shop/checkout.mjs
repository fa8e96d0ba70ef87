// The shop's operation. The file in LEDGER stands for a provider that accepts every charge, and for the database.
import { appendFileSync, readFileSync } from 'node:fs'
import { Client, errorResponse } from 'onced'

const has = line => readFileSync(process.env.LEDGER, 'utf8').split('\n').includes(line)
const record = line => appendFileSync(process.env.LEDGER, `${line}\n`)

const checkout = new Client().operation('shop/checkout', async ({ step }, { order }) => {
  await step('charge', () => {
    record(`charged ${order}`)
    if (order === 'crash') process.kill(process.pid, 'SIGKILL')
    return 'ch_1'
  }, { pays: true, lookup: () => has(`charged ${order}`) ? 'ch_1' : null })
  await step('ship', () => record(`shipped ${order}`), { onLapse: 'retry' })
  return 'by mail'
}, {
  lease: '3s',
  timeout: '30s',
  pays: { order: cart => cart.order, lookup: order => has(`charged ${order}`) ? 'paid' : 'unpaid', proof: true },
})

export function POST(request) {
  const { key, order } = Object.fromEntries(new URL(request.url, 'http://127.0.0.1').searchParams)
  return checkout(key, { order }, { account: 'ann' }).then(result => new Response(result), errorResponse)
}
