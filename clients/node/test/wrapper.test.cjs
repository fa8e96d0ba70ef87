// Tests the wrapper for handlers from Request to Response. e2e/frameworks runs it in Next.js.
'use strict'

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, before, test } = require('node:test')
const { promisify } = require('node:util')
const { gzipSync } = require('node:zlib')
const { Client, onced } = require('../onced.cjs')
const { deferred, finalState, listen, optional, readState, startNode, withPackages } = require('./helper.cjs')

const quiet = { warn() {}, error() {} }
let node, client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url, log: quiet })
})
after(() => client.close().then(node.stop))

function protect(t, options) {
  const middleware = onced({ client, account: 'shared', ...options })
  t.after(middleware.close)
  return middleware
}

/** Returns a request without Content-Length, as if its body came in chunks. */
function post(key, { url = 'http://internal/charge', body = '{"amount":1}', headers, ...init } = {}) {
  headers = { 'Content-Type': 'application/json', ...key && { 'Idempotency-Key': key }, ...headers }
  return new Request(url, { method: 'POST', headers, body, duplex: 'half', ...init })
}

/** Returns the status, and the code of an error or else the body. */
async function summary(promise) {
  const response = await promise
  const text = await response.text()
  return `${response.status} ${response.headers.get('content-type') === 'application/problem+json' ? JSON.parse(text).code : text}`
}

test('further arguments reach the handler, and the first one reaches the options', async t => {
  const [key, context] = [randomUUID(), { user: 'ann', params: Promise.resolve({ order: '7' }) }]
  const options = { account: (_, { user }) => user, key: (_, { id }) => id, labels: (_, params) => params }
  const request = post()
  const handler = protect(t, options).wrap((...args) => {
    assert.deepEqual(args.map((value, i) => value === [request, context, 3][i]), [true, true, true])
    return new Response(request.onced.key)
  })
  assert.equal(await summary(handler(request, Object.assign(context, { id: key }), 3)), `200 ${key}`)
  assert.deepEqual((await client.get(key, { account: 'ann', scope: 'key:function' })).labels, { order: '7' })
})

test('each option and the handler read the raw body in any way', async t => {
  const body = `id=${randomUUID()}&note=K%C3%B6ln&raw=ä \r\n`
  const readAll = async request => {
    const bytes = [request.arrayBuffer(), request.bytes(), request.blob(), request.body, request.clone().text(), request.text()]
    for (const one of bytes) assert.equal(await new Response(await one).text(), body)
    assert.equal(request.bodyUsed, false)
    return (await request.formData()).get('id')
  }
  const handler = protect(t, { account: readAll, key: readAll }).wrap(async request => new Response(await readAll(request)))
  for (const length of [{}, { 'Content-Length': Buffer.byteLength(body) }]) {
    const headers = { 'Content-Type': 'application/x-www-form-urlencoded', ...length }
    assert.equal(await summary(handler(post('', { body, headers }))), `200 ${body.slice(3, 39)}`)
  }
})

test('a body that is malformed, too large, or incomplete runs nothing', async t => {
  const handler = protect(t, { key: async request => (await request.json()).id, maxRequest: 100 }).wrap(assert.fail)
  const endless = new ReadableStream({ pull: stream => stream.enqueue(Buffer.alloc(64)) })
  assert.equal(await summary(handler(post('', { body: '{"id":' }))), '400 idempotency_key_invalid')
  assert.equal(await summary(handler(post('', { body: endless }))), '413 request_too_large')
  assert.equal(await summary(handler(post('', { headers: { 'Content-Length': 101 } }))), '413 request_too_large')
  assert.equal(await summary(handler(post('', { body: null, signal: AbortSignal.abort() }))), '400 invalid_request')
})

