// Tests the middleware in Hono. e2e/frameworks runs the scenarios that all frameworks share.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { after, before, test } = require('node:test')
const { Client, onced } = require('../onced.cjs')
const { listen, optional, readState, startNode, withPackages } = require('./helper.cjs')

let node, client, warnings
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url })
})
after(() => client.close().then(node.stop))

function protect(t, options) {
  warnings = []
  const middleware = onced({ client, account: 'shared', log: { warn: text => warnings.push(text), error() {} }, ...options })
  t.after(middleware.close)
  return middleware
}

const newApp = () => new (optional('hono').Hono)().onError((error, c) => c.body(null, error.status ?? 500))

const refuse = status => () => {
  throw new (optional('hono/http-exception').HTTPException)(status)
}

/** Starts an application, and returns a function that sends it a request. */
async function serve(t, app) {
  const { url } = await listen(optional('@hono/node-server').getRequestListener(app.fetch), t)
  return (path, key, headers) => fetch(url + path, { method: 'POST', headers: { 'Idempotency-Key': key, ...headers }, body: '{"order":7}' })
}

test('a thrown error never releases the key', withPackages, async t => {
  const [once, handler] = [protect(t), c => c.text('paid')]
  const send = await serve(t, newApp()
    .post('/handler', once, refuse(401))
    .post('/before', once, refuse(429), handler)
    .post('/after', once, (_, next) => next().then(refuse(401)), handler)
    .post('/nothing', once, () => {})
    .route('/own', newApp().post('/errors', once, refuse(401))))
  for (const path of ['/handler', '/before', '/after', '/nothing', '/own/errors']) {
    const key = randomUUID()
    const { status } = await send(path, key)
    assert.deepEqual([status >= 500, await readState(client, key)], [true, 'unknown'], path)
  }
})

test('the timeout of Hono is no result, even as a 400', withPackages, async t => {
  const timeout = optional('hono/timeout').timeout(1)
  const send = await serve(t, newApp().onError((_, c) => c.body(null, 400)).post('/', protect(t), timeout, () => new Promise(() => {})))
  const key = randomUUID()
  assert.deepEqual([(await send('/', key)).status, await readState(client, key)], [504, 'unknown'])
})

test('each response has the headers of earlier middleware for its own request', withPackages, async t => {
  const { cors } = optional('hono/cors')
  const { requestId } = optional('hono/request-id')
  const { setCookie } = optional('hono/cookie')
  const send = await serve(t, newApp().use(cors({ origin: origin => origin }), requestId(), protect(t)).post('/', c => {
    for (const name of 'ab') setCookie(c, name, '1')
    return c.text(c.get('onced').key)
  }))
  const key = randomUUID()
  for (const [id, sentKey, status, cookies] of [['1', key, 200, 2], ['2', key, 200, 0], ['3', 'a,b', 400, 0]]) {
    const response = await send('/', sentKey, { Origin: `http://${id}.test`, 'X-Request-Id': id })
    const got = ['Access-Control-Allow-Origin', 'X-Request-Id'].map(name => response.headers.get(name))
    assert.deepEqual([response.status, response.headers.getSetCookie().length, ...got], [status, cookies, `http://${id}.test`, id])
    if (status === 200) assert.equal(await response.text(), key)
  }
  assert.deepEqual(warnings, [])
})

test('a guard has the same name as in Express', withPackages, async t => {
  const options = { labels: (_, params) => params, oncePer: 'order' }
  const handler = c => c.text('shipped')
  const onRoute = newApp().route('/api', newApp().post('/orders/:order/ship', protect(t, options), handler))
  const onAll = newApp().use(protect(t, { routes: { 'POST /api/orders/:order/ship': options } })).post('/api/orders/:order/ship', handler)
  for (const app of [onRoute, onAll]) {
    const [send, key, order] = [await serve(t, app), randomUUID(), randomUUID()]
    assert.equal((await send(`/api/orders/${order}/ship`, key)).status, 200)
    assert.equal((await (await send(`/api/orders/${order}/ship`, randomUUID())).json()).code, 'guard_already_done')
    assert.equal((await client.get(key)).once_per.name, 'POST /api/orders/{}/ship')
  }
})

test('the middleware can be used twice, and around validators', withPackages, async t => {
  const { validator } = optional('hono/validator')
  const [once, validate] = [protect(t), validator('json', value => value)]
  let runs = 0
  const handler = async c => c.json([++runs, c.req.valid('json'), await c.req.raw.text()])
  const send = await serve(t, newApp().use(validate, once).post('/', once, protect(t, { key: async c => (await c.req.json()).order }), validate, handler))
  for (const key of ['first', 'first', 'second']) {
    const response = await send('/', key, { 'Content-Type': 'application/json' })
    assert.deepEqual(await response.json(), [1, { order: 7 }, '{"order":7}'])
  }
})
