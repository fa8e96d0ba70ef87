// Tests the places where a framework can handle an error unseen. Either the middleware sees it, or it warns and frees nothing.
'use strict'

const assert = require('node:assert/strict')
const { fork } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const { once } = require('node:events')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, before, test } = require('node:test')
const { Client, onced } = require('../onced.cjs')
const { listenFastify, newKoa, newRouter } = require('./apps.cjs')
const { charge, finalState, listen, optional, send, startNode, withPackages } = require('./helper.cjs')

let node, client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url })
})
after(() => client.close().then(node.stop))

const withMoreTime = { ...withPackages, timeout: 300_000 }
const [unknown, stored, freed] = [[504, 'unknown'], status => [status, 'completed'], status => [status, 'key_not_found']]
const fail = () => { throw Object.assign(new Error('the second call failed'), { statusCode: 429, status: 429 }) }

/** Sends a request with a new key for each path, and compares the status and the state of the key. */
async function checkOutcomes({ url }, want) {
  for (const [path, outcome] of Object.entries(want)) {
    const key = randomUUID()
    const { status } = await send(url, { ...charge(key), path })
    assert.deepEqual([status, await finalState(client, key)], outcome, path)
  }
}

/** @type {(messages: string[]) => string[]} returns the framework of each warning about a hook */
const frameworksIn = messages => messages.flatMap(message => /cannot see the errors .*? in (\w+)/.exec(message)?.[1] ?? [])

/** Returns a middleware, and a function that returns the frameworks that it has warned of. */
function protect(t, options) {
  const messages = []
  const middleware = onced({ account: 'shared', client, log: { warn: message => messages.push(message), error() {} }, ...options })
  t.after(() => middleware.close())
  return [middleware, () => frameworksIn(messages)]
}

/** Copies nest-app.mjs into a project with the packages of a workspace. Returns the file. */
function nestProject(t, workspace) {
  const project = fs.mkdtempSync(path.join(os.tmpdir(), 'onced-'))
  t.after(() => fs.rmSync(project, { recursive: true }))
  const [modules, directory] = [path.resolve(process.env.ONCED_NODE_MODULES), path.join(project, 'app')]
  fs.mkdirSync(directory)
  fs.symlinkSync(modules, path.join(project, 'node_modules'))
  if (workspace) fs.symlinkSync(path.join(modules, workspace, 'node_modules'), path.join(directory, 'node_modules'))
  for (const file of ['nest-app.mjs', '../onced.cjs']) fs.cpSync(path.join(__dirname, file), path.join(directory, path.basename(file)))
  return path.join(directory, 'nest-app.mjs')
}

async function startProcess(t, file, ...args) {
  const child = fork(file, args, { cwd: os.tmpdir(), env: { ONCED_NODES: node.url }, execArgv: [] })
  t.after(() => child.kill('SIGKILL'))
  const [url] = await Promise.race([once(child, 'message'), once(child, 'exit').then(() => assert.fail(`${file} has ended`))])
  return { url, warned: async () => frameworksIn(JSON.parse((await send(url, charge(randomUUID()))).body)) }
}

const thrown = { '/a?throws=429': unknown, '/a?throws=401': unknown, '/a?throws=402': stored(402), '/a?throws=429&outcome=not-executed': freed(429) }

for (const args of [['express'], ['fastify', 'global']]) {
  test(`Nest 12 on ${args[0]}, in an ES module`, withMoreTime, async t => {
    const app = await startProcess(t, nestProject(t, 'nest12'), ...args)
    await checkOutcomes(app, { '/a?login=1': freed(401), ...thrown, '/a?returns=429': freed(429) })
    assert.deepEqual(await app.warned(), [])
  })
}

test('Nest 12, if the program and the creator of the middleware find another copy of Nest', withMoreTime, async t => {
  const launcher = path.join(nestProject(t, 'nest12'), '../../launcher.mjs')
  fs.writeFileSync(launcher, "import './app/nest-app.mjs'")
  const at = file => path.join(launcher, '..', file)
  fs.renameSync(at('app/onced.cjs'), at('onced.cjs'))
  fs.writeFileSync(at('shared.cjs'), "exports.create = options => require('./onced.cjs').onced(options)")
  fs.writeFileSync(at('app/onced.cjs'), "exports.onced = require('../shared.cjs').create")
  const app = await startProcess(t, launcher, 'express', 'global')
  await checkOutcomes(app, { ...thrown, '/a?login=1': freed(401), '/a?returns=429': freed(429) })
  assert.deepEqual(await app.warned(), [])
})

