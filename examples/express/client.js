// Pays for an order. If the connection breaks or the service fails, it sends the payment again with the same key.
import { randomUUID } from 'node:crypto'
import { fetchOnce } from 'onced/fetch-once'

const response = await fetchOnce('http://127.0.0.1:8080/orders/44/pay', {
  key: randomUUID(), // Each click has its own key.
  method: 'POST',
  headers: { 'Content-Type': 'application/json', 'X-Account': 'acme' },
  body: JSON.stringify({ card: '4242424242424242', amount: 1299, email: 'ann@example.com' }),
})
console.log('charged:', await response.json())
