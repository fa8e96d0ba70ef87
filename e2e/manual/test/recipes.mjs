// The scenarios of TestGraphQLAndMCP. They run in a directory with the files of one recipe, whose server is running.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { EventEmitter, once as event } from 'node:events'
import { createServer } from 'node:http'
import { after, test } from 'node:test'
import { promisify } from 'node:util'
import { Client as Cluster } from 'onced'

const { RECIPE, PORT, PROVIDER } = process.env
const isGraphQL = RECIPE === 'graphql'
const url = `http://127.0.0.1:${PORT}/${isGraphQL ? 'graphql' : 'mcp'}`
const cluster = new Cluster()

// ---- The payment provider. Each scenario has its own card, which is also its key. -----------------------------------

const calls = [] // such as "charge/CARD"
const arrivals = new EventEmitter()
const results = new Map() // of a card's next charge, or a promise that delays it
const count = path => calls.filter(call => call === path).length
const charges = card => count(`charge/${card}`)

const provider = createServer(async (req, res) => {
  const [, kind, card] = req.url.split('/')
  calls.push(`${kind}/${card}`)
  arrivals.emit('call')
  if (kind !== 'charge') return res.end()
  const [id, result] = [`${card}_${charges(card)}`, results.get(card)]
  results.delete(card)
  res.end(await result ?? id)
})
await event(provider.listen(PROVIDER.split(':')[1], '127.0.0.1').unref(), 'listening')
after(() => provider.closeAllConnections())

async function arrived(path, times = 1) {
  while (count(path) < times) await event(arrivals, 'call')
}

/** Delays the next charge of a card. Returns a function that lets it end. */
function hold(card) {
  let finish
  results.set(card, new Promise(resolve => { finish = resolve }))
  return finish
}

// ---- The callers. Each call has a new client, and returns { id }, { declined }, or { code, retry, message }. --------

async function apolloClient({ token = 'alice-token', fetch, persisted }) {
  const { ApolloClient, HttpLink, InMemoryCache, gql } = await import('@apollo/client')
  const { PersistedQueryLink } = await import('@apollo/client/link/persisted-queries')
  let link = new HttpLink({ uri: url, fetch, headers: { authorization: `Bearer ${token}` } })
  const sha256 = text => createHash('sha256').update(text).digest('hex')
  if (persisted) link = new PersistedQueryLink({ sha256 }).concat(link)
  const client = new ApolloClient({ link, cache: new InMemoryCache(), devtools: { enabled: false } })
  return (text, variables, signal) => client.mutate({
    mutation: gql(text), variables, errorPolicy: 'all', fetchPolicy: 'no-cache', context: { fetchOptions: { signal } },
  })
}

async function payWithGraphQL({ key, ...variables }, options) {
  const mutate = await apolloClient(options)
  const { data, error } = await mutate(`mutation ($key: String!, $card: String!, $amount: Int!, $currency: String) {
    charge(idempotencyKey: $key, card: $card, amount: $amount, currency: $currency) {
      ... on Charge { id }
      ... on Decline { reason }
    }
  }`, { key, ...variables }, options.signal)
  if (!error) return data.charge.id ? { id: data.charge.id } : { declined: data.charge.reason }
  if (!error.errors) throw error
  const [{ message, extensions: { stacktrace, ...extensions } }] = error.errors
  assert.doesNotMatch(String(stacktrace), /secret|OncedError/)
  return { ...extensions, message }
}

async function mcpClient({ token = 'alice-token', fetch, target = url }) {
  const { Client } = await import('@modelcontextprotocol/sdk/client/index.js')
  const { StreamableHTTPClientTransport } = await import('@modelcontextprotocol/sdk/client/streamableHttp.js')
  const client = new Client({ name: 'test', version: '1.0.0' })
  const requestInit = { headers: { authorization: `Bearer ${token}` } }
  await client.connect(new StreamableHTTPClientTransport(new URL(target), { requestInit, fetch }))
  return client
}

async function payWithMCP({ key, ...args }, options) {
  const client = await mcpClient(options)
  try {
    const call = { name: 'charge', arguments: { idempotency_key: key, ...args } }
    const { isError, content: [{ text }] } = await client.callTool(call, undefined, { signal: options.signal })
    if (isError) return text.startsWith('{') ? JSON.parse(text) : { message: text }
    const { result } = JSON.parse(text)
    return result.status === 'paid' ? { id: result.id } : { declined: result.reason }
  } finally {
    await client.close()
  }
}

