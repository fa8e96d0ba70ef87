// The benchmark's worker in Node.js. shop.go describes its routes and its variables.
'use strict'

const { hash } = require('node:crypto')
const { once } = require('node:events')
const { readFileSync } = require('node:fs')
const http = require('node:http')
const { json } = require('node:stream/consumers')

/** @type {typeof import('onced')} */
const { Client } = require(String(process.env.NODE_CLIENT))

const CALLS = Number(process.env.CALLS)
const order = JSON.parse(readFileSync(String(process.env.ITEMS_FILE), 'utf8'))

let runs = 0
const work = () => {
  runs += 1
  return order
}

/**
 * @param {string} path
 * @param {object} body
 */
async function post(path, body) {
  const options = { method: 'POST', headers: { 'Content-Type': 'application/json' } }
  const request = http.request(`http://${process.env.LEADER}/v1/keys/${path}`, options).end(JSON.stringify(body))
  const [response] = await once(request, 'response')
  const { token } = /** @type {{ token: number }} */ (await json(response))
  return { status: response.statusCode, token }
}

/** @param {string} key */
async function plainCalls(key) {
  const { status, token } = await post(`${key}/reserve`, { fingerprint: hash('sha256', JSON.stringify(order)) })
  if (status === 201) await post(`${key}/complete`, { token, response: { status: 200, body: JSON.stringify(work()) } })
}

/** @returns {(key: string) => Promise<unknown>} */
function chooseCall() {
  if (process.env.PROTECTION === 'plain') return plainCalls
  const client = new Client()
  if (process.env.PROTECTION === 'once') return (key) => client.once(key, work, { request: order })
  const checkout = client.operation('shop/checkout', async ({ step }) => {
    await step('charge', () => 'ch_1')
    return work()
  }, { timeout: '30s' })
  return (key) => checkout(key, order, { account: 'ann' })
}

const call = chooseCall()
http.createServer(async (req, res) => {
  if (req.method === 'GET') {
    res.end(JSON.stringify({ charges: runs / CALLS, pid: process.pid }))
    return
  }
  const { amount } = /** @type {{ amount: number }} */ (await json(req))
  for (let i = 0; i < CALLS; i++) await call(`${req.headers['idempotency-key']}-${i}`)
  res.writeHead(201).end(JSON.stringify({ amount, note: 'x'.repeat(280) }))
}).listen(Number(process.env.PORT), '127.0.0.1')
