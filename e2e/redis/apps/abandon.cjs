// Connects to the Redis port in the first argument, and prints a line. When its input ends, it deletes the keys in the
// other arguments. It expects no reply, and ends after ioredis has hung up.
'use strict'

const { once } = require('node:events')
const Redis = require('ioredis')

async function main(addr, ...keys) {
  const redis = new Redis(`redis://${addr}`, { socketTimeout: 1000, maxRetriesPerRequest: 0 })
  await once(redis, 'ready')
  redis.on('error', (error) => console.error(error.message))
  console.log('ready')
  await once(process.stdin.resume(), 'end')
  await Promise.allSettled([...keys.map((key) => redis.del(key)), redis.set('abandoned', 'result')])
  redis.disconnect()
}

main(...process.argv.slice(2))