const pay = (key, args, options = {}) =>
  (isGraphQL ? payWithGraphQL : payWithMCP)({ key, card: key, amount: 1299, ...args }, options)

/** Checks the advice of an error, and that the error contains nothing else. */
function assertRefused({ message, ...fields }, code, retry) {
  assert.deepEqual(fields, { code, retry })
  assert.match(message, retry === 'stop' ? /not even with a new key/ : /with the same key/)
  assert.doesNotMatch(message, /\d|secret|token/)
}

/** Returns a fetch that adds the bodies of each POST request and its response to a list. */
const recording = exchanges => async (target, init) => {
  const response = await fetch(target, init)
  if (init.body) exchanges.push({ request: JSON.parse(init.body), response: await response.clone().text() })
  return response
}

// ---- All recipes ----------------------------------------------------------------------------------------------------

test('a retry from a new client gets the result, and a new key runs', async () => {
  assert.deepEqual(await pay('retry'), { id: 'retry_1' })
  assert.deepEqual(await pay('retry'), { id: 'retry_1' })
  assert.deepEqual(await pay('retry', { currency: 'eur' }), { id: 'retry_1' }) // the default
  assert.equal(charges('retry'), 1)
  assert.deepEqual(await pay('retry-2', { card: 'retry' }), { id: 'retry_2' })
  const record = await cluster.get('retry', { account: 'alice', scope: isGraphQL ? 'Mutation.charge' : 'charge' })
  assert.equal(Math.round((Date.parse(record.expires_at) - Date.parse(record.completed_at)) / 86400_000), 30)
})

test('accounts do not share keys', async () => {
  assert.deepEqual(await pay('accounts'), { id: 'accounts_1' })
  assert.deepEqual(await pay('accounts', {}, { token: 'bob-token' }), { id: 'accounts_2' })
})

test('a call without a user does not run', async () => {
  assertRefused(await pay('anonymous', {}, { token: 'no-user-token' }), 'unauthenticated', 'fix')
  assert.equal(charges('anonymous'), 0)
})

test('a call with an invalid key does not run', async () => {
  for (const key of ['', 'é', 'x'.repeat(256)]) {
    const { message, retry = 'fix' } = await pay(key, { card: 'invalid' })
    assert.match(message, /key/)
    assert.equal(retry, 'fix')
  }
  assert.equal(charges('invalid'), 0)
})

test('other arguments are a conflict', async () => {
  await pay('conflict')
  assertRefused(await pay('conflict', { amount: 1 }), 'idempotency_conflict', 'stop')
  assertRefused(await pay('conflict', { currency: 'usd' }), 'idempotency_conflict', 'stop')
  assert.equal(charges('conflict'), 1)
})

test('a decline is stored', async () => {
  results.set('decline', 'declined')
  for (let i = 0; i < 2; i++) assert.deepEqual(await pay('decline'), { declined: 'The card was declined.' })
  assert.equal(charges('decline'), 1)
})

test('an error after the charge blocks the key', async () => {
  results.set('failure', 'failed')
  assertRefused(await pay('failure'), 'outcome_unknown', 'stop')
  assertRefused(await pay('failure'), 'outcome_unknown', 'stop')
  assert.equal(charges('failure'), 1)
})

test('NotExecuted frees the key', async () => {
  results.set('freed', 'not-executed')
  assertRefused(await pay('freed'), 'unavailable', 'same_key')
  assert.deepEqual(await pay('freed'), { id: 'freed_2' })
})

test('a result that is too large to store does not run again', async () => {
  results.set('large', 'x'.repeat(1100 << 10))
  assert.equal((await pay('large')).id.length, 1100 << 10)
  assertRefused(await pay('large'), 'response_not_kept', 'stop')
  assert.equal(charges('large'), 1)
})

test('nothing runs without the cluster', async () => {
  assertRefused(await pay('cluster-down'), 'unavailable', 'same_key')
  assert.equal(charges('cluster-down'), 0)
})

test('concurrent duplicates wait for the result', async () => {
  const finish = hold('concurrent')
  const payments = Array.from({ length: 4 }, () => pay('concurrent'))
  await arrived('arrive/concurrent', 4)
  await arrived('charge/concurrent')
  await pay('concurrent-other') // The duplicates reach the cluster in the meantime.
  finish()
  assert.deepEqual(await Promise.all(payments), Array(4).fill({ id: 'concurrent_1' }))
  assert.equal(charges('concurrent'), 1)
})

