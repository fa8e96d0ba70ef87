// Pays one order at the provider, and prints the receipt.
import { Client } from 'onced'

const client = new Client()
console.log(await client.once('node', async () => {
  const response = await fetch(`${process.env.PROVIDER}/charge`,
    { method: 'POST', headers: { 'Idempotency-Key': 'node' }, body: '{"order":"node","amount":1299}' })
  return response.text()
}))
await client.close()