test('a request that is not protected keeps its body, its signal, and its errors', async t => {
  const error = new Error('failed')
  for (const [options, key] of [[{ optional: true }, ''], [{ mode: 'observe' }, randomUUID()]]) {
    const middleware = protect(t, { ...options, maxRequest: 100 })
    const body = ReadableStream.from(Array.from({ length: 10 }, () => Buffer.alloc(50)))
    assert.equal(await summary(middleware.wrap(async request => Response.json((await request.text()).length))(post(key, { body }))), '200 500')
    const connection = new AbortController()
    await assert.rejects(middleware.wrap(request => {
      connection.abort(error)
      request.signal.throwIfAborted()
    })(post(key, { signal: connection.signal })), thrown => thrown === error)
  }
  assert.equal(await summary(protect(t).wrap(() => new Response('page'))(new Request('http://internal/'))), '200 page')
})

test('the handler sees its key without quotes, and no disconnect', async t => {
  const [key, connection] = [randomUUID(), new AbortController()]
  const handler = protect(t).wrap(request => {
    connection.abort()
    return Response.json([request.signal.aborted, request.headers.get('Idempotency-Key')])
  })
  await handler(post(`"${key}"`, { signal: connection.signal }))
  assert.equal(await summary(handler(post(key))), `200 [false,"${key}"]`)
})

test('a stream that nobody reads is stored after its client has left', async t => {
  for (const leavesEarly of [true, false]) {
    const [key, connection] = [randomUUID(), new AbortController()]
    const events = Array.from({ length: 8 }, () => Buffer.alloc(1 << 16, 'x'))
    const handler = protect(t, { log: { warn: assert.fail, error: assert.fail } }).wrap(() => {
      if (leavesEarly) connection.abort()
      return new Response(ReadableStream.from(events), { headers: { 'Content-Type': 'text/event-stream' } })
    })
    await handler(post(key, { signal: connection.signal }))
    connection.abort()
    assert.equal(await finalState(client, key), 'completed')
    assert.equal((await (await handler(post(key))).text()).length, 8 << 16)
    assert.ok(!process.listeners('exit').some(({ name }) => name === 'sendLastCalls'), 'a shutdown would wait for the stream')
  }
})

test('an endless stream waits for its reader, and is canceled after the timeout if its client has left', async t => {
  const [key, canceled] = [randomUUID(), deferred()]
  let parts = 0
  const body = new ReadableStream({ pull: stream => stream.enqueue(Buffer.alloc(1 << 16, parts++)), cancel: canceled.resolve })
  const handler = protect(t, { timeout: 200, maxResponse: 1000 }).wrap(() => new Response(body, { headers: { 'Content-Type': 'text/event-stream' } }))
  const response = await handler(post(key))
  assert.equal(await finalState(client, key), 'unknown')
  assert.ok(parts < 10, `${parts} parts were read ahead`)
  await response.body.cancel()
  await canceled
})

test('a handler that fails leaves an unknown outcome, and an error without a status', async t => {
  const cause = Object.assign(new Error('the second call failed'), { status: 302, location: '/login' })
  const broken = () => new ReadableStream({ pull: stream => stream.error(cause) })
  for (const fail of [() => Promise.reject(cause), () => new Response(broken(), { headers: { 'Onced-Outcome': 'executed' } }), () => {}]) {
    const key = randomUUID()
    await assert.rejects(protect(t).wrap(fail)(post(key)), error => error.cause instanceof Error && !('status' in error))
    assert.equal(await finalState(client, key), 'unknown')
  }
})

test('a second call with the same Request is a retry', async t => {
  const request = post(randomUUID())
  const handler = protect(t).wrap(() => Promise.reject(new Error('the charge has timed out')))
  await assert.rejects(handler(request), /timed out/)
  assert.equal(await summary(handler(request)), '409 outcome_unknown')
})

test('an observed request can be forwarded, and a thrown Response keeps its body', async t => {
  const request = post(randomUUID(), { headers: { 'Content-Length': 12 } })
  const handler = protect(t, { mode: 'observe' }).wrap(async request => { throw new Response(await new Request(request).text()) })
  assert.equal(await summary(handler(request).then(assert.fail, thrown => thrown)), '200 {"amount":1}')
})

