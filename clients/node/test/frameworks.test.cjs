// Tests the middleware with Express, which is loaded from the directory ONCED_NODE_MODULES.
'use strict'

const assert = require('node:assert/strict')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, before, test } = require('node:test')
const { Client, onced } = require('../src/index.cjs')
const {
  charge, deferred, delayNode, header, listen, optional, readState, send, sendAndLeave, startNode,
} = require('./helper.cjs')

const express = optional('express')
const withExpress = { skip: !express && 'set ONCED_NODE_MODULES to a directory that contains express', timeout: 30_000 }
const timeout = 30_000

let node, client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url })
})
after(() => node.stop())

const log = { warn() {}, error() {} }
const protect = options => onced({ account: 'shared', nodes: node.url, log, ...options })
const stateOf = key => readState(client, key)

/** Sends a request twice, and expects the same body from one run of the handler. Returns the first response. */
async function sendTwice(url, request) {
  const first = await send(url, request)
  const second = await send(url, request)
  assert.deepEqual([header(first, 'Idempotency-Replayed'), header(second, 'Idempotency-Replayed')], ['false', 'true'])
  assert.deepEqual([second.status, String(second.body)], [first.status, String(first.body)])
  return first
}

test('Express: body parsers before and after onced()', withExpress, async t => {
  const app = express()
  const form = express.urlencoded({ extended: false })
  const parsers = [express.json(), form, express.raw({ type: 'image/png' }), express.text()]
  const echo = ({ body }, res) => res.json(Buffer.isBuffer(body) ? String(body) : JSON.stringify(body))
  app.post('/before', ...parsers, protect(), echo)
  app.post('/after', protect(), ...parsers, echo)
  const { url } = await listen(app, t)
  const bodies = {
    'application/json': ['{"a":1,"b":2}', '{"b":2, "a":1}', '{"a":1,"b":3}'],
    'application/x-www-form-urlencoded': ['a=1', 'a=1', 'a=2'],
    'image/png': ['\x89a', '\x89a', '\x89b'],
    'text/plain': ['a', 'a', 'b'],
  }
  for (const path of ['/before', '/after']) {
    for (const [type, [body, same, other]] of Object.entries(bodies)) {
      for (const headers of [{}, { 'Transfer-Encoding': 'chunked' }]) {
        const key = path + type + Object.keys(headers)
        const request = body => ({ ...charge(key, body, { 'Content-Type': type, ...headers }), path })
        const first = await send(url, request(body))
        const parsed = { 'application/x-www-form-urlencoded': '{"a":"1"}', 'text/plain': '"a"' }[type] ?? body
        assert.equal(JSON.parse(first.body), parsed)
        assert.equal(String((await send(url, request(same))).body), String(first.body))
        assert.equal((await send(url, request(other))).status, 409)
      }
    }
  }
})

test('uploaded files are compared by content', { timeout }, async t => {
  const errors = []
  const middleware = protect({ log: { warn() {}, error: (...texts) => errors.push(texts.join(' ')) } })
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'onced-'))
  t.after(() => fs.rmSync(directory, { recursive: true }))
  let count = 0
  const save = content => {
    const file = path.join(directory, String(count++))
    fs.writeFileSync(file, content)
    return file
  }
  const parsers = { // what they add to the request
    'multer, in memory': buffer => ({ file: { fieldname: 'photo', originalname: 'a.png', buffer } }),
    'multer, on disk': content => ({ files: [{ fieldname: 'photo', originalname: 'a.png', path: save(content) }] }),
    formidable: content => ({ files: { photo: [{ originalFilename: 'a.png', filepath: save(content) }] } }),
    'express-fileupload': data => ({ files: { photo: { name: 'a.png', data, tempFilePath: '' } } }),
    'multer-s3': () => ({ file: { fieldname: 'photo', originalname: 'a.png', location: 'https://s3/a.png' } }),
  }
  const { url } = await listen(async (req, res) => {
    const content = Buffer.concat(await req.toArray()).subarray(0, 1)
    Object.assign(req, { body: { note: 'n' } }, parsers[req.headers.parser](content))
    middleware(req, res, () => res.end('ok'))
  }, t)
  for (const parser of Object.keys(parsers)) {
    const upload = (content, boundary) => {
      const type = `multipart/form-data; boundary=${boundary}`
      return charge(`"${parser}"`, content + boundary, { 'Content-Type': type, parser })
    }
    const statuses = []
    for (const request of [upload('a', '1'), upload('a', '2'), upload('b', '2')]) {
      statuses.push((await send(url, request)).status)
    }
    // These bodies are not valid forms, so a file that has been sent elsewhere cannot be compared.
    assert.deepEqual(statuses, parser === 'multer-s3' ? [503, 503, 503] : [200, 200, 409], parser)
  }
  assert.match(errors[0], /use onced\(\) before the upload/)
})

