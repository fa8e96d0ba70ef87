// Tests what becomes of a key when an error is thrown, with the real frameworks.
'use strict'

const assert = require('node:assert/strict')
const { fork } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const { once } = require('node:events')
const path = require('node:path')
const { Readable } = require('node:stream')
const { after, before, test } = require('node:test')
const zlib = require('node:zlib')
const { Client, onced } = require('../src/index.cjs')
const { frameworks, listenFastify, newKoa, newRouter } = require('./apps.cjs')
const { charge, finalState, listen, optional, send, startNode, withPackages } = require('./helper.cjs')

let node, client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url })
})
after(() => node.stop())

const protect = () => onced({ account: 'shared', nodes: node.url, log: { warn() {}, error() {} } })
const fail = error => () => { throw error }
const reject = error => () => Promise.reject(error)
const statusOf = error => error.statusCode ?? error.status
const succeed = () => ({ id: 'ch_1' })

/** Returns an error like those of a payment provider's library. */
const foreign = statusCode => Object.assign(new Error('the second call failed'), { statusCode })

const [unknown, stored, freed] = [[504, 'unknown'], status => [status, 'completed'], status => [status, 'key_not_found']]

/** Sends a request with a new key. Returns the status and the state of the key. */
async function outcomeAt({ url }, path = '/charge') {
  const key = randomUUID()
  const { status } = await send(url, { ...charge(key), path })
  return [status, await finalState(client, key)]
}

for (const { name, start, ownError, nestVersion } of frameworks) {
  for (const isGlobal of [false, true]) {
    test(`${name}, onced for the ${isGlobal ? 'application' : 'route'}: thrown errors`, withPackages, async t => {
      const reportAndFail = (outcome, error) => (req, setHeader) => {
        setHeader('Onced-Outcome', outcome)
        throw error
      }
      const invalidKey = new (optional('stripe').errors.StripeAuthenticationError)({ statusCode: 401, message: 'no key' })
      const hasGuards = /Fastify|Nest/.test(name)
      const cases = [
        ['the own 401 before the handler', { before: fail(ownError(401)) }, freed(401)],
        ['the own 429 before the handler', { before: reject(ownError(429)) }, hasGuards ? freed(429) : unknown],
        ['an error class of the service with 401 before the handler', { before: fail(foreign(401)) }, freed(401)],
        ["Stripe's 401 before the handler", { before: fail(invalidKey) }, unknown],
        ['the own 400 before the handler', { before: fail(ownError(400)) }, stored(400)],
        ['a foreign 429 before the handler', { before: reject(foreign(429)) }, unknown],
        ['a foreign 409 before the handler', { before: fail(foreign(409)) }, unknown],
        ['a thrown foreign 429', { handler: fail(foreign(429)) }, unknown],
        ['a rejected foreign 401', { handler: reject(foreign(401)) }, unknown],
        ['a foreign 409', { handler: reject(foreign(409)) }, unknown],
        ['a foreign 402', { handler: reject(foreign(402)) }, stored(402)],
        ['the own 401', { handler: fail(ownError(401)) }, unknown],
        ['the own 429', { handler: reject(ownError(429)) }, unknown],
        ['the own 404', { handler: fail(ownError(404)) }, stored(404)],
        ['a foreign 429 with a report', { handler: reportAndFail('not-executed', foreign(429)) }, freed(429)],
        ['a foreign 409 with a report', { handler: reportAndFail('executed', foreign(409)) }, stored(409)],
        ['the own 404 with a report', { handler: reportAndFail('unknown', ownError(404)) }, unknown],
      ]
      let current
      const parts = {
        isGlobal, before: req => current.before?.(req), handler: (...args) => (current.handler ?? succeed)(...args),
      }
      for (const onError of [undefined, statusOf]) {
        const service = await start(t, { ...parts, protect: protect(), onError })
        for (const [title, steps, want] of cases) {
          // Without a filter, Nest 12 responds to a foreign error with 500.
          if (nestVersion?.() >= 12 && !onError && !title.startsWith('the own')) continue
          current = steps
          assert.deepEqual(await outcomeAt(service), want, `${title}, ${onError ? 'with' : 'without'} an error handler`)
        }
      }
    })
  }

  test(`${name}: an error handler chooses the status of a plain error`, withPackages, async t => {
    let status, error
    const service = await start(t, { protect: protect(), handler: () => Promise.reject(error), onError: () => status })
    for (error of [new Error('failed'), { message: 'not an Error' }]) {
      for (status of [400, 402, 404, 401, 409, 429]) {
        const want = [400, 402, 404].includes(status) ? stored(status) : unknown
        assert.deepEqual(await outcomeAt(service), want, `${error.message}: ${status}`)
      }
    }
  })

  test(`${name}: a call that may have had an effect is no result, whatever the status`, withPackages, async t => {
    let error
    const service = await start(t, { protect: protect(), handler: () => Promise.reject(error), onError: () => 402 })
    const { StripeConnectionError, StripeAPIError } = optional('stripe').errors
    const closing = await listen(req => req.socket.destroy(), t)
    const lost = await fetch(closing.url).catch(failure => failure)
    const errors = [new StripeConnectionError({}), new StripeAPIError({ statusCode: 500 }), lost]
    for (error of [...errors, new Error('the payment failed', { cause: foreign(429) })]) {
      assert.deepEqual(await outcomeAt(service), unknown, String(error))
    }
  })

  test(`${name}: the service's own error before the handler frees the key`, withPackages, async t => {
    const before = fail(new Error('the token has expired'))
    const service = await start(t, { protect: protect(), before, handler: succeed, onError: () => 401 })
    assert.deepEqual(await outcomeAt(service), freed(401))
  })
}

