// The shop for Hono in the tests of pays. See e2e/frameworks/README.md.
'use strict'

const { serve } = require('@hono/node-server')
const { Hono } = require('hono')
const { HTTPException } = require('hono/http-exception')
const { act, job, lookup, protectors } = require('./pays-common.cjs')

async function pay(c) {
  const query = c.req.query()
  for (const name of query.steps.split(' ').filter(Boolean)) await c.get('onced').step(name, () => act(query, name))
  const { status, charge, outcome, throw: kind } = await act(query, query.do)
  if (kind) throw kind === 'own' ? new HTTPException(status) : Object.assign(new Error('saving failed'), { mapsTo: status })
  return c.json({ charge }, status, outcome ? { 'Onced-Outcome': outcome } : {})
}

const app = new Hono()
for (const [path, protect] of protectors(c => c.req.header('X-Account'))) app.post(path, protect, pay)
app.post('/job/:shop/:order', async c => c.json(...await job(c.req.query(), c.req.param('order'))))
app.get('/status/:order', async c => c.json({ status: await lookup(c.req.param('order')) }))
app.get('/ready', c => c.body(null))
app.onError((error, c) => c.json({}, error.mapsTo ?? error.status ?? 500))
serve({ fetch: app.fetch, hostname: '127.0.0.1', port: Number(process.env.PORT) })