for (const workspace of ['', 'nest12']) {
  test(`${workspace ? 'Nest 12' : 'Nest'} in a minified bundle, beside its packages`, withMoreTime, async t => {
    const file = nestProject(t, workspace)
    const outfile = path.join(file, '../bundle.cjs')
    const external = ['@nestjs/microservices', '@nestjs/websockets', '@fastify/static', '@fastify/view', 'class-*', 'file-type']
    const define = { 'import.meta.url': JSON.stringify(outfile) }
    await optional('esbuild').build({ entryPoints: [file], outfile, bundle: true, minify: true, platform: 'node', external, define, logLevel: 'error' })
    for (const platform of ['express', 'fastify']) {
      const app = await startProcess(t, outfile, platform)
      await checkOutcomes(app, { '/a?login=1': unknown, ...thrown, '/a?returns=429': unknown })
      assert.deepEqual(await app.warned(), ['Nest'])
    }
  })
}

// Each test loads the other copy of Express for the first time, so that no earlier one has wrapped its layers.
const inner = {
  'an application with a route': express => express().post('/', fail),
  'an application with a function': express => express().use(fail),
  'a router with a function': express => express.Router().use(fail),
}
for (const [outer, other] of [['express', 'express4'], ['express4', 'express']]) {
  for (const [name, create] of Object.entries(inner)) {
    test(`${outer} mounts ${name} of ${other}`, withPackages, async t => {
      const [middleware, warned] = protect(t)
      // eslint-disable-next-line no-unused-vars -- Express recognizes an error handler by its four parameters.
      const mounted = create(newCopy(other)).use((error, req, res, next) => res.sendStatus(error.status))
      await checkOutcomes(await listen(optional(outer)().use(middleware).use('/inner', mounted), t), { '/inner': unknown })
      assert.deepEqual(warned(), [])
    })
  }

  test(`${outer} behind a middleware for node:http`, withPackages, async t => {
    const [middleware, warned] = protect(t)
    const app = newCopy(outer)().set('env', 'test').post('/throws', fail).post('/returns', (req, res) => res.sendStatus(429))
    await checkOutcomes(await listen((req, res) => middleware(req, res, () => app(req, res)), t), { '/throws': unknown, '/returns': freed(429) })
    assert.deepEqual(warned(), [])
  })
}

/** Loads Express again. */
function newCopy(name) {
  for (const file of Object.keys(require.cache)) if (/node_modules[\\/](express4?|router)[\\/]/.test(file)) delete require.cache[file]
  return optional(name)
}

test('a version of Express with other methods', withPackages, async t => {
  const [middleware, warned] = protect(t)
  const app = newCopy('express')().set('env', 'test').post('/', middleware, (req, res) => res.sendStatus(429))
  delete Object.getPrototypeOf(app.router.stack[0]).handleError
  await checkOutcomes(await listen(app, t), { '/': unknown })
  assert.deepEqual(warned(), ['Express'])
  newCopy('express')
})

test('Fastify with the middleware in @fastify/middie, and an error handler in a plugin', withMoreTime, async t => {
  const [middleware, warned] = protect(t)
  const app = await optional('fastify')().register(optional('@fastify/middie'))
  app.use(middleware).register(async plugin => {
    plugin.setErrorHandler((error, request, reply) => reply.code(error.statusCode).send({}))
    plugin.post('/throws', fail).post('/returns', (request, reply) => reply.code(429).send({}))
    plugin.post('/login', { preHandler: async () => { throw optional('http-errors')(401) } }, fail)
  })
  await checkOutcomes(await listenFastify(app, t), { '/throws': unknown, '/returns': freed(429), '/login': freed(401) })
  assert.deepEqual(warned(), [])
})

test('Fastify behind a middleware for node:http: the errors of a handler are seen', withMoreTime, async t => {
  const [middleware, warned] = protect(t)
  const { routing } = await optional('fastify')().post('/throws', fail).post('/returns', (request, reply) => reply.code(429).send({})).ready()
  await checkOutcomes(await listen((req, res) => middleware(req, res, () => routing(req, res)), t), { '/throws': unknown, '/returns': freed(429) })
  assert.deepEqual(warned(), [])
})

const catchInKoa = (ctx, next) => next().catch(error => { ctx.status = error.status })

test('Koa: an error handler in a composed function, and in a route at its first request', withPackages, async t => {
  const [middleware, warned] = protect(t)
  for (const raise of [ctx => ctx.throw(429), ctx => ctx.assert(false, 401)]) {
    await checkOutcomes(await listen(newKoa().use(middleware).use(optional('koa-mount')('/', [catchInKoa, raise])).callback(), t), { '/': unknown })
  }
  const router = newRouter().use(middleware).post('/first', catchInKoa, fail)
  const service = await listen(newKoa().use(router.routes()).callback(), t)
  await checkOutcomes(service, { '/first': unknown })
  router.post('/added', catchInKoa, fail).post('/returns', catchInKoa, ctx => { ctx.status = 429 })
  await checkOutcomes(service, { '/added': unknown, '/returns': freed(429) })
  assert.deepEqual(warned(), [])
})