test('a duplicate that cannot wait any longer keeps its key', async () => {
  const finish = hold('impatient')
  const first = pay('impatient')
  await arrived('charge/impatient')
  const second = await pay('impatient').finally(finish)
  assertRefused(second, 'request_in_progress', 'same_key')
  assert.deepEqual(await first, { id: 'impatient_1' })
  assert.equal(charges('impatient'), 1)
})

test('a retry gets a response that was lost', async () => {
  const lose = async (target, init) => {
    const response = await fetch(target, init)
    if (!init.body?.includes('"lost"')) return response
    await response.text()
    throw new TypeError('connection reset')
  }
  await assert.rejects(pay('lost', {}, { fetch: lose }), /connection reset/)
  assert.equal(charges('lost'), 1)
  assert.deepEqual(await pay('lost'), { id: 'lost_1' })
  assert.equal(charges('lost'), 1)
})

test('a charge continues if its caller cancels and disconnects', async () => {
  const finish = hold('canceled')
  const caller = new AbortController()
  const first = pay('canceled', {}, { signal: caller.signal })
  await arrived('charge/canceled')
  caller.abort()
  await assert.rejects(first)
  await pay('canceled-other') // The server notices the disconnect in the meantime.
  finish()
  assert.deepEqual(await pay('canceled'), { id: 'canceled_1' })
  assert.equal(charges('canceled'), 1)
})

// ---- GraphQL --------------------------------------------------------------------------------------------------------

