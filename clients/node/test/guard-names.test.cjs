// Tests the default names of guards in the real frameworks, against a real node.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const http = require('node:http')
const { text } = require('node:stream/consumers')
const { after, before, test } = require('node:test')
const { Client, onced } = require('../onced.cjs')
const { listenFastify, newKoa, newRouter } = require('./apps.cjs')
const { listen, optional, startNode, withPackages } = require('./helper.cjs')

let node, client
const errors = []
const log = { warn() {}, error: (...parts) => errors.push(parts.join(' ')) }
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url, log })
})
after(async () => {
  await client.close()
  await node.stop()
})

const labels = (_, { order }) => ({ order })
const guard = options => onced({ account: 'shared', client, labels, oncePer: 'order', ...options })
const routes = Object.fromEntries(['pay', 'refund'].map(name => [`POST /orders/:order/${name}`, { labels, oncePer: 'order' }]))

/** Sends a path as it is, with a new key. Returns the name of the guard if the request has run, and otherwise the code. */
async function attempt({ url }, path) {
  const key = randomUUID()
  const response = await new Promise((resolve, reject) => {
    http.request(url, { method: 'POST', path, agent: false, headers: { 'idempotency-key': key } }, resolve).on('error', reject).end()
  })
  const body = await text(response)
  if (response.statusCode < 300) return (await client.get(key)).once_per?.name ?? 'no guard'
  return response.headers['content-type'] === 'application/problem+json' ? JSON.parse(body).code : response.statusCode
}

/** Checks that a payment blocks its other spellings, but not its refund. ORDER in a path stands for a new order. */
async function checkSpellings(app, name, first, ...others) {
  const id = randomUUID()
  assert.equal(await attempt(app, first.replace('ORDER', 'A' + id)), name)
  for (const path of [first, ...others]) {
    for (const order of ['A' + id, '%41' + id]) assert.equal(await attempt(app, path.replace(/ORDER\b/, order)), 'guard_already_done', path)
  }
  assert.equal(await attempt(app, first.replace('ORDER', 'A' + id).replace('pay', 'refund')), name.replace('pay', 'refund'))
}

/** Checks that requests are refused, and that the log says what to add. */
async function checkNeedsName(app, ...paths) {
  for (const path of paths) {
    errors.length = 0
    assert.equal(await attempt(app, path), 'unavailable', path)
    assert.match(errors.join(), /oncePer requires a name, as in \{ label: 'order', name: 'payment' \}/, path)
  }
}

const payment = 'POST /orders/{}/pay'
const spellings = ['/orders/ORDER/pay', '/ORDERS/ORDER/Pay', '/orders/ORDER/pay/', '/orders/ORDER/pay?a=1', '/orders/ORDER/pay#a']
const end = (req, res) => res.end()

for (const name of ['express4', 'express']) {
  const withRoutes = (router, prefix) => router.post(`${prefix}/pay`, guard(), end).post(`${prefix}/refund`, guard(), end)

  test(`${name}: a route`, withPackages, async t => {
    await checkSpellings(await listen(withRoutes(optional(name)(), '/orders/:order'), t), payment, ...spellings)
  })

  test(`${name}: mounted routers and applications with parameters`, withPackages, async t => {
    const express = optional(name)
    const orders = withRoutes(express.Router({ mergeParams: true }), '')
    const shop = express().use(express.Router().use('/v1.0/orders/:order/', orders))
    const app = await listen(express().use('/shops/:shop', shop), t)
    await checkSpellings(app, 'POST /shops/{}/v1.0/orders/{}/pay',
      '/shops/a/v1.0/orders/ORDER/pay', '/SHOPS/b/V1.0/Orders/ORDER/PAY/', '/shops/%61/v1.0/orders/ORDER/pay')
  })

  test(`${name}: routers that differ only in their mount paths`, withPackages, async t => {
    const express = optional(name)
    const protect = guard()
    const app = express()
    for (const path of ['/pay', '/refund']) app.use(path, express.Router().post('/:order', protect, end))
    await checkSpellings(await listen(app, t), 'POST /pay/{}', '/pay/ORDER', '/PAY/ORDER/')
  })

  test(`${name}: a parameter that the router does not get`, withPackages, async t => {
    const express = optional(name)
    const app = await listen(express().use('/orders/:order', withRoutes(express.Router(), '')), t)
    assert.equal(await attempt(app, '/orders/7/pay'), 'invalid_request')
  })

  test(`${name}: templates that are not certain`, withPackages, async t => {
    const express = optional(name)
    const router = () => express.Router().post('/:order', guard(), end)
    const [twice, hidden] = [router(), router()]
    const app = express()
      .use('/a', twice).use('/b', twice)
      .use(['/c', '/d'], router())
      .use(/^\/[ef]/, router())
      .use('/g', (req, res, next) => hidden(req, res, next))
      .post(['/h/:order', '/i/:order'], guard(), end)
      .post(name === 'express' ? '/j/:order/*rest' : '/j/:order/*', guard(), end)
      .post('/k/:order', (req, res, next) => next())
      .use(guard(), end)
    await checkNeedsName(await listen(app, t), '/a/7', '/c/7', '/e/7', '/g/7', '/h/7', '/j/7/pay', '/k/7', '/l/7')
  })

  test(`${name}: app.use with routes`, withPackages, async t => {
    const app = await listen(optional(name)().use('/orders', onced({ account: 'shared', client, routes })).post('/orders/:order/:action', end), t)
    await checkSpellings(app, payment, ...spellings, '/orders/ORDER/%70ay', '/orders\\ORDER/pay#', 'http://localhost/orders/ORDER/pay')
    assert.equal(await attempt(app, '/orders/7/note'), 'no guard')
  })

  test(`${name}: a guard behind another middleware refuses`, withPackages, async t => {
    const app = await listen(withRoutes(optional(name)().use(onced({ account: 'shared', client })), '/orders/:order'), t)
    assert.equal(await attempt(app, '/orders/7/pay'), 'unavailable')
    assert.match(errors.at(-1), /the guard would have no effect/)
  })
}

