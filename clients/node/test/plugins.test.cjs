// Tests the middleware with the real frameworks and their plugins for uploads, mounting, and compression.
'use strict'

const assert = require('node:assert/strict')
const { randomBytes, randomUUID } = require('node:crypto')
const http = require('node:http')
const { Readable } = require('node:stream')
const { text } = require('node:stream/consumers')
const { after, before, test } = require('node:test')
const zlib = require('node:zlib')
const { Client, onced } = require('../src/index.cjs')
const { frameworks, listenFastify, newKoa, newRouter } = require('./apps.cjs')
const {
  charge, deferred, finalState, header, listen, optional, send, sendAndLeave, startNode, withPackages,
} = require('./helper.cjs')

let node, client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url })
})
after(() => node.stop())

const protect = options => onced({ account: 'shared', nodes: node.url, log: { warn() {}, error() {} }, ...options })
const summary = response => `${response.status} ${header(response, 'Idempotency-Replayed') ?? JSON.parse(response.body).code}`

let uploads = 0

/** Returns a request with a form. Its boundary is new, and has another length each time. */
function upload(key, content, amount = '1') {
  const boundary = randomBytes(8 + uploads++ % 20).toString('hex')
  const part = (parameters, value) => `--${boundary}\r\nContent-Disposition: form-data; ${parameters}\r\n\r\n${value}\r\n`
  const body = part('name="amount"', amount) + part('name="receipt"; filename="a.txt"', content) + `--${boundary}--\r\n`
  return charge(key, body, { 'Content-Type': `multipart/form-data; boundary=${boundary}` })
}

/** Checks a route that responds with the size of the uploaded file. The file spans several chunks. */
async function checkUploads(url, title) {
  const key = randomUUID()
  const content = 'a line\r\n--'.repeat(20_000)
  const responses = []
  for (const form of [[content + '1'], [content + '1'], [content + '2'], [content + '1', '2']]) {
    responses.push(await send(url, upload(key, ...form)))
  }
  const conflict = '409 idempotency_conflict'
  assert.deepEqual(responses.map(summary), ['200 false', '200 true', conflict, conflict], title)
  assert.deepEqual(responses.slice(0, 2).map(({ body }) => Number(body)), [200_001, 200_001], title)
}

for (const { name, start } of frameworks) {
  test(`${name}: closing the server finishes a charge whose client has left`, withPackages, async t => {
    for (const how of ['destroy', 'resetAndDestroy']) {
      const [key, started, charged] = [randomUUID(), deferred(), deferred()]
      const handler = () => {
        started.resolve()
        return charged
      }
      const service = await start(t, { protect: protect(), handler })
      await sendAndLeave(service, charge(key), started, how)
      let isClosed = false
      const closed = (service.shutDown ?? service.close)().then(() => { isClosed = true })
      assert.equal((await client.get(key)).state, 'in_progress')
      const wasClosed = isClosed
      charged.resolve({ id: 'ch_1' })
      await closed
      const { response } = await client.get(key)
      assert.deepEqual([wasClosed, response?.status, response?.body], [false, 201, '{"id":"ch_1"}'], how)
    }
  })
}

for (const name of ['express4', 'express']) {
  test(`${name}: uploads with multer`, withPackages, async t => {
    const multer = optional('multer')
    const elsewhere = { // like a storage engine for a bucket
      _handleFile: (req, { stream }, done) => text(stream).then(({ length }) => done(null, { size: length, location: randomUUID() })),
      _removeFile: (req, file, done) => done(),
    }
    const hideFile = (req, res, next) => {
      res.locals.file = req.file
      delete req.file
      next()
    }
    const addLocation = (req, res, next) => {
      req.body.location = randomUUID()
      next()
    }
    const orders = {
      before: [multer().single('receipt'), protect()],
      after: [protect(), multer().single('receipt')],
      'another storage': [multer({ storage: elsewhere }).single('receipt'), protect()],
      'a hidden file': [multer().single('receipt'), hideFile, protect()],
      'a location in the body': [multer().single('receipt'), hideFile, addLocation, protect()],
    }
    for (const [title, steps] of Object.entries(orders)) {
      const app = optional(name)().post('/charge', steps, (req, res) => res.json((req.file ?? res.locals.file).size))
      await checkUploads((await listen(app, t)).url, title)
    }
  })

  test(`${name}: the record of a mounted route has the whole path`, withPackages, async t => {
    const express = optional(name)
    const app = express().use('/charges', express.Router().post('/:id', protect(), (req, res) => res.end()))
    await send((await listen(app, t)).url, { ...charge(`route-${name}`), path: '/charges/7' })
    const { route, request } = await client.get(`route-${name}`)
    assert.deepEqual([route, request], ['POST /charges/:id', 'POST /charges/7'])
  })
}