for (const name of ['express4', 'express']) {
  test(`${name}: a function of app.use can be the handler`, withPackages, async t => {
    const express = optional(name)
    const refuse = (req, res, next) => next(optional('http-errors')(401))
    const app = express().set('env', 'test').use(protect())
    app.use('/handler', refuse)
    app.use('/routed', refuse, express.Router().post('/', succeed))
    app.use('/mounted', express().set('env', 'test').use(refuse).post('/', succeed))
    app.post('/continues', (req, res, next) => next())
    app.use('/continues', refuse, express.Router())
    app.post('/returns', (req, res) => res.sendStatus(429))
    const service = await listen(app.use((req, res) => res.sendStatus(404)), t)
    const want = { handler: unknown, routed: freed(401), mounted: freed(401), continues: unknown, returns: freed(429) }
    for (const [path, outcome] of Object.entries(want)) assert.deepEqual(await outcomeAt(service, `/${path}`), outcome, path)
  })

  test(`${name}: a fallback after the handler is not the handler`, withPackages, async t => {
    const express = optional(name)
    const refuse = fail(optional('http-errors')(401))
    const fallback = (req, res) => res.sendStatus(405)
    const app = express().set('env', 'test')
    app.route('/route').post(protect(), refuse).all(fallback)
    app.route('/late').post((req, res, next) => next()).all(protect(), refuse).all(fallback)
    app.route('/login').all(protect(), refuse).post(succeed).all(fallback)
    app.route('/any').all(protect(), refuse, succeed)
    app.use(['/used', '/nested'], protect(), refuse)
    app.use(express.Router().use('/nested', express.Router().post('/', succeed)).get('/used', succeed), express())
    const service = await listen(app.all(/.*/, fallback), t)
    const want = { route: unknown, late: unknown, used: unknown, login: freed(401), any: freed(401), nested: freed(401) }
    for (const [path, outcome] of Object.entries(want)) assert.deepEqual(await outcomeAt(service, `/${path}`), outcome, path)
  })

  test(`${name}: an error that an error handler replaces keeps its meaning`, withPackages, async t => {
    const express = optional(name)
    const router = express.Router().use(protect())
    router.post('/login', optional('express-jwt').expressjwt({ secret: 's', algorithms: ['HS256'] }), succeed)
    router.post('/charge', fail(foreign(500)))
    router.use((error, req, res, next) => next(req.path === '/login' ? foreign(401) : optional('http-errors')(404)))
    const service = await listen(express().set('env', 'test').use(router), t)
    assert.deepEqual([await outcomeAt(service, '/login'), await outcomeAt(service)], [freed(401), unknown])
  })

  test(`${name}: an error after the response does not spoil it, with compression after onced`, withPackages, async t => {
    const app = optional(name)().set('env', 'test')
    app.post('/charge', protect(), optional('compression')({ threshold: 0 }), (req, res) => {
      res.status(201).json(succeed())
      throw foreign(429)
    })
    const { url } = await listen(app, t)
    for (let i = 0; i < 2; i++) {
      const { status, body } = await send(url, charge(`after-${name}`, '{}', { 'Accept-Encoding': 'gzip' }))
      assert.deepEqual([status, JSON.parse(zlib.gunzipSync(body))], [201, succeed()])
    }
  })

  test(`${name}: a response that an error handler cuts off is not a result`, withPackages, async t => {
    const app = optional(name)()
    app.post('/charge', protect(), (req, res, next) => {
      res.write('cha')
      next(optional('http-errors')(404))
    })
    app.use((error, req, res, next) => res.headersSent ? res.end() : next(error))
    assert.deepEqual(await outcomeAt(await listen(app, t)), unknown)
  })
}

