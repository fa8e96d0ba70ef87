// The service for Koa.
'use strict'

const { bodyParser } = require('@koa/bodyparser')
const multer = require('@koa/multer')
const Koa = require('koa')
const compress = require('koa-compress')
const jwt = require('koa-jwt')
const mount = require('koa-mount')
const { address, charge, closeOnSignal, hasAmount, protect, protectByID, secret } = require('./common.cjs')

const { Router } = require('@koa/router')

const authenticate = jwt({ secret, algorithms: ['HS256'] })
const once = protect(ctx => ctx.state.user?.sub)

function validate(ctx, next) {
  ctx.assert(hasAmount(ctx.request.body, ctx.is('multipart')), 400, 'amount must be a number')
  return next()
}

async function handler(ctx) {
  const size = ctx.request.body?.note?.length ?? ctx.file?.size
  const { status, headers, body, background } = await charge(ctx, status => ctx.throw(status), size)
  ctx.status = status
  ctx.set(headers)
  if (body) ctx.body = body
  background?.().catch(error => ctx.app.emit('error', error, ctx))
}

const app = new Koa()
const parsers = [bodyParser({ formLimit: '1mb' }), multer().any()]
app.use(new Router()
  .post('/id/parsed', ...parsers, protectByID(ctx => ctx.request.body), handler)
  .post('/id/unparsed', protectByID(ctx => ctx.request.body), ...parsers, handler)
  .post('/id/optional', protectByID(ctx => ctx.request.body, true), ...parsers, handler)
  .routes())
app.use(compress()).use(bodyParser())
for (const prefix of ['/charges', '/refunds']) {
  app.use(mount(prefix, new Koa().use(new Router().post('/json', authenticate, once, validate, handler).routes())))
}
const router = new Router()
router.get('/ready', ctx => { ctx.body = '' })
router.post('/json', authenticate, once, validate, handler)
router.post('/upload', authenticate, multer().single('receipt'), once, validate, handler)
router.post('/late', protect(), authenticate, validate, handler)
app.use(router.routes())

const server = app.listen(address)
closeOnSignal(done => server.close(done))