test('Express: compression before and after onced()', withPackages, async t => {
  const compression = optional('compression')({ threshold: 0 })
  const handler = (req, res) => Readable.from(['charged ', 'once']).pipe(res.type('text'))
  const app = optional('express')().post('/before', compression, protect(), handler).post('/after', protect(), compression, handler)
  const { url } = await listen(app, t)
  for (const path of ['/before', '/after']) {
    const request = coding => send(url, { ...charge(path, '{}', { 'Accept-Encoding': coding }), path })
    for (const want of ['200 false', '200 true']) {
      const response = await request('gzip')
      assert.deepEqual([summary(response), String(zlib.gunzipSync(response.body))], [want, 'charged once'])
    }
    assert.equal(String((await request('identity')).body), 'charged once')
  }
})

test('Express: a large compressed response ends if the client leaves while it waits for the client', withPackages, async t => {
  const blocked = deferred()
  const app = optional('express')().use(optional('compression')())
  app.post('/charge', protect({ maxResponse: 1000 }), (req, res) => {
    // The first part exceeds all buffers, and the client does not read.
    Readable.from([randomBytes(16 << 20), 'end']).on('pause', blocked.resolve).pipe(res.type('text'))
  })
  await sendAndLeave(await listen(app, t), charge('blocked', '{}', { 'Accept-Encoding': 'gzip' }), blocked)
  assert.equal(await finalState(client, 'blocked'), 'completed')
})

test('Koa: parsers before and after onced(), streams, and earlier middleware', withPackages, async t => {
  const parser = optional('@koa/bodyparser').bodyParser()
  const types = []
  const earlier = async (ctx, next) => {
    await next()
    types.push(ctx.type)
    ctx.set('X-Response-Time', '1ms')
  }
  const handler = ctx => {
    ctx.type = 'text'
    ctx.body = Readable.from([JSON.stringify(ctx.request.body)])
  }
  for (const steps of [[parser, protect()], [protect(), parser]]) {
    const app = [earlier, ...steps, handler].reduce((app, step) => app.use(step), newKoa())
    const { url } = await listen(app.callback(), t)
    const key = randomUUID()
    for (const want of ['200 false', '200 true']) {
      const response = await send(url, charge(key))
      assert.deepEqual([summary(response), String(response.body), types.pop()], [want, '{"amount":1}', 'text/plain'])
    }
    assert.equal(summary(await send(url, charge(key, '{"amount":2}'))), '409 idempotency_conflict')
  }
})

test('Koa: uploads with @koa/multer', withPackages, async t => {
  const multer = optional('@koa/multer')().single('receipt')
  for (const [title, steps] of Object.entries({ before: [multer, protect()], after: [protect(), multer] })) {
    const router = newRouter().post('/charge', ...steps, ctx => { ctx.body = String(ctx.file.size) })
    await checkUploads((await listen(newKoa().use(router.routes()).callback(), t)).url, title)
  }
})

test('Koa: the body is stored if the handler ends between the end of the connection and its close', withPackages, async t => {
  const [started, ended] = [deferred(), deferred()]
  const app = newKoa().use(protect()).use(async ctx => {
    ctx.req.socket.on('end', ended.resolve)
    started.resolve()
    await ended
    ctx.body = 'charged'
  })
  await sendAndLeave(await listen(app.callback(), t), charge('half-closed'), started, 'end')
  await finalState(client, 'half-closed')
  assert.equal((await client.get('half-closed')).response.body, 'charged')
})