test('Koa: a handler and its error handler inside koa-compose', withPackages, async t => {
  const compose = optional('koa-compose')
  const handler = ctx => {
    if (ctx.path === '/throws') fail()
    ctx.status = Number(ctx.path.slice(1))
  }
  for (const add of [
    (app, middleware) => app.use(middleware).use(compose([catchInKoa, handler])),
    (app, middleware) => app.use(compose([middleware, catchInKoa, handler])),
    (app, middleware) => app.use(newRouter().post('/:name', middleware, compose([catchInKoa, handler])).routes()),
    (app, middleware) => app.use(newRouter().post('/:name', compose([middleware, catchInKoa, handler])).routes()),
    (app, middleware) => app.use(middleware).use(newRouter().post('/:name', compose([catchInKoa, handler])).routes()),
  ]) {
    const [middleware, warned] = protect(t)
    const service = await listen(add(newKoa(), middleware).callback(), t)
    await checkOutcomes(service, { '/throws': unknown, '/201': stored(201), '/401': freed(401) })
    await checkOutcomes(service, { '/throws': unknown })
    assert.deepEqual(warned(), ['Koa'])
  }
})

test('Koa: a composed rate limiter before a route, and a composed router, free the key', withPackages, async t => {
  const compose = optional('koa-compose')
  const [middleware, warned] = protect(t)
  const limit = ctx => { ctx.status = 429 }
  const routes = () => newRouter().post('/', limit).routes()
  for (const steps of [[middleware, compose([limit]), routes()], [compose([middleware, limit]), routes()], [middleware, compose([routes()])]]) {
    await checkOutcomes(await listen(steps.reduce((app, step) => app.use(step), newKoa()).callback(), t), { '/': freed(429) })
  }
  assert.deepEqual(warned(), [])
})

test('Koa: a mounted application without a router', withPackages, async t => {
  const [middleware, warned] = protect(t)
  const service = await listen(newKoa().use(middleware).use(optional('koa-mount')('/a', newKoa().use(catchInKoa).use(fail))).callback(), t)
  await checkOutcomes(service, { '/a/1': unknown, '/a/2': unknown })
  assert.deepEqual(warned(), ['Koa'])
})

/** Each returns the request listener of a framework that responds with the status and the headers of an error. */
const listeners = {
  Hono: create => optional('@hono/node-server').getRequestListener(new (optional('hono').Hono)().post('/', c => {
    const { status, headers } = create(c.req.url)
    throw new (optional('hono/http-exception').HTTPException)(status, { res: new Response('', { status, headers }) })
  }).fetch, { overrideGlobalObjects: false }),
  Koa: create => newKoa().use(ctx => { throw create(ctx.url) }).callback(),
  Fastify: async create => { // Its errors are seen from the handler on.
    const onRequest = async request => { throw create(request.url) }
    return (await optional('fastify')().post('/', { onRequest }, fail).ready()).routing
  },
}

for (const [name, listenerOf] of Object.entries(listeners)) {
  test(`${name} behind a middleware for node:http`, withMoreTime, async t => {
    const listener = await listenerOf(url => {
      const [status, outcome] = url.split('?')[1].split('&')
      return optional('http-errors')(Number(status), { headers: outcome ? { 'Onced-Outcome': outcome } : {} })
    })
    const start = middleware => listen((req, res) => middleware(req, res, () => listener(req, res)), t)
    const [middleware, warned] = protect(t)
    const service = await start(middleware)
    await checkOutcomes(service, { '/?429&not-executed': freed(429), '/?400': stored(400) })
    assert.deepEqual(warned(), [])
    await checkOutcomes(service, { '/?429': unknown, '/?401': unknown })
    assert.deepEqual(warned(), [name])

    // A stored 400 would let a new key pay the order.
    const [guard] = protect(t, { labels: () => ({ order: randomUUID() }), oncePer: { label: 'order', name: 'payment' } })
    await checkOutcomes(await start(guard), { '/?400': unknown, '/?400&declined': stored(400), '/?402': stored(402) })
  })
}

test('node:http without a framework', async t => {
  const [middleware, warned] = protect(t)
  await checkOutcomes(await listen((req, res) => middleware(req, res, () => res.writeHead(429).end()), t), { '/': freed(429) })
  assert.deepEqual(warned(), [])
})
