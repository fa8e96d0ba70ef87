// The middleware in Hono.
'use strict'

const { isSafe } = require('./call.cjs')
const { incomingOf } = require('./incoming.cjs')
const { exchange } = require('./wrapper.cjs')

/** @type {(c: any, next: () => Promise<void>, serve: import('./wrapper.cjs').Serve) => Promise<void>} */
async function serveHono(c, next, serve) {
  const { req } = c
  if (isSafe(req)) return next()
  const [matchResult] = Object.getOwnPropertySymbols(Object.getPrototypeOf(req))
  const call = {
    framework: 'hono',
    request: c,
    req: c.oncedRequest ??= incomingOf(req.raw, req), // Nested middlewares recognize a request by this object.
    params: req.param(),
    route: req[matchResult]?.[0][req.routeIndex][0][1].path, // as routePath of hono/route, which the client cannot import
    earlier: c.body().headers,
  }
  const response = await exchange(req.raw, call, serve, async watch => {
    c.set('onced', c.onced)
    await next()
    if (!c.finalized) throw new Error('no response')
    if (watch && c.error) { // Hono does not say which function threw, so the handler may have had its effect.
      watch.fail(c.error)
      watch.isCutOff ||= c.error.status >= 500 // as after a timeout, whatever status the error handler has chosen
    }
    return c.res
  })
  c.res = undefined // Otherwise, Hono would add the headers of the handler's response.
  c.res = response
}

module.exports = { serveHono }