/** Starts Koa with the route /json under two prefixes. */
async function startMounted(t, options, handler = ctx => { ctx.body = ctx.originalUrl }) {
  const app = newKoa()
  for (const prefix of ['/charges', '/refunds']) {
    app.use(optional('koa-mount')(prefix, newRouter().post('/json', protect(options), handler).routes()))
  }
  const { url } = await listen(app.callback(), t)
  return async (key, prefix) => summary(await send(url, { ...charge(key), path: `${prefix}/json` }))
}

test('koa-mount: a record has the whole path, and one without a tag is compared as before', withPackages, async t => {
  const request = await startMounted(t)
  await request('mounted', '/charges')
  const record = await client.get('mounted')
  assert.deepEqual([record.route, record.request], ['POST /charges/json', 'POST /charges/json'])
  assert.equal(await request('mounted', '/refunds'), '409 idempotency_conflict')

  const { token } = await client.reserve('untagged', { fingerprint: record.fingerprint })
  assert.equal(await request('untagged', '/charges'), '409 request_in_progress')
  await client.complete('untagged', token, { status: 201 })
  assert.equal(await request('untagged', '/charges'), '201 true')
})

test('koa-mount: an attempt that has lost its key does not use the record of another path', withPackages, async t => {
  for (const refund of ['completed', 'unknown']) {
    const key = `lost-${refund}`
    const request = await startMounted(t, {}, async ctx => {
      if (ctx.mountPath === '/charges') {
        await client.release(key, ctx.onced.token) // like an operator
        await request(key, '/refunds')
      } else if (refund === 'unknown') {
        throw new Error('failed')
      }
      ctx.body = ctx.mountPath
    })
    assert.equal(await request(key, '/charges'), '504 false')
    const { state, response } = await client.get(key)
    assert.deepEqual([state, response?.body], [refund, refund === 'completed' ? '/refunds' : undefined])
  }
})

test('koa-mount: a replay without an owner is sent only if its record has none, or has expired', withPackages, async t => {
  let code, record
  const proxy = await listen((req, res) => {
    if (req.method === 'GET' && record) return res.end(JSON.stringify(record))
    if (req.method === 'GET') return res.writeHead(404).end(JSON.stringify({ code, detail: '' }))
    req.pipe(http.request(node.url + req.url, { method: req.method, headers: req.headers }, async response => {
      const body = Buffer.concat(await response.toArray()).toString()
      // Nodes before 1.2.0 do not send the owner with a replay.
      res.writeHead(response.statusCode, response.headers).end(body.replace(/("replayed":true.*)"owner"/, '$1"other"'))
    }).on('error', () => res.destroy()))
  })
  node.proxies.push(proxy)
  const request = await startMounted(t, { nodes: proxy.url })
  assert.equal(await request('checked', '/charges'), '200 false')
  code = 'key_not_found'
  assert.equal(await request('checked', '/charges'), '200 true')
  code = 'forbidden'
  assert.equal(await request('checked', '/charges'), '503 unavailable')
  record = { key: 'checked', state: 'completed' }
  assert.equal(await request('checked', '/charges'), '200 true')
  record.owner = 'first'
  assert.equal(await request('checked', '/charges'), '503 unavailable')
})

test('Fastify: headers of earlier hooks, streams, and the route', withPackages, async t => {
  let runs = 0
  const app = optional('fastify')()
  app.addHook('onRequest', async (request, reply) => { reply.header('X-Cors', '1') })
  app.post('/:kind', { preHandler: protect() }, async ({ params, body }) => {
    runs++
    return params.kind === 'stream' ? Readable.from([JSON.stringify(body)]) : body
  })
  const { url } = await listenFastify(app, t)
  for (const path of ['/json', '/stream']) {
    for (const want of ['200 false', '200 true']) {
      const response = await send(url, { ...charge(path), path })
      assert.deepEqual([summary(response), header(response, 'X-Cors'), String(response.body)], [want, '1', '{"amount":1}'])
    }
    assert.equal((await send(url, { ...charge(path, '{"amount":2}'), path })).status, 409)
  }
  assert.deepEqual([runs, (await client.get('/json')).route], [2, 'POST /:kind'])
})