test('Koa: errors that change on their way', withPackages, async t => {
  const router = newRouter()
  const respond = ctx => { ctx.body = 'charged' }
  const login = (ctx, next) => next().catch(() => ctx.throw(401))
  const headers = { 'Onced-Outcome': 'not-executed' }
  router.post('/converted', protect(), login, reject(new Error('failed')))
  router.post('/decorated', protect(), ctx => ctx.throw(foreign(429)), respond)
  router.post('/afterwards', protect(), (ctx, next) => next().then(() => ctx.throw(429)), respond)
  router.post('/earlier', (ctx, next) => next().then(fail(foreign(429))), protect(), respond)
  router.post('/headers', protect(), fail(Object.assign(new Error('no card'), { headers })))
  const service = await listen(newKoa().use(router.routes()).callback(), t)
  const want = { converted: unknown, decorated: unknown, afterwards: unknown, earlier: unknown, headers: freed(500) }
  for (const [path, outcome] of Object.entries(want)) assert.deepEqual(await outcomeAt(service, `/${path}`), outcome, path)
})

test('Koa: routes that share the middleware and a path keep their own functions', withPackages, async t => {
  const middleware = protect()
  const router = newRouter()
  const [pass, login] = [(ctx, next) => next(), ctx => ctx.throw(401)]
  const respond = status => ctx => { ctx.status = status }
  router.post('/methods', middleware, pass, respond(201)).put('/methods', middleware, pass, respond(202))
  router.use('/twice', middleware, login).post('/twice', middleware, pass, respond(201))
  router.post('/moved', middleware, pass, respond(307))
  const service = await listen(newKoa().use(router.routes()).callback(), t)
  const want = { methods: stored(201), twice: freed(401), moved: freed(307) }
  for (const [path, outcome] of Object.entries(want)) assert.deepEqual(await outcomeAt(service, `/${path}`), outcome, path)
})

test('Koa: a fallback after the handler is not the handler', withPackages, async t => {
  const refuse = ctx => ctx.throw(401)
  const router = () => newRouter().post('/login', succeed).all(/.*/, ctx => { ctx.status = 405 })
  const apps = [
    newKoa().use(protect()).use(refuse).use(router().routes()),
    newKoa().use(protect()).use(newRouter().use(refuse).use(router().routes()).routes()),
  ]
  for (const app of apps) {
    const service = await listen(app.callback(), t)
    assert.deepEqual([await outcomeAt(service), await outcomeAt(service, '/login')], [unknown, freed(401)])
  }
})

test('Koa without a router: only koa-jwt is known to precede the handler', withPackages, async t => {
  const start = step => listen(newKoa().use(protect()).use(step).use(succeed).callback(), t)
  assert.deepEqual(await outcomeAt(await start(optional('koa-jwt')({ secret: 's' }))), freed(401))
  assert.deepEqual(await outcomeAt(await start(ctx => ctx.throw(401))), unknown)
})

