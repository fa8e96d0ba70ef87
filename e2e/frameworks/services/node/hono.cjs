// The service for Hono.
'use strict'

const { serve } = require('@hono/node-server')
const { Hono } = require('hono')
const { compress } = require('hono/compress')
const { HTTPException } = require('hono/http-exception')
const { jwt } = require('hono/jwt')
const { address, closeOnSignal, protect, protectByID, secret } = require('./common.cjs')
const { accountOf, bodyOf, respond } = require('./standard.cjs')

const authenticate = jwt({ secret, alg: 'HS256' })
const once = protect(c => c.get('jwtPayload').sub)
const fieldsOf = c => bodyOf(c.req.raw, c.req)

async function parse(c, next) {
  await fieldsOf(c)
  await next()
}

const handler = c => respond(c.req.raw, {
  reader: c.req,
  abort(status) {
    throw new HTTPException(status)
  },
  later: task => task().catch(console.error),
})

const app = new Hono()
app.onError((error, c) => error.getResponse?.() ?? c.text(error.message, error.statusCode ?? 500))
app.use(compress())
app.get('/ready', c => c.body(null))
app.post('/id/parsed', parse, protectByID(fieldsOf), handler)
app.post('/id/unparsed', protectByID(fieldsOf), handler)
app.post('/id/optional', protectByID(fieldsOf, true), handler)
app.post('/json', authenticate, once, handler)
app.post('/upload', authenticate, once, handler)
app.post('/late', protect(), (c, next) => accountOf(c.req.raw) ? next() : c.body(null, 401), handler) // A thrown 401 is unknown.
for (const prefix of ['/charges', '/refunds']) app.route(prefix, new Hono().use(authenticate, once).post('/json', handler))

const server = serve({ fetch: app.fetch, hostname: address.host, port: address.port })
closeOnSignal(done => server.close(done))
