// What the tests share: servers, requests, and a node of onced.
'use strict'

const { spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const http = require('node:http')
const os = require('node:os')
const path = require('node:path')

/**
 * Starts an HTTP server on a free port. It is closed at the end of the test t, if there is one, which waits until its
 * operations are recorded.
 */
async function listen(listener, t) {
  const server = listener instanceof http.Server ? listener : http.createServer(listener)
  await new Promise(resolve => server.listen(0, '127.0.0.1', resolve))
  const close = () => new Promise(resolve => {
    server.close(resolve)
    server.closeAllConnections()
  })
  t?.after(close)
  return { url: `http://127.0.0.1:${server.address().port}`, server, close }
}

/** Sends a request. Returns the status, the header lines, and the body as bytes. */
function send(url, { method = 'POST', path = '/charge', headers = [], body = '' } = {}) {
  return new Promise((resolve, reject) => {
    const request = http.request(url + path, { method, agent: false }, response => {
      const chunks = []
      response.on('data', chunk => chunks.push(chunk)).on('error', reject).on('end', () => {
        const { rawHeaders } = response
        const lines = rawHeaders.flatMap((name, i) => i % 2 ? [] : [[name, rawHeaders[i + 1]]])
        resolve({ status: response.statusCode, headers: lines, body: Buffer.concat(chunks) })
      })
    })
    for (const [name, value] of headers) request.setHeader(name, value)
    request.on('error', reject).end(body)
  })
}

/** Returns the value of a header. */
function header(response, name) {
  return response.headers.find(line => line[0].toLowerCase() === name.toLowerCase())?.[1]
}

/** Starts a node of onced. Returns its URL, and a function that stops it. */
async function startNode() {
  const binary = process.env.ONCED_BINARY
  if (!binary) throw new Error('ONCED_BINARY is not set; expected the path of the onced binary')
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'onced-'))
  const free = '127.0.0.1:0'
  const options = ['--no-auth', '--data-dir', directory, '--http-addr', free, '--cluster-addr', free]
  const child = spawn(binary, ['serve', ...options])
  const ended = new Promise(resolve => child.on('close', resolve))
  const proxies = []
  const stop = async () => {
    await Promise.all(proxies.map(proxy => proxy.close()))
    child.kill()
    await ended
    fs.rmSync(directory, { recursive: true })
  }
  let log = ''
  return new Promise((resolve, reject) => {
    child.on('error', reject).on('close', code => reject(new Error(`onced exited with code ${code}: ${log}`)))
    child.stderr.on('data', text => {
      log += text
      if (log.includes('msg=ready')) resolve({ url: /api=(\S+)/.exec(log)[1], stop, proxies })
    })
  })
}

/**
 * Starts a proxy before a node. It delays the first call with this name until proceed is called: a reserve after the
 * node has processed it, and any other call before that. The proxy stays until the node stops: a middleware that
 * lost it before a call's response would repeat the call for five minutes, and keep the process alive.
 */
async function delayNode(t, node, name) {
  let notify, proceed
  const delayed = new Promise(resolve => { notify = resolve })
  const permission = new Promise(resolve => { proceed = resolve })
  let count = 0
  t.after(() => proceed())
  const proxy = await listen(async (req, res) => {
    const isDelayed = req.url.endsWith(name) && count++ === 0
    const wait = () => {
      notify()
      return permission
    }
    if (isDelayed && name !== 'reserve') await wait()
    req.pipe(http.request(node.url + req.url, { method: req.method, headers: req.headers }, async response => {
      if (isDelayed && name === 'reserve') await wait()
      res.writeHead(response.statusCode, response.headers)
      response.pipe(res)
    }).on('error', () => res.destroy()))
  })
  node.proxies.push(proxy)
  return { url: proxy.url, delayed, proceed }
}

/** Returns a charge with an idempotency key, for send. */
function charge(key, body = '{"amount":1}', headers = {}) {
  return { headers: Object.entries({ 'Idempotency-Key': key, 'Content-Type': 'application/json', ...headers }), body }
}

/** Returns the state of a key. An error without a node ends the loops that wait for a state. */
async function readState(client, key) {
  const { state } = await client.get(key).catch(error => {
    if (error.code !== 'key_not_found') throw error
    return { state: error.code }
  })
  return state
}

/** Returns a package from ONCED_NODE_MODULES or from one of its workspaces, such as nest12, or undefined. */
function optional(name, workspace = '') {
  const directory = process.env.ONCED_NODE_MODULES
  if (directory) return require(require.resolve(name, { paths: [path.join(path.dirname(directory), workspace)] }))
}

/** The options of a test that needs packages. */
const withPackages = {
  skip: !process.env.ONCED_NODE_MODULES && 'needs the ONCED_NODE_MODULES that scripts/test sets', timeout: 60_000,
}

/** Returns a promise with its function resolve. */
function deferred() {
  let resolve
  const promise = new Promise(settle => { resolve = settle })
  return Object.assign(promise, { resolve })
}

/**
 * Sends a request, and disconnects when started resolves. Returns when the server has noticed that. how is the method
 * of the socket that disconnects.
 */
async function sendAndLeave({ url, server }, { path = '/charge', headers, body }, started, how = 'destroy') {
  const connected = once(server, 'connection')
  const request = http.request(url + path, { method: 'POST', agent: false, headers: Object.fromEntries(headers) })
  request.on('error', () => {}).on('response', response => response.on('error', () => {})).end(body)
  const [socket] = await connected
  const closed = new Promise(resolve => socket.on('close', resolve))
  await started
  request.socket[how]()
  await closed
}

/** Waits until a key is no longer in progress, and returns its state. */
async function finalState(client, key) {
  for (;;) {
    const state = await readState(client, key)
    if (state !== 'in_progress') return state
  }
}

module.exports = {
  charge, deferred, delayNode, finalState, header, listen, optional, readState, send, sendAndLeave,
  startNode, withPackages,
}
