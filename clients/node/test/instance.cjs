// An instance of a service with a named operation, which deploys.test.cjs stops and freezes. Its argument is JSON.
'use strict'

const cluster = require('node:cluster')
const { once } = require('node:events')
const http = require('node:http')
const { setTimeout: sleep } = require('node:timers/promises')
const { Client } = require('../onced.cjs')
const { listen, optional } = require('./helper.cjs')

const { name, kind, options, provider } = JSON.parse(process.argv[2])
const client = new Client({ log: { warn: message => process.send(message), error() {} } })

async function charge({ signal }) {
  if (!provider) return process.send('started') && once(process, 'message')
  const woken = sleep(1) // After the freeze, this timer precedes that of the timeout.
  process.send('started')
  process.kill(process.pid, 'SIGSTOP')
  await woken
  process.send(`aborted: ${signal.aborted}`)
  await fetch(provider, { signal }).finally(() => process.send('ended'))
}

const register = name => client.operation(name, ({ step }) => step('charge', charge, { lookup: provider && (() => null) }), { timeout: '30s', ...options })
const checkout = register(name)
const call = () => checkout(name, {}, { account: 'ann' }).then(() => 'paid')
const serve = () => listen(async (_, res) => res.end(await call()))

const kinds = {
  'no handler': async () => (await serve()).server,
  async 'server.close'() {
    const { server } = await serve()
    process.once('SIGTERM', () => server.close(() => process.exit()))
    return server
  },
  async 'checkout.close'() {
    process.on('SIGTERM', () => checkout.close().then(() => process.exit()))
    return (await serve()).server
  },
  async Fastify() {
    const app = optional('fastify')().get('/', call)
    await app.listen({ host: '127.0.0.1', port: 0 })
    process.on('SIGTERM', () => app.close().then(() => process.exit()))
    return app.server
  },
  async Nest() {
    const app = await optional('@nestjs/core').NestFactory.create(class {}, { logger: false })
    return app.use(async (_, res) => res.end(await call())).enableShutdownHooks().listen(0, '127.0.0.1')
  },
  // It reports its polls. The last registration always polls, and does so after the others.
  async polls() {
    client.questions = async ({ name }) => process.send(`poll ${name}`) && { poll_after: '30s' }
    client.lookup('lookup', () => null)
    register('second')
    client.operation('last', () => 1, { timeout: '30s', resumes: true })
  },
  async primary() {
    cluster.fork().process.kill('SIGKILL')
    process.on('message', call)
    await kinds.polls()
  },
}

process.on('disconnect', () => process.exit())
kinds[kind]().then(server => {
  if (server instanceof http.Server) process.send(`http://127.0.0.1:${server.address().port}`)
})
