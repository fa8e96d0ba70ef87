// Tests the warning about a guard whose pattern matches no route, with the real frameworks.
'use strict'

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const { text } = require('node:stream/consumers')
const { test } = require('node:test')
const { promisify } = require('node:util')
const { MemoryClient, onced } = require('../onced.cjs')
const { frameworks, listenFastify, newKoa, newRouter } = require('./apps.cjs')
const { charge, deferred, header, listen, optional, send, startNode, withPackages } = require('./helper.cjs')

const labels = () => ({ order: randomUUID() })
const guarded = { labels, oncePer: { label: 'order', name: 'payment' } }
const end = (req, res) => res.end()
const done = ctx => { ctx.body = 'done' }
const pass = (req, res, next) => next()

/** Returns a middleware with a guard for each pattern, and a list that gets the pattern of each warning. */
function protect(t, patterns, options = { client: new MemoryClient() }) {
  const warned = []
  const log = { warn: message => warned.push(/the pattern "(.*?)"/.exec(message)?.[1] ?? message), error() {} }
  const middleware = onced({ account: 'shared', log, routes: Object.fromEntries(patterns.map(pattern => [pattern, guarded])), ...options })
  t.after(() => middleware.close())
  return [middleware, warned]
}

/** Sends requests such as "POST /charge". A last one makes sure that the service has finished the others. */
async function visit({ url }, ...requests) {
  for (const request of [...requests, 'GET /']) {
    const [method, path] = request.split(' ')
    await send(url, { ...method === 'GET' ? {} : charge(randomUUID()), method, path })
  }
}

for (const { name, start } of frameworks) {
  test(`${name}: patterns without a route are logged once, without a request for them`, withPackages, async t => {
    const wrong = ['POST /checkout', 'PUT /charge', 'POST /charge/:order']
    const [middleware, warned] = protect(t, ['POST /Charge/', ...wrong])
    await visit(await start(t, { protect: middleware, isGlobal: true, handler: () => ({}) }), 'POST /charge', 'POST /charge')
    assert.deepEqual(warned, wrong)
  })

  for (const isGlobal of name.startsWith('Nest') ? [false, true] : []) {
    test(`${name}: a global prefix, with the middleware for the ${isGlobal ? 'application' : 'controller'}`, withPackages, async t => {
      for (const [pattern, want] of [['POST /charge', ['POST /charge']], ['POST /api/charge', []], ['POST /api/checkout', ['POST /api/checkout']]]) {
        const [middleware, warned] = protect(t, [pattern])
        await visit(await start(t, { protect: middleware, isGlobal, prefix: 'api', handler: () => ({}) }), 'POST /api/charge')
        assert.deepEqual(warned, want)
      }
    })
  }
}

/** Each starts an application with POST /shop/orders/:id/pay, /shop/orders/:id/note, and /gifts/shop/orders/:id/pay. */
const paths = ['/orders/:id/pay', '/orders/:id/note']
const withRoutes = (router, handler, prefix = '') => paths.reduce((router, path) => router.post(prefix + path, handler), router)
const expressApps = name => {
  const express = () => optional(name)()
  const router = () => withRoutes(optional(name).Router(), end)
  return {
    [`${name}, routers`]: (once, t) => listen(express().use(once, pass).use('/static', pass).use('/shop', router()).use('/gifts/shop', router()), t),
    [`${name}, a last function`]: (once, t) => listen(express().use(once).use('/shop', router()).use((req, res) => res.sendStatus(404)), t),
    [`${name}, a mounted application`]: (once, t) => listen(express().use(once).use('/shop', withRoutes(express(), end)).post('/a', end), t),
    [`${name}, a hidden router`]: (once, t) => listen(express().use(once).post('/a', end).use('/shop', Function.prototype.bind.call(router())), t),
    [`${name}, before another server`]: (once, t) => {
      const app = express().use(once).post('/a', end)
      return listen((req, res) => app(req, res, () => res.writeHead(req.url.startsWith('/shop/') ? 200 : 404).end()), t)
    },
    [`${name}, a list of mount paths`]: (once, t) => listen(express().use(once).use(['/shop', /^\/b/], router()), t),
  }
}
const applications = {
  ...expressApps('express4'),
  ...expressApps('express'),
  'Fastify, plugins': (once, t) => {
    const app = optional('fastify')().addHook('onRequest', once).post('/shop/orders/:other/payout', { constraints: { version: '1.0.0' } }, done)
    for (const prefix of ['/shop', '/gifts/shop']) app.register(async plugin => { withRoutes(plugin, async () => 'done') }, { prefix })
    return listenFastify(app, t)
  },
  'Fastify, a wildcard': (once, t) => listenFastify(optional('fastify')().addHook('onRequest', once).post('/shop/*', async () => 'done'), t),
  'Koa, routers': (once, t) => {
    const router = newRouter().use('/shop', withRoutes(newRouter(), done).routes())
    return listen(newKoa().use(once).use(router.routes()).use(router.allowedMethods()).callback(), t)
  },
  'Koa, a mounted application': (once, t) => {
    const mounted = optional('koa-mount')('/shop', withRoutes(newRouter(), done).routes())
    return listen(newKoa().use(once).use(mounted).use(newRouter().post('/a', done).routes()).callback(), t)
  },
  'node:http': (once, t) => listen((req, res) => once(req, res, () => res.writeHead(req.url.startsWith('/shop/') ? 200 : 404).end()), t),
}

