// Uses the server at the URL in the second argument, which replies with TRYAGAIN. The first one is the directory of ioredis.
const assert = require('node:assert/strict')
const Redis = require(process.argv[2])

const redis = new Redis(process.argv[3], { reconnectOnError: (e) => /^TRYAGAIN/.test(e.message) && 2 })
redis.on('error', () => {})

async function main() {
  assert.equal(await redis.set('key', 'running', 'EX', 60, 'NX'), 'OK')
  assert.equal(await redis.set('key', 'done', 'EX', 60), 'OK')
}

main().finally(() => redis.disconnect())
