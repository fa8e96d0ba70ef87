// The shop for Express in the tests of pays. See e2e/frameworks/README.md.
'use strict'

const express = require('express')
const createError = require('http-errors')

const { CLIENTS, LEASE, PORT, PROVIDER, ROUTES } = process.env
const { Client, onced } = require(`${CLIENTS}/node/onced.cjs`)
const client = new Client()
const timeout = '10s'

async function call(method, path) {
  const response = await fetch(`${PROVIDER}/${path}`, { method })
  if (!response.ok) throw new Error(`the provider responded with status ${response.status}`)
  return response.json()
}

const lookup = async order => (await call('GET', `status/${[order].flat().join('/')}`)).status
const act = (req, name) => call('POST', `${name}?${new URLSearchParams(req.query)}`)

async function pay(req, res) {
  for (const name of req.query.steps.split(' ').filter(Boolean)) await req.onced.step(name, () => act(req, name))
  const { status, charge, outcome, throw: kind } = await act(req, req.query.do)
  if (kind) throw kind === 'own' ? createError(status) : Object.assign(new Error('saving failed'), { mapsTo: status })
  res.status(status).set(outcome ? { 'Onced-Outcome': outcome } : {}).json({ charge })
}

const app = express()
for (const [name, { pays, proof, byShop, steps, oncePer, mode, retention, lookupName }] of Object.entries(JSON.parse(ROUTES))) {
  app.post(`/${name}/:shop/:order`, onced({
    client, account: req => req.get('X-Account'), scope: 'shop', timeout, lease: `${LEASE}s`, retention: `${retention}s`, steps, mode,
    ...pays && { pays: { order: ({ params: { shop, order } }) => byShop ? [shop, order] : order, lookup, proof, lookupName: lookupName || undefined } },
    ...oncePer && { labels: req => ({ order: req.params.order }), oncePer: { label: 'order', name: 'payment' } },
  }), pay)
}
app.post('/job/:shop/:order', (req, res) => {
  client.once(req.query.key, () => act(req, 'charge'), { timeout, pays: { order: req.params.order, lookup, proof: true } })
    .then(({ charge }) => res.status(201).json({ charge }), ({ code, retry, message }) => res.status(409).json({ code, retry, message }))
})
app.get('/status/:order', async (req, res) => res.json({ status: await lookup(req.params.order) }))
app.get('/ready', (req, res) => res.end())
app.use((error, req, res, next) => error.mapsTo ? res.status(error.mapsTo).json({}) : next(error))
app.listen(Number(PORT), '127.0.0.1')