test('a scope is part of the default name, but not of a given one', withPackages, async t => {
  const app = optional('express')()
    .post('/a/:order', guard({ scope: 'shop', key: () => 'a' }), end)
    .post('/b/:order', guard({ scope: 'shop', key: () => 'b', oncePer: { label: 'order', name: 'payment' } }), end)
  const { url } = await listen(app, t)
  for (const [key, name] of [['a', 'shop POST /a/{}'], ['b', 'payment']]) {
    await fetch(`${url}/${key}/7`, { method: 'POST' })
    assert.equal((await client.get(key, { scope: 'shop key:function' })).once_per.name, name)
  }
})

for (const isGlobal of [false, true]) {
  test(`Fastify: a ${isGlobal ? 'global hook' : 'route'} under a prefix`, withPackages, async t => {
    const app = optional('fastify')({ routerOptions: { caseSensitive: false, ignoreDuplicateSlashes: true } })
    if (isGlobal) app.addHook('onRequest', guard())
    for (const name of ['pay', 'refund']) {
      app.register(async inner => inner.post('/', isGlobal ? {} : { preHandler: guard() }, async () => 'done'), { prefix: `/orders/:order/${name}` })
    }
    await checkSpellings(await listenFastify(app, t), payment, ...spellings.slice(0, -1), '/orders//ORDER/%70ay')
  })
}

test('Fastify: a global hook with routes', withPackages, async t => {
  const app = optional('fastify')({ routerOptions: { useSemicolonDelimiter: true } }).addHook('onRequest', onced({ account: 'shared', client, routes }))
  for (const name of ['pay', 'refund']) app.post(`/orders/:id/${name}`, async () => 'done')
  await checkSpellings(await listenFastify(app, t), payment, '/orders/ORDER/pay', '/orders/ORDER/pay;a=1')
})

const done = ctx => { ctx.body = 'done' }

for (const [name, create] of [['@koa/router', newRouter], ['@koa/router 13', () => new (optional('koa-router13'))()]]) {
  test(`${name}: nested routers in a mounted application`, withPackages, async t => {
    const inner = create().post('/pay', guard(), done).post('/refund', guard(), done)
    const shop = newKoa().use(create().use('/orders/:order', inner.routes()).routes())
    const app = await listen(newKoa().use(optional('koa-mount')('/shop', shop)).callback(), t)
    await checkSpellings(app, 'POST /shop/orders/{}/pay', ...spellings.map(path => '/shop' + path))
  })

  test(`${name}: templates that are not certain`, withPackages, async t => {
    const mount = optional('koa-mount')
    const app = newKoa()
      .use(mount('/a', newKoa().use(mount('/b', create().post('/:order', guard(), done).routes()))))
      .use(create().use(guard()).post('/c/:order', done).routes())
      .use(guard())
    await checkNeedsName(await listen(app.callback(), t), '/a/b/7', '/c/7', '/d/7')
  })
}

test('Koa: app.use with routes', withPackages, async t => {
  const app = newKoa().use(onced({ account: 'shared', client, routes })).use(newRouter().post('/orders/:order/:action', done).routes())
  await checkSpellings(await listen(app.callback(), t), payment, ...spellings)
})

const pay = '/orders/:order/pay'
const koaWith = (router, t) => listen(newKoa().use(router.routes()).callback(), t)
const fastifyWith = (app, t, plugin) => listenFastify(app.register(async inner => { plugin(inner) }, { prefix: '/shops/:shop' }), t)

