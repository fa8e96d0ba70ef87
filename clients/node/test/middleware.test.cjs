// Tests the middleware without a framework, and with a node of onced.
'use strict'

const assert = require('node:assert/strict')
const { once } = require('node:events')
const fs = require('node:fs')
const http = require('node:http')
const http2 = require('node:http2')
const net = require('node:net')
const { Readable, pipeline } = require('node:stream')
const { after, before, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const zlib = require('node:zlib')
const { Client, onced } = require('../src/index.cjs')
const { charge, deferred, delayNode, header, listen, readState, send, sendAndLeave, startNode } = require('./helper.cjs')

const timeout = 30_000
const log = { warn() {}, error() {} }

let node, nodes, client
before(async () => {
  node = await startNode()
  nodes = node.url
  client = new Client({ nodes })
})
after(() => node.stop())

/** Returns a middleware for this node. */
const protect = options => onced({ account: 'shared', nodes, log, ...options })

/** Starts a server without a framework. */
const serve = (t, handler, options) => {
  const middleware = protect(options)
  return listen((req, res) => middleware(req, res, () => handler(req, res)), t)
}

/** Sends a request twice, and checks that the second response is a replay of the first one. Returns it. */
async function sendTwice(url, request) {
  const first = await send(url, request)
  const second = await send(url, request)
  assert.deepEqual([header(first, 'Idempotency-Replayed'), header(second, 'Idempotency-Replayed')], ['false', 'true'])
  const comparable = ({ status, headers, body }) => ({
    status, body, headers: headers.map(([name, value]) => `${name.toLowerCase()}: ${value}`)
      .filter(line => !/^(date|connection|keep-alive|idempotency-replayed):/.test(line)).sort(),
  })
  assert.deepEqual(comparable(second), comparable(first))
  return first
}

const stateOf = key => readState(client, key)

test('a charge happens once', { timeout }, async t => {
  let charges = 0
  const { url } = await serve(t, (req, res) => res.end(`charge ${++charges} of ${req.onced.key}`))
  const responses = await Promise.all(Array.from({ length: 20 }, () => send(url, charge('"once"'))))
  const first = responses.filter(response => header(response, 'Idempotency-Replayed') === 'false')
  assert.deepEqual(first.map(({ body }) => String(body)), ['charge 1 of once'])
  assert.equal(String((await send(url, charge('once'))).body), 'charge 1 of once')
  assert.equal(JSON.parse((await send(url, charge('once', '{"amount":2}'))).body).code, 'idempotency_conflict')
  assert.equal(JSON.parse((await send(url, { headers: [] })).body).code, 'idempotency_key_required')
  assert.equal(charges, 1)
})

test('only requests that can do harm need a key', { timeout }, async t => {
  let runs = 0
  const { url } = await serve(t, (req, res) => res.end(String(++runs)))
  const run = async (method, key) => String((await send(url, { ...key ? charge(key, '') : {}, method })).body)
  assert.deepEqual([await run('GET', 'm1'), await run('GET', 'm1')], ['1', '2'])
  assert.deepEqual([await run('DELETE'), await run('PUT')], ['3', '4'])
  assert.deepEqual([await run('DELETE', 'm2'), await run('DELETE', 'm2')], ['5', '5'])
  assert.match(await run('PATCH'), /idempotency_key_required/)
})

test('accounts do not share keys', { timeout }, async t => {
  let runs = 0
  const { url } = await serve(t, (req, res) => res.end(String(++runs)), { account: async req => req.headers.user })
  const run = async user => String((await send(url, charge('shared', '{}', user ? { user } : {}))).body)
  assert.deepEqual([await run('ann'), await run('bob'), await run('ann'), await run('bob')], ['1', '2', '1', '2'])
  assert.match(await run(), /unauthenticated/)
})

test('responses are replayed byte for byte', { timeout }, async t => {
  const bytes = Buffer.from([0, 255, 10, 200])
  const handlers = {
    writeHead: res => res.writeHead(201, { 'Content-Type': 'text/plain', 'X-List': ['a', 'b'] }).end('é'),
    'writeHead with a reason and lines': res => res.writeHead(200, 'Fine', ['X-A', '1', 'X-A', '2']).end(),
    'write and end': res => { res.write('é', 'latin1'); res.write(bytes); res.end('aGk=', 'base64') },
    'a buffer that is reused': res => { const b = Buffer.from('abc'); res.write(b); b.fill(1); res.end() },
    'no body': res => { res.statusCode = 204; res.end() },
    'an empty body': res => res.end(),
    'a stream': res => Readable.from(['a', 'b', bytes]).pipe(res),
    'a pipeline': res => {
      res.setHeader('Content-Encoding', 'gzip')
      pipeline(fs.createReadStream(__filename), zlib.createGzip(), res, () => {})
    },
    'the callback of end': res => res.end('x', () => finished.push('x')),
  }
  const finished = []
  const { url } = await serve(t, (req, res) => handlers[req.onced.key](res))
  for (const name of Object.keys(handlers)) {
    const response = await sendTwice(url, charge(`"${name}"`, undefined, { 'Accept-Encoding': 'gzip' }))
    if (name === 'write and end') assert.equal(response.body.toString('latin1'), 'é' + bytes.toString('latin1') + 'hi')
    if (name === 'a buffer that is reused') assert.equal(String(response.body), 'abc')
  }
  assert.deepEqual(finished, ['x'])
})

test('the body reaches later parsers', { timeout }, async t => {
  const parse = async req => {
    const chunks = []
    for await (const chunk of req) chunks.push(chunk)
    return Buffer.concat(chunks)
  }
  const middleware = protect()
  const { url } = await listen(async (req, res) => {
    if (req.headers.late) await new Promise(resolve => setTimeout(resolve, 20)) // The body has arrived before onced().
    middleware(req, res, async () => res.end(await parse(req)))
  }, t)
  const large = Buffer.alloc(1 << 20, 'x')
  let count = 0
  for (const late of [undefined, '1']) {
    for (const body of ['', 'x', large]) {
      for (const more of [{}, { 'Transfer-Encoding': 'chunked' }, { Expect: '100-continue' }]) {
        const key = `body-${count++}`
        const headers = { ...late && { late }, ...more }
        const response = await send(url, charge(key, body, headers))
        assert.equal(response.status, 200, String(response.body))
        assert.ok(response.body.equals(Buffer.from(body)), `${body.length} ${JSON.stringify(more)} ${late}`)
        if (!body) continue
        const { status } = await send(url, charge(key, body + 'y', headers))
        assert.equal(status, body === large ? 413 : 409)
      }
    }
  }
})

test('chunks that arrive before onced() are all compared', { timeout }, async t => {
  const middleware = protect()
  const { url } = await listen(async (req, res) => {
    while (!req.complete) await sleep(1)
    middleware(req, res, () => req.pipe(res))
  }, t)
  const sendChunks = async chunks => {
    const request = http.request(url, { method: 'POST', agent: false, headers: { 'Idempotency-Key': 'chunks' } })
    for (const chunk of chunks) request.write(chunk)
    const [response] = await once(request.end(), 'response')
    return String(Buffer.concat(await response.toArray()))
  }
  assert.equal(await sendChunks(['a', 'b', 'c']), 'abc')
  assert.equal(await sendChunks(['abc']), 'abc')
  assert.match(await sendChunks(['a', 'b', 'd']), /idempotency_conflict/)
})

test('a connection can be reused if the handler does not read the body', { timeout }, async t => {
  const { url } = await serve(t, (req, res) => res.end(req.onced.key))
  const agent = new http.Agent({ keepAlive: true, maxSockets: 1 })
  t.after(() => agent.destroy())
  const sockets = new Set()
  for (const key of ['reuse-1', 'reuse-2', 'reuse-3']) {
    const headers = { 'Idempotency-Key': key, 'Transfer-Encoding': 'chunked' }
    const request = http.request(url, { method: 'POST', agent, headers })
    request.end('body')
    const [response] = await once(request, 'response')
    sockets.add(request.socket)
    assert.equal(String(await response.toArray()), key)
  }
  assert.equal(sockets.size, 1)
})

test('the handler decides what happens to the key', { timeout }, async t => {
  const { url } = await serve(t, (req, res) => {
    const [, status, outcome] = /^(\d+)-?(.*)$/.exec(req.onced.key)
    if (outcome) res.setHeader('Onced-Outcome', outcome)
    res.statusCode = Number(status)
    res.end()
  })
  const expected = {
    201: 'completed', 402: 'completed', 429: 'key_not_found', 500: 'unknown',
    '500-not-executed': 'key_not_found', '500-executed': 'completed', '200-unknown': 'unknown',
  }
  for (const [key, state] of Object.entries(expected)) {
    const response = await send(url, charge(key))
    assert.equal(response.status, key === '200-unknown' ? 504 : parseInt(key))
    assert.equal(header(response, 'Onced-Outcome'), undefined)
    assert.equal(await stateOf(key), state, key)
  }
})

test('the lease is renewed while the handler runs', { timeout }, async t => {
  const started = deferred()
  const { url } = await serve(t, (req, res) => started.resolve(res), { lease: '2s' })
  const first = send(url, charge('slow'))
  const res = await started
  const leaseEnd = async () => Date.parse((await client.get('slow')).lease_expires_at)
  const firstEnd = await leaseEnd()
  while (await leaseEnd() <= firstEnd + 2000) await sleep(50) // The cluster's time is then after the first lease.
  assert.equal(JSON.parse((await send(url, charge('slow'))).body).code, 'request_in_progress')
  res.end('done')
  assert.equal(String((await first).body), 'done')
})

test('a handler without a response has an unknown outcome until it responds', { timeout }, async t => {
  let respond
  const { url } = await serve(t, (req, res) => { respond = () => res.end('done') }, { timeout: '100ms' })
  const first = send(url, charge('stuck'))
  while (await stateOf('stuck') !== 'unknown');
  respond()
  assert.equal(String((await first).body), 'done')
  assert.equal(String((await send(url, charge('stuck'))).body), 'done')
})

test('the handler continues when the client disconnects', { timeout }, async t => {
  const handlers = {
    'gone-json': res => res.end('done'),
    'gone-pipe': res => Readable.from(['do', 'ne']).pipe(res),
    'gone-pipeline': res => pipeline(Readable.from(['do', 'ne']), res, () => {}),
    'gone-large': res => Readable.from(Array(40).fill(Buffer.alloc(1 << 16))).pipe(res),
  }
  const closed = []
  const middleware = protect()
  let started
  const service = await listen((req, res) => {
    res.on('close', () => closed.push(req.headers['idempotency-key']))
    middleware(req, res, () => started.resolve(res))
  }, t)
  const { url } = service
  for (const key of Object.keys(handlers)) {
    started = deferred()
    await sendAndLeave(service, { headers: [['Idempotency-Key', key]], path: '/' }, started)
    handlers[key](await started)
    while (await stateOf(key) === 'in_progress');
    const retry = await send(url, { headers: [['Idempotency-Key', key]], path: '/' })
    if (key === 'gone-large') assert.equal(JSON.parse(retry.body).code, 'response_not_kept')
    else assert.equal(String(retry.body), 'done', key)
    assert.ok(closed.includes(key))
  }
})

test('the handler does not run if the client disconnects before that', { timeout }, async t => {
  const { url: slow, delayed, proceed } = await delayNode(t, node, 'reserve')
  const middleware = protect({ nodes: slow })
  const { url } = await listen((req, res) => {
    req.socket.on('close', proceed)
    middleware(req, res, () => assert.fail('the handler runs'))
  }, t)
  const request = http.request(url, { method: 'POST', headers: { 'Idempotency-Key': 'gone-early' } })
  request.on('error', () => {}).end()
  await delayed
  assert.equal(await stateOf('gone-early'), 'in_progress')
  request.destroy()
  while (await stateOf('gone-early') !== 'key_not_found');
})

test('the outcome is unknown if the handler cannot complete its response', { timeout }, async t => {
  const failing = async function* () {
    yield 'a'
    throw new Error('failed')
  }
  const middleware = protect()
  const started = deferred()
  const service = await listen((req, res) => middleware(req, res, () => {
    const respond = () => pipeline(failing, res, () => {})
    if (req.onced.key === 'breaks') respond()
    else started.resolve(respond)
  }), t)
  await assert.rejects(send(service.url, charge('breaks')))
  while (await stateOf('breaks') !== 'unknown');
  await sendAndLeave(service, charge('gone-breaks'), started)
  const respond = await started
  respond()
  while (await stateOf('gone-breaks') !== 'unknown');
})

test('a large response is sent immediately, except for its end', { timeout }, async t => {
  const size = 3 << 20
  const { url } = await serve(t, (req, res) => {
    if (req.onced.key === 'large-length') res.setHeader('Content-Length', size)
    Readable.from(Array(48).fill(Buffer.alloc(1 << 16, 'x'))).pipe(res)
  })
  for (const key of ['large-length', 'large-chunked']) {
    const first = await send(url, charge(key))
    assert.deepEqual([first.status, first.body.length, header(first, 'Idempotency-Replayed')], [200, size, 'false'])
    const second = await send(url, charge(key))
    assert.deepEqual([second.status, JSON.parse(second.body).code], [409, 'response_not_kept'])
  }
})

test('the last byte is sent after the outcome is stored', { timeout }, async t => {
  const handlers = {
    small: res => res.end('abc'),
    'large-with-length': res => res.setHeader('Content-Length', 6).write('abc') && res.write('def') && res.end(),
    'large-in-chunks': res => res.write('abc') && res.end('def'),
  }
  for (const [key, sent] of [['small', ''], ['large-with-length', 'abc'], ['large-in-chunks', 'abc']]) {
    const { url: slow, delayed, proceed } = await delayNode(t, node, 'complete')
    const options = { nodes: slow, maxResponse: key === 'small' ? 3 : 2 }
    const { url } = await serve(t, (req, res) => handlers[req.onced.key](res), options)
    const socket = net.connect(new URL(url).port, '127.0.0.1')
    t.after(() => socket.destroy())
    let received = ''
    socket.on('data', data => { received += data })
    socket.write(`POST / HTTP/1.1\r\nHost: a\r\nIdempotency-Key: ${key}\r\nConnection: close\r\n\r\n`)
    await delayed
    if (sent) while (!received.includes(sent)) await once(socket, 'data')
    assert.doesNotMatch(received, /def|\r\n0\r\n/)
    if (!sent) assert.equal(received, '')
    proceed()
    await once(socket, 'end')
    assert.match(received, sent ? /def/ : /abc$/)
  }
})

test('without a node, nothing is started', { timeout }, async t => {
  const { url } = await serve(t, () => assert.fail('the handler runs'), { nodes: 'http://127.0.0.1:1' })
  const response = await send(url, charge('down'))
  assert.deepEqual([response.status, header(response, 'Retry-After')], [503, '1'])
  assert.equal(JSON.parse(response.body).retry, 'same_key')
})

test('the middleware can be used twice for a request', { timeout }, async t => {
  const [outer, inner] = [protect(), protect()]
  const { url } = await listen((req, res) => outer(req, res, () => inner(req, res, () => res.end('done'))), t)
  assert.equal(String((await sendTwice(url, charge('nested'))).body), 'done')
})

test('events are sent immediately', { timeout }, async t => {
  const { url } = await serve(t, (req, res) => {
    res.writeHead(200, { 'Content-Type': 'text/event-stream' })
    res.write('data: 1\n\n')
    req.socket.once('next', () => res.end('data: 2\n\n'))
    sockets.push(req.socket)
  })
  const sockets = []
  const request = http.request(url, { method: 'POST', headers: { 'Idempotency-Key': 'events' } })
  request.end()
  const [response] = await once(request, 'response')
  assert.equal(String((await once(response, 'data'))[0]), 'data: 1\n\n')
  assert.equal(await stateOf('events'), 'in_progress')
  const end = once(response, 'end')
  sockets[0].emit('next')
  assert.equal(String((await once(response, 'data'))[0]), 'data: 2\n\n')
  await end
  assert.equal(await stateOf('events'), 'completed')
})

test('HTTP/2', { timeout }, async t => {
  const middleware = protect()
  const server = http2.createServer((req, res) => middleware(req, res, () => {
    res.statusCode = 201
    res.write('a')
    req.pipe(res)
  }))
  await new Promise(resolve => server.listen(0, '127.0.0.1', resolve))
  const session = http2.connect(`http://127.0.0.1:${server.address().port}`)
  t.after(() => { session.close(); server.close() })
  for (const replayed of ['false', 'true']) {
    const request = session.request({ ':method': 'POST', ':path': '/charge', 'idempotency-key': 'h2' })
    request.end('b')
    const [headers] = await once(request, 'response')
    assert.deepEqual([headers[':status'], headers['idempotency-replayed']], [201, replayed])
    assert.equal(Buffer.concat(await request.toArray()).toString(), 'ab')
  }
})

test('HTTP/2: the handler continues when the client cancels its stream', { timeout }, async t => {
  const middleware = protect()
  const [started, closed] = [deferred(), deferred()]
  const server = http2.createServer((req, res) => {
    req.stream.on('close', closed.resolve)
    middleware(req, res, () => {
      const body = new Readable({ read() {} })
      body.pipe(res)
      started.resolve(body)
    })
  })
  await new Promise(resolve => server.listen(0, '127.0.0.1', resolve))
  const session = http2.connect(`http://127.0.0.1:${server.address().port}`)
  const request = session.request({ ':method': 'POST', ':path': '/charge', 'idempotency-key': 'h2-gone' })
  t.after(() => { session.destroy(); server.close() })
  request.end('b')
  const body = await started
  request.close(http2.constants.NGHTTP2_CANCEL)
  await closed
  body.push('done')
  body.push(null)
  session.close()
  await new Promise(resolve => server.close(resolve))
  assert.equal((await client.get('h2-gone')).response?.body, 'done')
})

test('the handler can read the body after the client has disconnected', { timeout }, async t => {
  const started = deferred()
  const service = await serve(t, (req, res) => started.resolve({ req, res }))
  await sendAndLeave(service, charge('unread'), started)
  const { req, res } = await started
  res.end(Buffer.concat(await req.toArray()))
  await service.close()
  assert.equal((await client.get('unread')).response.body, '{"amount":1}')
})

test('a value that cannot identify an account is an error', { timeout }, async t => {
  const errors = []
  const values = [
    [{ id: 1 }, /an object whose text is "\[object Object\]"/], [`${{}}`, /\[object Object\]/], [() => 1, /a function/],
    [true, /is true/], [NaN, /is NaN/], [Symbol('a'), /a symbol/], [Object.create(null), /an object/],
    [[{ id: 1 }], /an array with an object/], [[], /no items/], [new Map(), /object Map/], [new Error('x'), /an error/],
  ]
  const { url } = await serve(t, (req, res) => res.end('ran'), {
    account: req => values[req.headers.index][0], log: { warn() {}, error: (text, error) => errors.push(error.message) },
  })
  for (const [index, [account, message]] of [...values, [Promise.resolve('ann'), /a promise/]].entries()) {
    await assert.rejects(client.once('bad-account', () => assert.fail('the function runs'), { account }), message)
    await assert.rejects(client.reserve('bad-account', { account }), message)
    await assert.rejects(client.get('bad-account', { account }), message)
    if (index === values.length) break // The middleware awaits promises.
    assert.equal((await send(url, charge('bad-account', '{}', { index }))).status, 503)
    assert.match(errors.pop(), message)
  }
})

test('accounts keep their spelling', { timeout }, async t => {
  class ObjectId {
    toString = () => '65f1c0ffee'
  }
  const accounts = { ann: 'ann', 42: 42, '9007199254740993': 9007199254740993n, '65f1c0ffee': new ObjectId(), 'a,1': ['a', 1] }
  const { url } = await serve(t, (req, res) => res.end(req.headers.name), { account: req => accounts[req.headers.name] })
  for (const name of Object.keys(accounts)) {
    await send(url, charge('spelling', '{}', { name }))
    assert.equal((await client.get('spelling', { account: name })).response.body, name)
  }
})

test('requests whose URL is rewritten are compared as they were sent', { timeout }, async t => {
  const middleware = protect()
  const { url } = await listen((req, res) => {
    req.url = '/json'
    middleware(req, res, () => res.end())
  }, t)
  const statuses = []
  for (const path of ['/charges/json', '/refunds/json', '/json', '/charges/json']) {
    statuses.push((await send(url, { ...charge('rewritten'), path })).status)
  }
  assert.deepEqual(statuses, [200, 409, 409, 200])
  assert.equal((await client.get('rewritten')).request, 'POST /charges/json')
})

test('a replay is decompressed unless the retry accepts its coding', { timeout }, async t => {
  const bodies = {
    gzip: zlib.gzipSync('charged'), br: zlib.brotliCompressSync('charged'), deflate: zlib.deflateSync('charged'),
    'deflate, gzip': zlib.gzipSync(zlib.deflateSync('charged')),
  }
  if (zlib.zstdCompressSync) bodies.zstd = zlib.zstdCompressSync('charged')
  const { url } = await serve(t, (req, res) => res.setHeader('Content-Encoding', req.onced.key).end(bodies[req.onced.key]))
  const retry = async (coding, accept) => {
    const response = await send(url, charge(`"${coding}"`, '{}', accept ? { 'Accept-Encoding': accept } : {}))
    return [header(response, 'Content-Encoding'), response.body]
  }
  for (const [coding, body] of Object.entries(bodies)) {
    for (const accept of [coding, '*', `${coding.toUpperCase()};q=0.5`]) assert.deepEqual(await retry(coding, accept), [coding, body])
    for (const accept of [undefined, 'identity', 'compress', `*, ${coding};q=0`]) {
      assert.deepEqual(await retry(coding, accept), [undefined, Buffer.from('charged')])
    }
  }
  // Decompression stops at a limit. Such a body is sent as it is.
  bodies['x-gzip'] = Buffer.concat(Array(65).fill(zlib.gzipSync(Buffer.alloc(1 << 20))))
  await retry('x-gzip')
  assert.deepEqual(await retry('x-gzip'), ['x-gzip', bodies['x-gzip']])
})
