// The applications for Node.js; see README.md.
'use strict'

const dns = require('node:dns')
const { once: event } = require('node:events')
const net = require('node:net')
const readline = require('node:readline')
const { setTimeout: sleep } = require('node:timers/promises')

const { REDIS_URL: url, REDIS_ADDRESSES, LIBRARY, SETTING, TEST_PORT, CUSTOMERS, DOCS } = process.env
const log = (error) => console.error(error.message)

// Resolves the name redis.test like a DNS server.
const { lookup } = dns
dns.lookup = (name, ...rest) =>
  name === 'redis.test'
    ? rest.at(-1)(null, REDIS_ADDRESSES.split(',').map((address) => ({ address, family: 4 })))
    : lookup(name, ...rest)

async function ioredis(resend) {
  const Redis = require('ioredis')
  const options = resend ? { reconnectOnError: (e) => /^TRYAGAIN/.test(e.message) && 2 } : { maxRetriesPerRequest: 0 }
  const redis = new Redis(url, { socketTimeout: 5000, commandTimeout: 30000, ...options })
  await event(redis.on('error', log), 'ready')
  return redis
}

function nodeRedis() {
  const options = { url, commandOptions: { timeout: 5000, rejectInFlight: true } }
  return require('redis').createClient(options).on('error', log).connect()
}

// Returns the middleware that many tutorials teach, or the code of the docs. redis has the methods of ioredis.
function middleware(redis) {
  if (SETTING === 'unique') {
    const { once } = require(`${DOCS}/once.cjs`)
    return async (order, charge) => {
      const response = await once(redis, order, async () => {
        const body = await charge()
        return { status: body === 'declined' ? 503 : 201, body }
      })
      return response.status === 409 ? 'busy' : response.body
    }
  }
  return async (order, charge) => {
    if (!(await redis.set(order, 'busy', 'EX', 86400, 'NX'))) return (await redis.get(order)) ?? 'busy'
    const result = await charge()
    await (result === 'declined' ? redis.del(order) : redis.set(order, result, 'EX', 86400))
    return result
  }
}

// Each function returns a function that pays for an order.
const libraries = {
  async ioredis() {
    return middleware(await ioredis(SETTING !== 'once'))
  },

  async 'node-redis'() {
    const redis = await nodeRedis()
    const command = (name) => async (...args) => {
      for (let tries = SETTING === 'once' ? 1 : 3; ; tries--) {
        try {
          return await redis.sendCommand([name, ...args.map(String)])
        } catch (error) {
          if (tries === 1) throw error
        }
      }
    }
    return middleware({ set: command('set'), get: command('get'), del: command('del'), eval: command('eval') })
  },

  async 'powertools-typescript'() {
    const { makeIdempotent, IdempotencyConfig, IdempotencyAlreadyInProgressError } = require('@aws-lambda-powertools/idempotency')
    const { CachePersistenceLayer } = require('@aws-lambda-powertools/idempotency/cache')
    const config = new IdempotencyConfig({})
    config.registerLambdaContext({ getRemainingTimeInMillis: () => 3600_000 })
    const declined = new Error('declined')
    const pay = makeIdempotent(
      async (_order, charge) => {
        const result = await charge()
        if (result === 'declined') throw declined
        return result
      },
      { persistenceStore: new CachePersistenceLayer({ client: await nodeRedis() }), config },
    )
    return (order, charge) =>
      pay(order, charge).catch((error) => {
        if (error === declined) return 'declined'
        if (error instanceof IdempotencyAlreadyInProgressError) return 'busy'
        throw error
      })
  },

  async 'node-idempotency'() {
    const { Idempotency, IdempotencyErrorCodes } = require('@node-idempotency/core')
    const { RedisStorageAdapter } = require('@node-idempotency/storage-adapter-redis')
    const storage = new RedisStorageAdapter({ url })
    await storage.connect()
    const idempotency = new Idempotency(storage)
    return async (order, charge) => {
      const request = { method: 'POST', path: '/charge', headers: { 'idempotency-key': order }, body: { order } }
      try {
        const stored = await idempotency.onRequest(request)
        if (stored) return stored.body
      } catch (error) {
        if (error.code === IdempotencyErrorCodes.REQUEST_IN_PROGRESS) return 'busy'
        throw error
      }
      let body
      do body = await charge()
      while (body === 'declined') // The library has no way to release a key.
      await idempotency.onResponse(request, { body })
      return body
    }
  },

  async 'redis-semaphore'() {
    const { Mutex } = require('redis-semaphore')
    const redis = await ioredis(true)
    const lockTimeout = 3600_000
    return async (order, charge) => {
      let held = true
      const onLockLost = (error) => {
        if (held) throw error // ends the process
      }
      const mutex = new Mutex(redis, order, { lockTimeout, refreshInterval: 20, acquireAttemptsLimit: 1, onLockLost })
      if (!(await mutex.tryAcquire())) return 'busy'
      try {
        // Waits until the lock expires later than it did at first.
        const expiry = async () => Date.now() + (await redis.pttl(`mutex:${order}`))
        const first = Date.now() + lockTimeout
        while ((await expiry()) < first + 10) await sleep(20)
        return await charge()
      } finally {
        held = false
        await mutex.release()
      }
    }
  },
}

async function serve(pay) {
  const socket = net.connect(TEST_PORT, '127.0.0.1')
  const lines = readline.createInterface({ input: socket })[Symbol.asyncIterator]()
  const read = async () => (await lines.next()).value
  const charge = () => {
    socket.write('charge\n')
    return read()
  }
  for (let order; (order = await read()); ) {
    socket.write(`${await pay(order, charge).catch((error) => `error ${JSON.stringify(error.message)}`)}\n`)
  }
}

libraries[LIBRARY]().then((pay) => {
  for (let i = 0; i < CUSTOMERS; i++) serve(pay)
})