/** Each starts an application that has the middleware and the payment below /shops/a. */
const prefixed = {
  Express(once, t) {
    const express = optional('express')
    return listen(express().use('/shops/:shop', express.Router().use('/orders', once).post(pay, end)), t)
  },
  'a plugin of Fastify': (once, t) => fastifyWith(optional('fastify')(), t, app => app.addHook('preHandler', once).post(pay, async () => 'done')),
  'a global hook of Fastify': (once, t) => fastifyWith(optional('fastify')().addHook('onRequest', once), t, app => app.post(pay, async () => 'done')),
  '@koa/router': (once, t) => koaWith(newRouter().prefix('/shops/:shop').use(once).post(pay, done), t),
  '@koa/router 13': (once, t) => koaWith(new (optional('koa-router13'))({ prefix: '/shops/a' }).use(once).post(pay, done), t),
  'nested routers of Koa': (once, t) => koaWith(newRouter().use('/shops/a', newRouter().use(once).post(pay, done).routes()), t),
  'koa-mount': (once, t) => listen(newKoa().use(optional('koa-mount')('/shops/a', newKoa().use(once).use(done))).callback(), t),
}

for (const [name, start] of Object.entries(prefixed)) {
  test(`${name}: routes without the prefix match, and need a name`, withPackages, async t => {
    const path = `/shops/a/orders/${randomUUID()}/pay`
    await checkNeedsName(await start(onced({ account: 'shared', client, routes }), t), path)
    const app = await start(onced({ account: 'shared', client, routes: { [`POST ${pay}`]: { labels, oncePer: { label: 'order', name: 'payment' } } } }), t)
    assert.deepEqual([await attempt(app, path), await attempt(app, path)], ['payment', 'guard_already_done'])
  })

  test(`${name}: the whole path comes first`, withPackages, async t => {
    const both = { [`POST ${pay}`]: { labels }, [`POST /shops/a${pay}`]: { labels, oncePer: 'order' } }
    const app = await start(onced({ account: 'shared', client, routes: both }), t)
    assert.equal(await attempt(app, `/shops/a/orders/${randomUUID()}/pay`), 'POST /shops/a/orders/{}/pay')
  })
}

test('Fastify: a template that fits two routes', withPackages, async t => {
  const once = onced({ account: 'shared', client, routes: { [`POST ${pay}`]: { labels, oncePer: { label: 'order', name: 'payment' } } } })
  const addRoute = app => app.post(pay, async () => 'done')
  const [app, path] = [await fastifyWith(addRoute(optional('fastify')().addHook('onRequest', once)), t, addRoute), `/orders/${randomUUID()}/pay`]
  assert.deepEqual([await attempt(app, path), await attempt(app, '/shops/a' + path)], ['payment', 'unavailable'])
  assert.match(errors.at(-1), /can also mean/)
})

/** Starts Nest with a controller for payments and refunds. */
async function startNest(t, platform, configure) {
  optional('reflect-metadata')
  const { Controller, Module, Post } = optional('@nestjs/common')
  class Orders {
    pay() {}
    refund() {}
  }
  for (const name of ['pay', 'refund']) Post(name)(Orders.prototype, name, Object.getOwnPropertyDescriptor(Orders.prototype, name))
  Controller(':order')(Orders)
  class Shop {
    configure(consumer) {
      configure(consumer, Orders)
    }
  }
  Module({ controllers: [Orders] })(Shop)
  const { ExpressAdapter, FastifyAdapter } = optional(`@nestjs/platform-${platform}`)
  const app = await optional('@nestjs/core').NestFactory.create(Shop, new (ExpressAdapter ?? FastifyAdapter)(), { logger: false })
  t.after(() => app.close())
  const server = await app.setGlobalPrefix('orders').listen(0, '127.0.0.1')
  return { url: `http://127.0.0.1:${server.address().port}` }
}

test('Nest: the routes of a controller', withPackages, async t => {
  await checkSpellings(await startNest(t, 'express', (consumer, Orders) => consumer.apply(guard()).forRoutes(Orders)), payment, ...spellings)
})

test('Nest: templates that are not certain', withPackages, async t => {
  for (const [platform, route] of [['express', ':order'], ['express', { path: '*rest', method: 1 }], ['fastify']]) {
    await checkNeedsName(await startNest(t, platform, (consumer, Orders) => consumer.apply(guard()).forRoutes(route ?? Orders)), '/orders/7/pay')
  }
})

for (const platform of ['express', 'fastify']) {
  test(`Nest on ${platform}: routes`, withPackages, async t => {
    const app = await startNest(t, platform, (consumer, Orders) => consumer.apply(onced({ account: 'shared', client, routes })).forRoutes(Orders))
    await checkSpellings(app, payment, ...platform === 'express' ? spellings : ['/orders/ORDER/pay', '/orders/ORDER/%70ay?a=1'])
  })
}

test('plain http', async t => {
  const start = protect => listen((req, res) => protect(req, res, () => res.end()), t)
  await checkSpellings(await start(onced({ account: 'shared', client, routes })), payment, ...spellings, '/a/../orders/ORDER/pay')
  await checkNeedsName(await start(guard()), '/orders/7/pay')
})
