// The service of main.go, for the Node.js client.
const { createServer } = require('node:http')
const { Client } = require(`${process.env.CLIENTS}/node/onced.cjs`)

/** @param {string} path */
async function callProvider(path) {
  const response = await fetch(process.env.PROVIDER + path, { method: 'POST' })
  if (!response.ok) throw new Error(response.statusText)
  return response.text()
}

const checkout = new Client().operation('node/checkout', async ({ step }, order) => {
  let results = ''
  for (const name of ['stock', 'charge', 'receipt']) {
    const path = `/steps/${order}/${name}`
    await callProvider(`${path}/open`)
    results += await step(name, () => callProvider(`${path}/run`), { pays: name === 'charge', lookup: () => callProvider(`${path}/find`) })
  }
  return results
}, { timeout: '10m', pays: { order: order => order, lookup: () => 'unpaid' } })

createServer((req, res) => {
  if (req.method === 'GET') return res.end()
  checkout(req.headers['idempotency-key'], req.url.slice(1), { account: 'ann' })
    .then(result => res.end(result), error => res.end(JSON.stringify({ code: error.code, detail: error.message })))
}).listen(process.env.PORT, '127.0.0.1')