test('a retry resumes the steps after an error', async t => {
  let charges = 0
  const handler = protect(t, { steps: true }).wrap(async ({ onced: { step, attempt } }) => {
    const charge = await step('charge', () => ++charges)
    if (attempt === 1) throw new Error('the database is down')
    return Response.json(charge)
  })
  const key = randomUUID()
  await assert.rejects(handler(post(key)), /the database is down/)
  assert.equal(await summary(handler(post(key))), '200 1')
})

test('a thrown redirect is stored, even with a status that would release the key', async t => {
  for (const [thrown, status, location] of [
    [Response.redirect('http://shop.test/done', 307), 307, 'http://shop.test/done'],
    [Object.assign(new Error(), { digest: 'NEXT_REDIRECT;replace;/東京?a=%20;b;308;' }), 308, '/%E6%9D%B1%E4%BA%AC?a=%20;b'],
    [new class Redirect { status = 303; location = '/done' }(), 303, '/done'], // SvelteKit
  ]) {
    const key = randomUUID()
    for (const handler of [() => Promise.reject(thrown), assert.fail]) {
      const response = await protect(t).wrap(handler)(post(key))
      assert.deepEqual([response.status, response.headers.get('Location')], [status, location])
    }
  }
})

test('a thrown 404 does not open a guard', async t => {
  const notFound = Object.assign(new Error(), { digest: 'NEXT_HTTP_ERROR_FALLBACK;404' })
  const order = randomUUID()
  const handler = protect(t, { labels: () => ({ order }), oncePer: { label: 'order', name: 'ship' } }).wrap(() => Promise.reject(notFound))
  assert.equal(await summary(handler(post(randomUUID()))), '504 outcome_unknown')
  assert.equal(await summary(handler(post(randomUUID()))), '409 guard_outcome_unknown')
})

test('the response of another service is decoded, and never releases the key', async t => {
  const provider = await listen((req, res) => {
    const [, status, outcome] = req.url.split('/')
    res.writeHead(status, { 'Content-Encoding': 'gzip', ...outcome && { 'Onced-Outcome': outcome } }).end(gzipSync('body'))
  }, t)
  for (const [path, expected] of Object.entries({
    '201/declined': '201 body', 429: '504 outcome_unknown', '409/not-executed': '504 outcome_unknown', 999: '599 body',
  })) {
    const response = await protect(t).wrap(() => fetch(`${provider.url}/${path}`))(post(randomUUID()))
    const headers = ['Content-Encoding', 'Onced-Outcome'].map(name => response.headers.get(name))
    assert.deepEqual([await summary(response), headers[0], headers[1] === 'declined'], [expected, null, false])
  }
  const failure = await client.once(randomUUID(), () => fetch(`${provider.url}/503`))
  assert.deepEqual([await summary(failure), failure.headers.get('Content-Encoding')], ['503 body', null])
})

test('an application as the handler cannot release a key with a hidden error', withPackages, async t => {
  const app = new (optional('hono').Hono)().post('/charge', () => {
    throw new (optional('hono/http-exception').HTTPException)(429)
  })
  for (const handler of [app.fetch, app.fetch.bind(app)]) {
    assert.equal(await summary(protect(t).wrap(handler)(post(randomUUID()))), '504 outcome_unknown')
  }
})