for (const [name, start] of Object.entries(applications)) {
  test(`${name}: a correct pattern is silent`, withPackages, async t => {
    const [middleware, warned] = protect(t, ['POST /shop/orders/:order/pay'])
    await visit(await start(middleware, t), 'GET /', 'POST /shop/orders/7/note', 'POST /gifts/shop/orders/7/pay', 'POST /orders/7/pay', 'POST /shop/orders/7/pay')
    assert.deepEqual(warned, [])
  })

  test(`${name}: a typo and a wrong prefix are logged`, withPackages, async t => {
    for (const pattern of ['POST /shop/order/:order/pay', 'POST /shop/odrers/:order/pay', 'POST /api/shop/orders/:order/pay']) {
      const [middleware, warned] = protect(t, [pattern])
      await visit(await start(middleware, t), 'POST /shop/orders/7/pay')
      assert.deepEqual(warned, [pattern])
    }
  })
}

for (const name of ['express4, routers', 'express, routers', 'Fastify, plugins', 'Koa, routers']) {
  test(`${name}: a health check is enough`, withPackages, async t => {
    const [middleware, warned] = protect(t, ['POST /shop/orders/:order/charge'])
    await visit(await applications[name](middleware, t), 'GET /')
    assert.deepEqual(warned, ['POST /shop/orders/:order/charge'])
  })
}

test('a pattern can lack the prefix of the router that has the middleware', withPackages, async t => {
  const express = optional('express')
  for (const inner of [express.Router, express]) {
    const [middleware, warned] = protect(t, ['POST /orders/:order/pay'])
    await visit(await listen(express().use('/shop', withRoutes(inner().use(middleware), end)), t), 'POST /shop/orders/7/note', 'POST /shop/orders/7/pay')
    assert.deepEqual(warned, [])
  }
})

test('a request without a pattern is protected, and a pattern without a guard is not checked', withPackages, async t => {
  const [middleware, warned] = protect(t, [], { client: new MemoryClient(), routes: { 'POST /missing': { labels } } })
  const { url } = await listen(optional('express')().use(middleware).post('/charge', end), t)
  for (const replayed of ['false', 'true']) assert.equal(header(await send(url, charge('a')), 'Idempotency-Replayed'), replayed)
  assert.deepEqual(warned, [])
})

test('a warning is reported at once, repeated after a refusal, and withdrawn if its pattern matches', withPackages, async t => {
  const reports = []
  const client = Object.assign(new MemoryClient(), {
    async reportMistakes({ warnings }) {
      reports.push(warnings)
      throw new Error('refused')
    },
  })
  const long = `POST /${'é'.repeat(200)}`
  const [middleware] = protect(t, ['POST /later', long], { client })
  const app = optional('express')().use(middleware).post('/charge', end)
  const service = await listen(app, t)
  t.mock.timers.enable({ apis: ['setTimeout'] })
  await visit(service, 'GET /')
  t.mock.timers.tick(1)
  t.mock.timers.tick(10_000)
  app.post('/later', end)
  await visit(service, 'POST /later')
  t.mock.timers.tick(10_000)
  await middleware.close()
  t.mock.timers.tick(10_000)
  const [later, cut] = ['POST /later', long.slice(0, 131)].map(subject => ({ kind: 'pattern', subject }))
  assert.deepEqual(reports, [[later, cut], [later, cut], [cut]])
})

test('onced status shows a warning, even if the first node refuses it', withPackages, async t => {
  const node = await startNode()
  t.after(() => node.stop())
  const accepted = deferred()
  const proxy = isOld => listen(async (req, res) => {
    try {
      const body = await text(req)
      if (isOld && body.includes('warnings')) return res.writeHead(400).end()
      const response = await send(node.url, { method: req.method, path: req.url, headers: Object.entries(req.headers), body })
      res.writeHead(response.status, response.headers.flat()).end(response.body)
      if (body.includes('warnings')) accepted.resolve()
    } catch {
      res.destroy() // A call can still be on its way when the node stops.
    }
  })
  node.proxies.push(await proxy(true), await proxy(false))
  const [middleware] = protect(t, ['POST /checkout'], { nodes: node.proxies.map(({ url }) => url) })
  await visit(await listen(optional('express')().use(middleware).post('/charge', end), t))
  await accepted
  const { stdout } = await promisify(execFile)(process.env.ONCED_BINARY, ['status'], { env: { ONCED_NODES: node.url } }).catch(error => error)
  assert.match(stdout, /^warning:.*POST \/checkout/m)
})

const routers = {
  ...Object.fromEntries(['express', 'express4'].map(name => [name, (add, t) => listen(add(optional(name)(), end), t)])),
  Koa: (add, t) => listen(newKoa().use(add(newRouter(), done).routes()).callback(), t),
}
for (const [name, start] of Object.entries(routers)) {
  test(`${name}: a guard on a GET route is logged once`, withPackages, async t => {
    for (const [where, options, add, want] of [
      ['a GET route', guarded, once => (router, handler) => router.get('/return', once, handler), 1],
      ['also its POST', guarded, once => (router, handler) => router.post('/return', once, handler).get('/return', once, handler), 1],
      ['no guard', { labels }, once => (router, handler) => router.get('/return', once, handler), 0],
      ['all methods', guarded, once => (router, handler) => router.all('/return', once, handler), 0],
      ['the router', guarded, once => (router, handler) => router.use(once).get('/return', handler), 0],
      ['only its POST', guarded, once => (router, handler) => router.post('/return', once, handler).get('/return', handler), 0],
    ]) {
      const [middleware, warned] = protect(t, [], { client: new MemoryClient(), ...options })
      await visit(await start(add(middleware), t), 'GET /return', 'GET /return')
      assert.deepEqual(warned.map(message => message.includes('never protects a GET')), Array(want).fill(true), where)
    }
  })
}
