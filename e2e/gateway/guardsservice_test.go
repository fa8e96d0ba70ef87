//go:build e2e && linux

package gateway

// payService is the Node.js service of TestOneChargePerOrder. It charges for every request, except that it declines the first
// one for an order that ends in 9. Its ledger is a file, so a kill can come before or after a charge.
const payService = `
const fs = require('node:fs')
const { setTimeout: pause } = require('node:timers/promises')
const { LEDGER, PORT } = process.env
let seed = 1
const nextPause = () => (seed = seed * 48271 % 2147483647) % 30
const byKey = new Map(), tried = new Set()
const remember = entry => { byKey.set(entry.key, entry); tried.add(entry.order) }
fs.truncateSync(LEDGER, fs.readFileSync(LEDGER).lastIndexOf('\n') + 1) // A kill can interrupt the last line.
fs.readFileSync(LEDGER, 'utf8').split('\n').filter(Boolean).map(line => JSON.parse(line)).forEach(remember)

require('node:http').createServer(async (req, res) => {
  const [, , id] = req.url.split('/')
  if (req.method === 'GET') {
    const found = byKey.get(id)
    res.writeHead(found ? 200 : 404, found ? { 'Onced-Original-Status': found.status } : { 'Onced-Outcome': 'not-executed' })
    return res.end(JSON.stringify(found))
  }
  await pause(nextPause())
  const entry = { order: id, key: req.headers['idempotency-key'], status: id.endsWith('9') && !tried.has(id) ? 402 : 201 }
  fs.appendFileSync(LEDGER, JSON.stringify(entry) + '\n')
  remember(entry)
  await pause(nextPause())
  res.writeHead(entry.status).end(JSON.stringify(entry))
}).listen(PORT, '127.0.0.1')
`