if (isGraphQL) {
  const field = (key, card, selection = 'id') =>
    `charge(idempotencyKey: "${key}", card: "${card}", amount: 5) { ... on Charge { ${selection} } }`

  test('a persisted query misses, and runs once with the same key', async () => {
    const exchanges = []
    for (let i = 0; i < 2; i++) {
      assert.deepEqual(await pay('persisted', {}, { persisted: true, fetch: recording(exchanges) }), { id: 'persisted_1' })
    }
    const sent = exchanges.map(({ request }) => [request.variables.key, 'query' in request])
    assert.deepEqual(sent, [['persisted', false], ['persisted', true], ['persisted', false]])
    assert.match(exchanges[0].response, /PERSISTED_QUERY_NOT_FOUND/)
    assert.equal(charges('persisted'), 1)
  })

  test('a retry can have another alias and other fields', async () => {
    const mutate = await apolloClient({})
    assert.equal((await mutate(`mutation { a: ${field('alias', 'alias', 'amount')} }`)).data.a.amount, 5)
    assert.equal((await mutate(`mutation Retry { b: ${field('alias', 'alias')} }`)).data.b.id, 'alias_1')
    assert.equal(charges('alias'), 1)
  })

  test('each mutation of a document needs its own key', async () => {
    const mutate = await apolloClient({})
    const fields = `a: ${field('one', 'many')} b: ${field('one', 'many')} c: ${field('two', 'many')}`
    for (let i = 0; i < 2; i++) {
      const { data, error } = await mutate(`mutation { ${fields} }`)
      assert.deepEqual([data.a.id, data.b, data.c.id], ['many_1', null, 'many_2'])
      assert.deepEqual(error.errors.map(({ path, extensions }) => [path, extensions.retry]), [[['b'], 'fix']])
    }
    assert.equal(charges('many'), 2)
  })

  /** Starts a server with the example's wrapper and a larger schema. Returns the executions and a function for calls. */
  async function largerServer(t, { hasPlugin = true } = {}) {
    const { ApolloServer } = await import('@apollo/server')
    const { GraphQLScalarType } = await import('graphql')
    const { once, oncePlugin } = await import('./once.mjs')
    const runs = []
    const run = once((_, { input }, __, { fieldName }) => ({ id: runs.push(fieldName), at: input?.at }))
    const fail = () => { throw new Error('the database is down') }
    const server = new ApolloServer({
      typeDefs: `
        scalar Date
        input Booking { at: Date!, seats: Int = 1 }
        type Result { id: Int!, at: Date, broken: String! }
        type Order { pay(idempotencyKey: String!): Result }
        type Query { broken: String }
        type Mutation {
          book(idempotencyKey: String!, input: Booking): Result
          cancel(idempotencyKey: String!, input: Booking): Result
          order(id: ID!): Order
          broken: String!
        }`,
      resolvers: {
        Date: new GraphQLScalarType({ name: 'Date', parseValue: text => new Date(text), serialize: at => at.toISOString() }),
        Query: { broken: fail },
        Mutation: { book: run, cancel: run, order: (_, order) => order, broken: fail },
        Order: { pay: run },
        Result: { broken: fail },
      },
      plugins: hasPlugin ? [oncePlugin] : [],
    })
    t.after(() => server.stop())
    const contextValue = { account: 'alice' }
    const execute = async (query, variables) => {
      const { body } = await server.executeOperation({ query, variables }, { contextValue })
      return JSON.parse(JSON.stringify(body.singleResult))
    }
    return { runs, execute }
  }

  test('literals and variables with dates and defaults are compared by value', async t => {
    const { runs, execute } = await largerServer(t)
    const want = { data: { book: { id: 1, at: '2030-01-01T00:00:00.000Z' } } }
    const query = 'mutation ($input: Booking) { book(idempotencyKey: "date", input: $input) { id at } }'
    assert.deepEqual(await execute(query.replace(/\(\$input: Booking\)(.*)\$input/, '$1{ at: "2030-01-01" }')), want)
    assert.deepEqual(await execute(query, { input: { seats: 1, at: '2030-01-01T01:00:00+01:00' } }), want)
    const { errors } = await execute(query, { input: { at: '2030-01-02' } })
    assert.equal(errors[0].extensions.code, 'idempotency_conflict')
    assert.deepEqual(runs, ['book'])
  })

  test('different mutations with one key both run', async t => {
    const { runs, execute } = await largerServer(t)
    await execute('mutation { book(idempotencyKey: "both") { id } cancel(idempotencyKey: "both") { id } }')
    assert.deepEqual(runs, ['book', 'cancel'])
  })

  test('an error that hides the result advises the same key', async t => {
    const { runs, execute } = await largerServer(t)
    const book = 'book(idempotencyKey: "hidden")'
    for (const fields of [`${book} { id broken }`, `${book} { id } broken`]) {
      const { data, errors } = await execute(`mutation { ${fields} }`)
      assert.deepEqual([data?.book ?? null, errors[0].extensions.retry], [null, 'same_key'])
    }
    assert.deepEqual(await execute(`mutation { ${book} { id } }`), { data: { book: { id: 1 } } })
    assert.deepEqual(runs, ['book'])
    assert.equal((await execute('{ broken }')).errors[0].extensions.retry, undefined)
  })

  test('nothing runs without the plugin', async t => {
    const { runs, execute } = await largerServer(t, { hasPlugin: false })
    const { errors } = await execute('mutation { book(idempotencyKey: "no-plugin") { id } }')
    assert.match(errors[0].message, /requires oncePlugin/)
    assert.deepEqual(runs, [])
  })

  test('a nested field is refused, because its parent could differ', async t => {
    const { runs, execute } = await largerServer(t)
    const { errors } = await execute('mutation { order(id: 1) { pay(idempotencyKey: "nested") { id } } }')
    assert.match(errors[0].message, /top-level field/)
    assert.deepEqual(runs, [])
  })
}

// ---- MCP ------------------------------------------------------------------------------------------------------------

if (!isGraphQL) {
  test('initialize needs no key, and a repeated call has its own JSON-RPC ID', async t => {
    const exchanges = []
    const client = await mcpClient({ fetch: recording(exchanges) })
    t.after(() => client.close())
    const { tools: [{ inputSchema }] } = await client.listTools()
    assert.ok(inputSchema.required.includes('idempotency_key'))
    assert.match(inputSchema.properties.idempotency_key.description, /same key/)
    assert.ok((await client.callTool({ name: 'charge', arguments: { card: 'wire', amount: 5 } })).isError)
    const call = { name: 'charge', arguments: { idempotency_key: 'wire', card: 'wire', amount: 5 } }
    for (let i = 0; i < 2; i++) await client.callTool(call)

    assert.equal(exchanges[0].request.method, 'initialize')
    const seen = exchanges.slice(-2).map(({ request, response }) => {
      const { id, result } = JSON.parse(/^data: (.+)/m.exec(response)[1])
      return [request.id, id, JSON.parse(result.content[0].text)]
    })
    const result = { status: 'paid', id: 'wire_1' }
    assert.deepEqual(seen, [[3, 3, { result, replayed: false }], [4, 4, { result, replayed: true }]])
    assert.equal(charges('wire'), 1)
  })
}