test('Fastify: inject', withPackages, async () => {
  const app = optional('fastify')().post('/', { preHandler: protect() }, async ({ body }) => body)
  for (const replayed of ['false', 'true']) {
    const { headers, body } = await app.inject({ method: 'POST', url: '/', headers: { 'Idempotency-Key': 'inject' }, body: [1] })
    assert.deepEqual([headers['idempotency-replayed'], body], [replayed, '[1]'])
  }
})

test('Fastify: uploads and JSON with @fastify/multipart', withPackages, async t => {
  const sizeOfParts = async request => {
    let size
    for await (const part of request.parts()) if (part.file) size = (await part.toBuffer()).length
    return size
  }
  async function onFile(part) { // sends the file elsewhere
    this.size = (await text(part.file)).length
  }
  const save = async request => {
    if (request.isMultipart()) request.size = (await request.saveRequestFiles()).files[0].file.bytesRead
  }
  const variants = {
    'request.file': [{}, async request => (await (await request.file()).toBuffer()).length],
    'request.parts': [{}, sizeOfParts],
    saveRequestFiles: [{}, ({ size }) => size, save],
    attachFieldsToBody: [{ attachFieldsToBody: true }, async ({ body }) => (await body.receipt.toBuffer()).length],
    keyValues: [{ attachFieldsToBody: 'keyValues' }, ({ body }) => body.receipt.length],
    'attachFieldsToBody with onFile': [{ attachFieldsToBody: true, onFile }, ({ size }) => size],
    'keyValues with onFile': [{ attachFieldsToBody: 'keyValues', onFile }, ({ size }) => size],
  }
  for (const hook of ['preHandler', 'onRequest']) {
    for (const [title, [options, sizeOf, preValidation]] of Object.entries(variants)) {
      const app = optional('fastify')()
      await app.register(optional('@fastify/multipart'), { ...options })
      app.post('/charge', { preValidation, [hook]: protect() }, async request => request.isMultipart() ? sizeOf(request) : 0)
      const { url } = await listenFastify(app, t)
      await checkUploads(url, `${title}, ${hook}`)
      const key = randomUUID()
      const responses = [await send(url, charge(key)), await send(url, charge(key)), await send(url, charge(key, '{}'))]
      assert.deepEqual(responses.map(summary), ['200 false', '200 true', '409 idempotency_conflict'])
    }
  }
})

test('Fastify: requests that @fastify/compress decompresses', withPackages, async t => {
  for (const hook of ['preHandler', 'onRequest']) {
    const app = optional('fastify')()
    await app.register(optional('@fastify/compress'))
    await app.register(optional('@fastify/multipart'))
    app.post('/charge', { [hook]: protect() }, async ({ body }) => body)
    const { url } = await listenFastify(app, t)
    const request = body => send(url, charge(`gzip-${hook}`, zlib.gzipSync(body), { 'Content-Encoding': 'gzip' }))
    const responses = [await request('{"amount":1}'), await request('{"amount":1}'), await request('{"amount":2}')]
    assert.deepEqual(responses.map(summary), ['200 false', '200 true', '409 idempotency_conflict'])
    assert.equal(String(responses[1].body), '{"amount":1}')
  }
})

test('Nest: a handler that returns an Observable continues after a disconnect', withPackages, async t => {
  const [started, charged] = [deferred(), deferred()]
  const handler = () => optional('rxjs').defer(() => {
    started.resolve()
    return charged
  })
  const service = await frameworks.find(({ name }) => name === 'Nest').start(t, { protect: protect(), handler })
  await sendAndLeave(service, charge('observable'), started)
  charged.resolve('charged')
  await finalState(client, 'observable')
  assert.equal((await client.get('observable')).response.body, 'charged')
})
