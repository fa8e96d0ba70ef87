// Tests a standard Response as a result, and examples/hono. The server of Hono replaces the global class Response.
'use strict'

const assert = require('node:assert/strict')
const { exec, spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const readline = require('node:readline')
const { after, before, describe, it } = require('node:test')
const { promisify } = require('node:util')
const { gzipSync } = require('node:zlib')
const { Client } = require('../onced.cjs')
const { listen, optional, startNode, withPackages } = require('./helper.cjs')

describe('standard responses', () => {
  let node, client
  before(async () => {
    node = await startNode()
    client = new Client({ nodes: node.url })
  })
  after(() => client.close().then(node.stop))

  it('a Response keeps its status, and its body or the reason why not', async () => {
    const response = body => new Response(body, { status: 402 })
    const used = response('a')
    await used.text()
    for (const [key, result, expected] of [
      ['bytes', response(Buffer.from([0xff, 0])), /^ff00$/],
      ['empty', response(null), /^$/],
      ['largest', response(Buffer.alloc(512 << 10)), /^0+$/],
      ['endless', response(new ReadableStream({ pull: stream => stream.enqueue(Buffer.alloc(1 << 16)) })), /Response .* exceeds/],
      ['broken', response(new ReadableStream({ pull: stream => stream.error(new Error()) })), /broke off/],
      ['used', used, /already read/],
      ['nested', [response('a')], /inside another value/],
    ]) {
      for (const fn of [() => result, assert.fail]) {
        const [got] = [await client.once(key, fn)].flat()
        assert.equal(got.status, 402)
        assert.match(await got.arrayBuffer().then(bytes => Buffer.from(bytes).toString('hex'), String), expected)
      }
    }
  })

  it('declined can read a Response', async () => {
    const response = await client.once('declined', () => Response.json(true), { labels: { order: 1 }, declined: one => one.json() })
    assert.deepEqual([await response.json(), (await client.get('declined')).declined], [true, true])
  })

  it('Hono replays the Response of once, of a named operation, and of a step that fetches', withPackages, async t => {
    let runs = 0
    const provider = await listen((_, res) => {
      res.writeHead(201, { 'content-type': 'application/json', 'content-encoding': 'gzip' }).end(gzipSync(String(++runs)))
    }, t)
    const named = client.operation('hono', ({ step }, isFetched) => {
      return isFetched ? step('charge', () => fetch(provider.url)) : Response.json(++runs, { status: 201 })
    }, { timeout: '30s' })
    const app = new (optional('hono').Hono)()
      .post('/1', c => client.once('1', () => c.json(++runs, 201)))
      .post('/2', () => named('2', false, { account: 'ann' }))
      .post('/3', () => named('3', true, { account: 'ann' }))
    const { url } = await listen(optional('@hono/node-server').getRequestListener(app.fetch), t)
    for (const run of '112233') {
      const response = await fetch(`${url}/${run}`, { method: 'POST' })
      assert.deepEqual([response.status, response.headers.get('content-type'), await response.text()], [201, 'application/json', run])
    }
  })

  it('examples/hono finishes after kill -9, without a retry', withPackages, async t => {
    const [root, cwd] = [path.join(__dirname, '../../..'), fs.mkdtempSync(path.join(os.tmpdir(), 'onced-'))]
    t.after(() => fs.rmSync(cwd, { recursive: true }))
    for (const file of ['examples/hono/server.js', 'examples/hono/package.json']) {
      fs.cpSync(path.join(root, file), path.join(cwd, file))
    }
    fs.symlinkSync(path.resolve(process.env.ONCED_NODE_MODULES), path.join(cwd, 'node_modules'))
    fs.mkdirSync(path.join(cwd, 'examples/hono/node_modules'))
    fs.symlinkSync(path.join(root, 'clients/node'), path.join(cwd, 'examples/hono/node_modules/onced')) // as npm install does
    const [, curl, output] = /\n(curl .*?)\n.*```text\n(.*?)\n/s.exec(fs.readFileSync(path.join(root, 'examples/hono/README.md'), 'utf8'))
    const start = async CRASH => {
      const child = spawn(process.execPath, ['examples/hono/server.js'], { cwd, env: { ONCED_NODES: node.url, PORT: 0, LEASE: 3, CRASH } })
      t.after(() => child.kill(9))
      const lines = readline.createInterface(child.stdout)[Symbol.asyncIterator]()
      return { child, lines, exit: once(child, 'exit'), address: (await lines.next()).value.split(' ').at(-1) }
    }
    const first = await start('1')
    await assert.rejects(promisify(exec)(curl.replace('127.0.0.1:3000', first.address) + ' --noproxy 127.0.0.1'), /curl: \(5[26]\)/)
    assert.deepEqual(await first.exit, [null, 'SIGKILL'])
    const { child, lines, exit, address } = await start('')
    assert.equal((await lines.next()).value, output)

    const { fetchOnce } = await import('../fetch-once.mjs')
    const [url, headers] = [`http://${address}/shows/hamlet/tickets`, { Authorization: 'Bearer alice-token' }]
    const statuses = []
    for (const key of ['order-42', 'second', 'third', 'fourth']) statuses.push((await fetchOnce(url, { method: 'POST', headers, key })).status)
    assert.deepEqual(statuses, [201, 201, 201, 402]) // The credit is enough for three tickets.
    assert.equal((await fetch(url, { method: 'POST', headers })).status, 400)
    assert.equal((await fetch(url, { method: 'POST' })).status, 401)
    child.kill('SIGTERM')
    assert.deepEqual(await exit, [0, null])
  })
})
