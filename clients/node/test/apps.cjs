// Starts an application with POST /charge for each real framework, so that one test can run against all of them.
'use strict'

const { listen, optional } = require('./helper.cjs')

/**
 * @typedef {object} Parts
 * @property {Function} protect the middleware
 * @property {boolean} [isGlobal] whether it protects the application instead of the route
 * @property {(req: any) => unknown} [before] runs between the middleware and the handler; in Nest, as a guard
 * @property {(req: any, setHeader: Function) => unknown} handler returns the body of a 201
 * @property {(error: any) => number} [onError] the application's error handler; returns the status
 */

const express = name => (t, { protect, isGlobal, before, handler, onError }) => {
  const app = optional(name)().set('env', 'test')
  // Express 4 does not handle rejected promises.
  const step = (run, proceed) => (req, res, next) => {
    const result = Promise.resolve(run?.(req, (name, value) => res.set(name, value))).then(body => proceed(res, body, next))
    return name === 'express4' ? result.catch(next) : result
  }
  const steps = [protect, step(before, (res, body, next) => next())]
  if (isGlobal) app.use(steps)
  app.post('/charge', isGlobal ? [] : steps, step(handler, (res, body) => res.status(201).json(body)))
  if (onError) app.use((error, req, res, next) => res.headersSent ? next(error) : res.sendStatus(onError(error)))
  return listen(app, t)
}

/** Starts an instance of Fastify. */
async function listenFastify(app, t) {
  t.after(() => app.close())
  const url = await app.listen({ host: '127.0.0.1', port: 0 })
  return { url, server: app.server, shutDown: () => app.close() }
}

function fastify(t, { protect, isGlobal, before, handler, onError }) {
  const app = optional('fastify')()
  if (isGlobal) app.addHook('onRequest', protect)
  if (onError) app.setErrorHandler((error, request, reply) => reply.code(onError(error)).send({}))
  const preHandler = [...isGlobal ? [] : [protect], async request => { await before?.(request) }]
  app.post('/charge', { preHandler }, (request, reply) => {
    return Promise.resolve(handler(request, (name, value) => reply.header(name, value))).then(body => {
      reply.code(201)
      return body
    })
  })
  return listenFastify(app, t)
}

/** Returns an application of Koa that does not log errors. */
const newKoa = () => Object.assign(new (optional('koa'))(), { silent: true })

const newRouter = () => new (optional('@koa/router').Router)()

function koa(t, { protect, isGlobal, before, handler, onError }) {
  const app = newKoa()
  const check = async (ctx, next) => {
    await before?.(ctx)
    await next()
  }
  if (isGlobal) app.use(protect)
  if (onError) app.use((ctx, next) => next().catch(error => { ctx.status = onError(error) }))
  if (isGlobal) app.use(check)
  const router = newRouter()
  router.post('/charge', ...isGlobal ? [] : [protect, check], async ctx => {
    ctx.body = await handler(ctx, (name, value) => ctx.set(name, value))
    ctx.status = 201
  })
  return listen(app.use(router.routes()).callback(), t)
}

/** Parts can also contain an interceptor, a pipe, and a global prefix. The decorators are applied as TypeScript would do it. */
const nest = (platform, workspace) => async (t, { protect, isGlobal, before, handler, onError, interceptor, pipe, prefix }) => {
  optional('reflect-metadata')
  const { Body, Controller, Module, Post, Req, Res } = optional('@nestjs/common', workspace)
  const { NestFactory } = optional('@nestjs/core', workspace)
  class Charges {
    create(req, res) {
      return handler(req, (name, value) => res.header(name, value))
    }
  }
  const { prototype } = Charges
  for (const [index, decorate] of [Req(), Res({ passthrough: true }), Body()].entries()) decorate(prototype, 'create', index)
  Post('charge')(prototype, 'create', Object.getOwnPropertyDescriptor(prototype, 'create'))
  Controller()(Charges)
  class Shop {
    configure(consumer) {
      if (!isGlobal) consumer.apply(protect).forRoutes(Charges)
    }
  }
  Module({ controllers: [Charges] })(Shop)
  const { ExpressAdapter, FastifyAdapter } = optional(`@nestjs/platform-${platform}`, workspace)
  const app = await NestFactory.create(Shop, new (ExpressAdapter ?? FastifyAdapter)(), { logger: false })
  if (prefix) app.setGlobalPrefix(prefix)
  if (isGlobal) app.use(protect)
  const canActivate = async context => {
    await before?.(context.switchToHttp().getRequest())
    return true
  }
  app.useGlobalGuards({ canActivate })
  if (interceptor) app.useGlobalInterceptors({ intercept: interceptor })
  if (pipe) app.useGlobalPipes({ transform: pipe })
  if (onError) app.useGlobalFilters({ catch: (error, host) => host.getArgByIndex(1).status(onError(error)).send({}) })
  t.after(() => app.close())
  const server = await app.listen(0, '127.0.0.1')
  return { url: `http://127.0.0.1:${server.address().port}`, server, shutDown: () => app.close() }
}

const httpError = status => optional('http-errors')(status)
const fastifyError = status => new (optional('@fastify/error')('SHOP', 'refused', status))()

/** Returns the entries of frameworks for the copy of Nest in a workspace. */
function nestFrameworks(name, workspace) {
  const ownError = status => new (optional('@nestjs/common', workspace).HttpException)('refused', status)
  const nestVersion = () => parseInt(optional('@nestjs/core/package.json', workspace).version)
  return [
    { name, start: nest('express', workspace), ownError, nestVersion },
    { name: `${name} on Fastify`, start: nest('fastify', workspace), ownError, nestVersion },
  ]
}

/** @type {{ name: string, start(t: object, parts: Parts): Promise<object>, ownError(status: number): Error, nestVersion?(): number }[]} */
const frameworks = [
  { name: 'Express 4', start: express('express4'), ownError: httpError },
  { name: 'Express 5', start: express('express'), ownError: httpError },
  { name: 'Koa', start: koa, ownError: httpError },
  { name: 'Fastify', start: fastify, ownError: fastifyError },
  ...nestFrameworks('Nest'),
  ...nestFrameworks('Nest 12', 'nest12'),
]

module.exports = { frameworks, listenFastify, newKoa, newRouter }
