// What the services for Node.js share. docs/internals/frameworks.md describes their routes.
'use strict'

const { randomBytes } = require('node:crypto')
const { once } = require('node:events')
const { readFileSync } = require('node:fs')
const http = require('node:http')
const path = require('node:path')
const { Readable } = require('node:stream')
const { text } = require('node:stream/consumers')

const { CLIENTS, JWT_SECRET: secret, LEASE, MODE, PORT, PROVIDER, SHUTDOWN } = process.env
const file = path.resolve(CLIENTS, 'node/onced.cjs')
const { onced } = require(file)
const hasKeyOption = readFileSync(file, 'utf8').includes('key:function') // Earlier clients refuse it.

const address = { host: '127.0.0.1', port: Number(PORT) }

const shared = process.env.OLD_CLIENT === '1' ? undefined : 'shared'

/** Returns the middleware. account is undefined for the route /late. */
const protect = (account = shared, more) => {
  return onced({ account, lease: LEASE ? `${LEASE}s` : undefined, ...MODE && { mode: MODE }, ...more })
}

/** Returns the middleware for the routes below /id. bodyOf returns the body of the framework's request. */
const protectByID = (bodyOf, optional = false) => protect(() => 'alice', hasKeyOption && {
  optional,
  key: async request => {
    const { id } = await bodyOf(request)
    if (id === 'throw') throw new Error('the key function failed')
    return id
  },
})

/** Calls the payment provider, and returns the body of its response. */
async function callProvider(name, key) {
  const request = http.request(`${PROVIDER}/${name}?key=${encodeURIComponent(key)}`, { method: 'POST' })
  const [response] = await once(request.end(), 'response')
  if (response.statusCode >= 300) throw new Error(`the provider responded with status ${response.statusCode}`)
  return text(response)
}

/** Returns the error that Stripe's library throws for a status. The library is large, so it is loaded on demand. */
function stripeError(statusCode) {
  const { errors } = require('stripe')
  const Class = { 401: errors.StripeAuthenticationError, 429: errors.StripeRateLimitError }[statusCode]
  return new (Class ?? errors.StripeAPIError)({ message: 'the second call failed', statusCode })
}

async function* shortParts(id, key) {
  yield `${id}\n`
  await callProvider('step', key)
  yield 'end\n'
}

async function* events(id, key, ending) {
  yield `data: ${id}\n\n`
  await callProvider('step', key)
  if (ending === 'fail') throw new Error('the stream failed')
  for (let part = 0; part < (ending === 'large' ? 24 : 0); part++) yield `:${'x'.repeat(64 << 10)}\n\n`
  yield 'data: end\n\n'
}

async function* largeParts(key) {
  for (let part = 1; part <= 48; part++) {
    // @fastify/compress takes a body that starts with "80" for a compressed one.
    yield '0' + randomBytes(32 << 10).toString('hex').slice(1)
    if (part === 24) await callProvider('step', key)
  }
}

/**
 * Charges, and then continues as the query parameter "then" says. Returns the response that the handler must send:
 * its status, its headers, a body that is an object or a stream, and a task to run after the response.
 * abort throws the framework's own error for a status.
 */
async function charge({ headers, query: { then = '' } }, abort, size) {
  const key = headers['idempotency-key'] ?? headers['x-order']
  const id = await callProvider('charge', key)
  const [action, status] = then.split('-')
  const stream = (parts, type = 'text/plain') => ({ status: 201, headers: { 'Content-Type': type }, body: Readable.from(parts) })
  const created = {
    status: 201,
    headers: { 'X-Charge': id, 'Set-Cookie': `last=${id}` },
    body: { charge: id, terms: 'x'.repeat(2000), size },
  }
  const background = async () => {
    await callProvider('step', key)
    throw new Error('the background task failed')
  }
  switch (action) {
    case '': return created
    case 'empty': return { status: 204, headers: {} }
    case 'stream': return stream(shortParts(id, key))
    case 'large': return stream(largeParts(key))
    case 'events': return stream(events(id, key, status), 'text/event-stream')
    case 'background': return { ...created, background }
    case 'stripe': throw stripeError(Number(status))
    case 'abort': return abort(Number(status))
    case 'return': return { status: Number(status), headers: {}, body: { error: 'try again later' } }
    case 'decline': return { status: 402, headers: { 'Onced-Outcome': 'not-executed' }, body: { error: 'declined' } }
    default: throw new Error('the handler failed')
  }
}

/** Reports whether a body has an amount. The fields of a form are strings. */
const hasAmount = (body, isForm) => isForm ? /^\d+$/.test(body?.amount) : typeof body?.amount === 'number'

/** Handles SIGTERM as the recipe does, if SHUTDOWN says so. close calls its argument when the server is closed. */
function closeOnSignal(close) {
  if (SHUTDOWN === 'close') process.on('SIGTERM', () => close(() => process.exit()))
}

module.exports = { address, charge, closeOnSignal, hasAmount, protect, protectByID, secret }
