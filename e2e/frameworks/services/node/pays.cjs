// The shop for Express in the tests of pays. See e2e/frameworks/README.md.
'use strict'

const express = require('express')
const createError = require('http-errors')
const { act, job, lookup, protectors } = require('./pays-common.cjs')

async function pay(req, res) {
  for (const name of req.query.steps.split(' ').filter(Boolean)) await req.onced.step(name, () => act(req.query, name))
  const { status, charge, outcome, throw: kind } = await act(req.query, req.query.do)
  if (kind) throw kind === 'own' ? createError(status) : Object.assign(new Error('saving failed'), { mapsTo: status })
  res.status(status).set(outcome ? { 'Onced-Outcome': outcome } : {}).json({ charge })
}

const app = express()
for (const [path, protect] of protectors(req => req.get('X-Account'))) app.post(path, protect, pay)
app.post('/job/:shop/:order', async (req, res) => {
  const [body, status] = await job(req.query, req.params.order)
  res.status(status).json(body)
})
app.get('/status/:order', async (req, res) => res.json({ status: await lookup(req.params.order) }))
app.get('/ready', (req, res) => res.end())
app.use((error, req, res, next) => error.mapsTo ? res.status(error.mapsTo).json({}) : next(error))
app.listen(Number(process.env.PORT), '127.0.0.1')