test('a body that is gone before onced() is an error', { timeout }, async t => {
  const errors = []
  const middleware = protect({ log: { warn() {}, error: (...texts) => errors.push(texts.join(' ')) } })
  const { url } = await listen((req, res) => req.resume().on('end', () => middleware(req, res, () => res.end())), t)
  assert.equal((await send(url, charge('gone', 'x'))).status, 503)
  assert.match(errors.join(), /use onced\(\) before the parser/)
})

test('Express: responses', withExpress, async t => {
  const app = express()
  app.use((req, res, next) => res.set('X-Request-Id', req.get('Request')) && next())
  app.post('/charge', protect(), (req, res) => ({
    json: () => res.status(201).location('/charges/1').json({ id: 1 }),
    file: () => res.sendFile(__filename),
    redirect: () => res.redirect(303, '/charges/1'),
    status: () => res.sendStatus(402),
  }[req.onced.key]()))
  const { url } = await listen(app, t)
  for (const [key, status] of Object.entries({ json: 201, file: 200, redirect: 303, status: 402 })) {
    const first = await send(url, charge(key, '{}', { Request: '1' }))
    const second = await send(url, charge(key, '{}', { Request: '2' }))
    assert.deepEqual([first.status, second.status, String(second.body)], [status, status, String(first.body)])
    for (const name of ['Location', 'ETag', 'Content-Type', 'Content-Length', 'X-Powered-By']) {
      assert.equal(header(second, name), header(first, name))
    }
    assert.equal(header(second, 'X-Request-Id'), '2') // It belongs to the request, not to the operation.
  }
})

test('Express: errors', withExpress, async t => {
  const app = express()
  app.set('env', 'test') // Errors are not logged.
  const steps = {
    next: (req, res, next) => next(new Error('declined')),
    'not-executed': (req, res, next) => { res.set('Onced-Outcome', 'not-executed'); next(new Error('no card')) },
    'after-response': (req, res, next) => { res.json('charged'); next(new Error('no receipt')) },
    partial: (req, res, next) => { res.write('cha'); next(new Error('broken')) },
    async: async (req, res, next) => Promise.reject(new Error('rejected')).catch(next),
  }
  app.post('/charge', protect(), (req, res, next) => steps[req.onced.key](req, res, next))
  const { url } = await listen(app, t)
  assert.match(String((await send(url, charge('next'))).body), /Error: declined|Internal Server Error/)
  assert.equal(await stateOf('next'), 'unknown')
  assert.equal((await send(url, charge('async'))).status, 500)
  assert.equal(await stateOf('async'), 'unknown')
  assert.equal((await send(url, charge('not-executed'))).status, 500)
  assert.equal(await stateOf('not-executed'), 'key_not_found')
  assert.equal(String((await sendTwice(url, charge('after-response'))).body), '"charged"')
  await assert.rejects(send(url, charge('partial'))) // Express closes the connection.
  while (await stateOf('partial') === 'in_progress');
  assert.equal(await stateOf('partial'), 'unknown')
})

test('Express: the handler does not run if a timeout has already responded', withExpress, async t => {
  const { url: slow, delayed, proceed } = await delayNode(t, node, 'reserve')
  const app = express()
  const timer = (req, res, next) => {
    delayed.then(() => res.status(503).end('timeout'))
    next()
  }
  app.post('/charge', timer, protect({ nodes: slow }), () => assert.fail('the handler runs'))
  const { url } = await listen(app, t)
  assert.equal(String((await send(url, charge('timeout'))).body), 'timeout')
  assert.equal(await stateOf('timeout'), 'in_progress')
  proceed()
  while (await stateOf('timeout') !== 'key_not_found');
})

test('Express: sendFile continues after the client has disconnected', withExpress, async t => {
  const app = express()
  const started = deferred()
  app.post('/charge', protect(), (req, res) => started.resolve(res))
  const service = await listen(app, t)
  const { url } = service
  await sendAndLeave(service, { headers: [['Idempotency-Key', 'left']] }, started)
  const res = await started
  res.sendFile(__filename)
  while (await stateOf('left') === 'in_progress');
  const retry = await send(url, { headers: [['Idempotency-Key', 'left']] })
  assert.deepEqual([retry.status, header(retry, 'Idempotency-Replayed')], [200, 'true'])
})