test('a service moves between Express and the wrapper with its keys', withPackages, async t => {
  const express = optional('express')
  const [middleware, parsers] = [protect(t), [express.json(), express.urlencoded()]]
  const start = async (...steps) => {
    const { url } = await listen(express().post('/charge', ...steps, optional('compression')({ threshold: 0 }), (_, res) => res.send('Express')), t)
    return (key, init) => summary(fetch(post(key, { ...init, url: `${url}/charge?b=%20&a=1` })))
  }
  const [parsing, raw] = [await start(parsers, middleware), await start(middleware, parsers)]
  const handler = middleware.wrap(() => new Response('wrapper'))
  const wrapped = (key, init) => summary(handler(post(key, { ...init, url: 'https://internal:8443/charge?b=%20&a=1' })))
  const form = { body: 'name=K%C3%B6ln+1&item=a&item=b', headers: { 'Content-Type': 'application/x-www-form-urlencoded', 'Accept-Encoding': 'gzip' } }
  const check = async (first, retry, init, expected, other = init) => {
    const key = randomUUID()
    await first(key, init)
    assert.equal(await retry(key, other), expected, init.body)
  }
  for (const init of [{ body: '{ "b": [1.5, "ä"], "a": null }' }, { body: '{"amount":10.0}' }, form]) {
    for (const first of [parsing, raw]) await check(first, wrapped, init, '200 Express')
    await check(wrapped, raw, init, '200 wrapper')
  }
  await check(wrapped, parsing, { body: '{ "b": [1.5, "ä"], "a": null }' }, '200 wrapper')
  for (const body of ['{"id":9007199254740993}', '{"id":1}', '{"id":']) {
    await check(wrapped, wrapped, { body: '{"id":9007199254740992}' }, '409 idempotency_conflict', { body })
  }
})

test('the middleware itself names the wrapper if it gets a handler or a Request', async t => {
  const key = randomUUID()
  for (const args of [[() => {}], [post(key)], [post(key), { params: {} }]]) assert.throws(() => protect(t)(...args), /method wrap/)
  await assert.rejects(protect(t).wrap(assert.fail)({ request: post(key) }), /takes a Request first/)
  assert.equal(await readState(client, key), 'key_not_found')
})

test('in Express, the functions of the options get only the request', withPackages, async t => {
  const count = (...args) => args.length === 1 && randomUUID()
  const { url } = await listen(optional('express')().post('/', protect(t, { account: count, key: count }), (_, res) => res.end()), t)
  assert.equal(await summary(fetch(post('', { url }))), '200 ')
})

test('refused requests do not prolong a shutdown', { timeout: 30_000 }, async () => {
  const script = `
    const { MemoryClient, onced } = require(${JSON.stringify(require.resolve('../onced.cjs'))})
    const post = key => handler(new Request('http://internal/', { method: 'POST', headers: { 'Idempotency-Key': key } }))
    const refused = Promise.withResolvers()
    const handler = onced({ account: 'shared', client: new MemoryClient() }).wrap(async request => {
      if (request.onced.key !== 'first') return new Response()
      process.kill(process.pid, 'SIGTERM')
      setInterval(async () => (await post('later')).status === 503 && refused.resolve(), 20)
      await refused.promise
      return new Response('charged')
    })
    post('first').then(response => response.text()).then(text => setTimeout(console.log, 50, text))`
  const running = promisify(execFile)(process.execPath, ['-e', script], { timeout: 25_000, killSignal: 'SIGKILL' })
  await assert.rejects(running, { signal: 'SIGTERM', stdout: 'charged\n' })
})

test('workerd gets an error that names the gateway', withPackages, async t => {
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), 'onced-'))
  t.after(() => fs.rmSync(cwd, { recursive: true }))
  const contents = "import { onced } from '../onced.cjs'; export default { test() { onced({ account: 'shared' }) } }"
  optional('esbuild').buildSync({ stdin: { contents, resolveDir: __dirname }, bundle: true, format: 'esm', outfile: path.join(cwd, 'worker.js') })
  const { default: workerd, compatibilityDate } = optional('workerd')
  for (const date of ['2025-01-01', compatibilityDate]) { // Only the later one imitates Node.js.
    fs.writeFileSync(path.join(cwd, 'config.capnp'), `using Workerd = import "/workerd/workerd.capnp";
      const config :Workerd.Config = (services = [(name = "shop", worker = (
        modules = [(name = "worker", esModule = embed "worker.js")], compatibilityDate = "${date}"))]);`)
    await assert.rejects(promisify(execFile)(workerd, ['test', 'config.capnp'], { cwd }), /this runtime cannot run the client.*gateway/)
  }
})