test('node:http: the outcome of an error is unknown at once, even if the process survives it', withPackages, async t => {
  const env = { ...process.env, ONCED_NODES: node.url }
  const execArgv = ['--unhandled-rejections=warn']
  const service = fork(path.join(__dirname, 'service.cjs'), { env, execArgv, stdio: 'ignore' })
  t.after(() => service.kill('SIGKILL'))
  const [url] = await once(service, 'message')
  send(url, charge('throws')).catch(() => {})
  await once(service, 'message')
  assert.equal(await finalState(client, 'throws'), 'unknown')
})

test('Fastify: errors that are sent, and errors after the handler', withPackages, async t => {
  const app = optional('fastify')()
  await app.register(optional('@fastify/compress'), { threshold: 0 })
  app.addHook('onRequest', protect())
  app.setErrorHandler((error, request, reply) => reply.code(error.statusCode).send({}))
  app.post('/sent', (request, reply) => { reply.send(foreign(429)) })
  app.post('/stream', async () => new Readable({ read() { this.destroy(foreign(429)) } }))
  app.post('/hook', { preSerialization: async (request, reply) => reply.statusCode === 200 ? fail(foreign(429))() : {} }, succeed)
  app.post('/invalid', { schema: { body: { type: 'object', required: ['card'] } } }, succeed)
  app.post('/charge', async (request, reply) => {
    reply.code(201).send(succeed())
    throw foreign(429)
  })
  const service = await listenFastify(app, t)
  const want = { sent: unknown, stream: unknown, hook: unknown, invalid: stored(400) }
  for (const [path, outcome] of Object.entries(want)) assert.deepEqual(await outcomeAt(service, `/${path}`), outcome, path)
  for (let i = 0; i < 2; i++) {
    const { status, body } = await send(service.url, charge('after-fastify', '{}', { 'Accept-Encoding': 'gzip' }))
    assert.deepEqual([status, JSON.parse(zlib.gunzipSync(body))], [201, succeed()])
  }
})

for (const { name, start, ownError } of frameworks.filter(({ name }) => name.startsWith('Nest'))) {
  const outcomeWith = async (t, parts) => outcomeAt(await start(t, { protect: protect(), handler: succeed, ...parts }))

  test(`${name}: an interceptor can charge, and a pipe precedes the handler`, withPackages, async t => {
    assert.deepEqual(await outcomeWith(t, { interceptor: fail(ownError(429)) }), unknown)
    assert.deepEqual(await outcomeWith(t, { interceptor: fail(foreign(409)), onError: statusOf }), unknown)
    for (const interceptor of [undefined, (context, next) => next.handle()]) {
      assert.deepEqual(await outcomeWith(t, { interceptor, pipe: fail(ownError(401)) }), freed(401))
      assert.deepEqual(await outcomeWith(t, { interceptor, pipe: fail(ownError(400)) }), stored(400))
    }
  })

  test(`${name}: an interceptor does not hide the handler's error`, withPackages, async t => {
    const { catchError, of, retry, throwError } = optional('rxjs')
    const respond = (context, next) => next.handle().pipe(catchError(() => {
      context.getArgByIndex(1).status(429)
      return of({})
    }))
    for (const handler of [fail(ownError(429)), () => throwError(() => ownError(429))]) {
      assert.deepEqual(await outcomeWith(t, { handler, interceptor: respond }), unknown)
    }
    const replace = (context, next) => next.handle().pipe(catchError(fail(ownError(400))))
    assert.deepEqual(await outcomeWith(t, { handler: fail(foreign(500)), interceptor: replace }), unknown)
    const attempts = [fail(foreign(500)), succeed]
    const repeat = (context, next) => next.handle().pipe(retry(1))
    assert.deepEqual(await outcomeWith(t, { handler: () => attempts.shift()(), interceptor: repeat }), stored(201))
  })
}