if (isGraphQL) {
  test('an error that a resolver returns is not a success', async () => {
    const { once } = await import('./once.mjs')
    let runs = 0
    const resolve = once(() => new Error(`out of stock ${++runs}`))
    const info = { path: { key: 'ship' }, parentType: { name: 'Mutation' }, fieldName: 'ship' }
    for (let i = 0; i < 2; i++) {
      await assert.rejects(resolve(null, { idempotencyKey: 'returned' }, { account: 'alice', usedKeys: {} }, info),
        error => error.extensions.code === 'outcome_unknown')
    }
    assert.equal(runs, 1)
  })
}

if (RECIPE === 'mcp-node') {
  test('the error result of a tool stays an error, and a tool needs a schema', async () => {
    const { McpServer } = await import('@modelcontextprotocol/sdk/server/mcp.js')
    const { registerOnce } = await import('./once.mjs')
    const server = new McpServer({ name: 'shop', version: '1.0.0' })
    assert.throws(() => registerOnce(server, 'ship', { parameters: {} }, () => {}), /inputSchema must be/)
    let runs = 0
    const { Client } = await import('@modelcontextprotocol/sdk/client/index.js')
    const { InMemoryTransport } = await import('@modelcontextprotocol/sdk/inMemory.js')
    registerOnce(server, 'ship', { inputSchema: {} }, () => ({ isError: true, content: [], runs: ++runs }))
    const [near, far] = InMemoryTransport.createLinkedPair()
    const send = near.send.bind(near)
    near.send = message => send(message, { authInfo: { extra: { userId: 'alice' } } })
    const client = new Client({ name: 'test', version: '1.0.0' })
    await Promise.all([server.connect(far), client.connect(near)])
    for (let i = 0; i < 2; i++) assert.ok((await client.callTool({ name: 'ship', arguments: { idempotency_key: 'error' } })).isError)
    await client.close()
    assert.equal(runs, 1)
  })

  test('with sessions, a retry in a new one gets the result, and another tool runs', async t => {
    const { McpServer } = await import('@modelcontextprotocol/sdk/server/mcp.js')
    const { StreamableHTTPServerTransport } = await import('@modelcontextprotocol/sdk/server/streamableHttp.js')
    const { registerOnce } = await import('./once.mjs')
    const runs = []
    const sessions = new Map()
    const listener = createServer(async (req, res) => {
      const id = req.headers['mcp-session-id'] ?? `session-${sessions.size}`
      if (!sessions.has(id)) {
        const server = new McpServer({ name: 'shop', version: '1.0.0' })
        for (const name of ['book', 'cancel']) registerOnce(server, name, { inputSchema: {} }, () => runs.push(name))
        sessions.set(id, new StreamableHTTPServerTransport({ sessionIdGenerator: () => id }))
        await server.connect(sessions.get(id))
      }
      await sessions.get(id).handleRequest(Object.assign(req, { auth: { extra: { userId: 'alice' } } }), res)
    })
    await event(listener.listen(0, '127.0.0.1'), 'listening')
    t.after(() => listener.close().closeAllConnections())
    for (const [name, result, replayed] of [['book', 1, false], ['book', 1, true], ['cancel', 2, false]]) {
      const client = await mcpClient({ target: `http://127.0.0.1:${listener.address().port}` })
      const { content } = await client.callTool({ name, arguments: { idempotency_key: 'sessions' } })
      await client.close()
      assert.deepEqual(JSON.parse(content[0].text), { result, replayed })
    }
    assert.deepEqual([sessions.size, runs], [3, ['book', 'cancel']])
  })
}

if (RECIPE === 'mcp-python') {
  test('a tool that is also decorated runs once, and its error result stays an error', async () => {
    const { stdout } = await promisify(execFile)('python3', ['decorated.py'])
    assert.equal(stdout, 'True True 1\n')
  })

  test('a charge continues if the client of the Python SDK cancels', async t => {
    const finish = hold('agent')
    const agent = promisify(execFile)('python3', ['agent.py', 'agent'], { signal: t.signal })
    await Promise.race([agent, arrived('charge/agent')])
    agent.child.stdin.end()
    await Promise.race([agent, arrived('arrive/agent')])
    finish()
    assert.deepEqual(JSON.parse((await agent).stdout), { result: { status: 'paid', id: 'agent_1' }, replayed: true })
    assert.equal(charges('agent'), 1)
  })
}
