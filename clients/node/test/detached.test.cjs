// Tests that shared work belongs to no request, even if a request has loaded the package and started that work.
'use strict'

const assert = require('node:assert/strict')
const { AsyncLocalStorage } = require('node:async_hooks')
const { randomUUID } = require('node:crypto')
const http = require('node:http')
const net = require('node:net')
const { after, before, describe, it } = require('node:test')
const { loadCopy } = require('./copy.cjs')
const { deferred, listen, send, startNode } = require('./helper.cjs')

describe('work that a request starts', { timeout: 60_000 }, () => {
  const trace = new AsyncLocalStorage()
  const inRequest = work => trace.run('request', work)
  const { Client, onced } = inRequest(loadCopy)
  const log = { warn() {}, error() {} }
  let node
  before(async () => { node = await startNode() })
  after(() => node.stop())

  function newClient(t) {
    const client = inRequest(() => new Client({ nodes: node.url, log }))
    t.after(() => client.close())
    return client
  }

  /** Returns the context of the next call with this path. */
  function contextOf(t, path) {
    const context = deferred()
    const { request } = http
    t.mock.method(http, 'request', (options, ...rest) => {
      if (options.path === path) context.resolve(trace.getStore() ?? 'none')
      return request(options, ...rest)
    })
    return context
  }

  /** Sends a request to a middleware that is created during another one. */
  async function serve(t, options, path) {
    const protect = inRequest(() => onced({ client: newClient(t), account: 'shared', log, ...options }))
    const { url } = await listen((req, res) => inRequest(() => protect(req, res, () => res.end())), t)
    await send(url, { path, headers: [['Idempotency-Key', randomUUID()]] })
  }

  it('sends batches in no context, and runs the function in its own', async t => {
    const [client, context] = [newClient(t), contextOf(t, '/v1/batch')]
    const pay = () => inRequest(() => client.once(randomUUID(), () => trace.getStore()))
    let found
    context.then(value => { found = value })
    while (!found) assert.deepEqual(await Promise.all([pay(), pay(), pay()]), ['request', 'request', 'request'])
    assert.equal(found, 'none')
  })

  it('opens connections and looks for the cluster in no context', async t => {
    const [client, probe, contexts] = [newClient(t), contextOf(t, '/readyz'), new Set()]
    const { connect } = net.Socket.prototype
    t.mock.method(net.Socket.prototype, 'connect', function (...args) {
      contexts.add(trace.getStore())
      return connect.apply(this, args)
    })
    await inRequest(() => client.once(randomUUID(), () => 'paid'))
    assert.deepEqual([await probe, [...contexts]], ['none', [undefined]])
  })

  for (const kind of ['lookup', 'operation']) {
    it(`polls for ${kind}s in no context`, async t => {
      const [client, context] = [newClient(t), contextOf(t, '/v1/lookups')]
      inRequest(() => client[kind](kind, () => null, kind === 'operation' ? { timeout: '30s' } : {}))
      assert.equal(await context, 'none')
    })
  }

  it('runs a background lookup in the context that has registered it', async t => {
    const [client, context, key] = [newClient(t), deferred(), randomUUID()]
    const find = () => {
      context.resolve(trace.getStore())
      return 'paid'
    }
    const lookup = trace.run('application', () => client.lookup('charges', find))
    const fail = () => { throw new Error('the provider has failed') }
    await assert.rejects(inRequest(() => client.once(key, fail, { lookup, timeout: '1s' })))
    assert.equal(await context, 'application')
  })

  it('reports observed requests in no context', async t => {
    const context = contextOf(t, '/v1/reports')
    await serve(t, { mode: 'observe' }, '/charge')
    assert.equal(await context, 'none')
  })

  it('reports warnings in no context', async t => {
    const context = contextOf(t, '/v1/reports')
    await serve(t, { routes: { 'POST /charge': { oncePer: 'order', labels: () => ({ order: 7 }) } } }, '/v2/charge')
    assert.equal(await context, 'none')
  })
})
