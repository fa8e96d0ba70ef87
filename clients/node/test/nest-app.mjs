// A Nest application as an ES module, which hooks.test.cjs copies beside the packages, and also bundles. Its arguments are
// the platform, and "global" if the middleware is for all routes. It sends its URL to its parent, and responds
// with the warnings in its log.
import 'reflect-metadata'
import { Controller, HttpException, Module, Post, Query, Res } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { ExpressAdapter } from '@nestjs/platform-express'
import { FastifyAdapter } from '@nestjs/platform-fastify'
import { onced } from './onced.cjs'

const [platform, isGlobal] = process.argv.slice(2)
const warnings = []
const once = onced({ account: 'shared', log: { warn: message => warnings.push(message), error() {} } })

class Charges {
  create({ throws, returns, outcome }, res) {
    if (outcome) res.header('Onced-Outcome', outcome)
    if (throws) throw new HttpException('the second call failed', Number(throws))
    if (returns) res.status(Number(returns))
    return warnings
  }
}
const { prototype } = Charges
Query()(prototype, 'create', 0)
Res({ passthrough: true })(prototype, 'create', 1)
Post(':name')(prototype, 'create', Object.getOwnPropertyDescriptor(prototype, 'create'))
Controller()(Charges)

class Shop {
  configure(consumer) {
    if (!isGlobal) consumer.apply(once).forRoutes(Charges)
  }
}
Module({ controllers: [Charges] })(Shop)

NestFactory.create(Shop, platform === 'fastify' ? new FastifyAdapter() : new ExpressAdapter(), { logger: false }).then(async app => {
  if (isGlobal) app.use(once)
  app.useGlobalGuards({
    canActivate(context) {
      if (context.getArgByIndex(0).query.login) throw new HttpException('the login has expired', 401)
      return true
    },
  })
  const server = await app.listen(0, '127.0.0.1')
  process.send(`http://127.0.0.1:${server.address().port}`)
})
