// The middleware in Hono.
'use strict'

const { isSafe } = require('./call.cjs')
const { exchange } = require('./wrapper.cjs')

/** @type {PropertyDescriptor & ThisType<any>} notes each function that Hono enters, and each one to which it returns */
const routeIndex = {
  get() {
    return this.oncedVisits.at(-1)
  },
  set(index) {
    this.oncedVisits.push(index)
  },
}

/** @type {(c: any, next: () => Promise<void>, serve: import('./wrapper.cjs').Serve) => Promise<void>} */
async function serveHono(c, next, serve) {
  const { req } = c
  if (isSafe(req)) return next()
  // These are the matchedRoutes of hono/route, which the client cannot import. Each function has its own entry.
  const [matchResult] = Object.getOwnPropertySymbols(Object.getPrototypeOf(req))
  /** @type {(index: number) => { method?: string, path?: string }} */
  const routeAt = index => req[matchResult]?.[0][index]?.[0][1] ?? {}
  const call = { framework: 'hono', request: c, reader: req, params: req.param(), route: routeAt(req.routeIndex).path, earlier: c.body().headers }
  const response = await exchange(req.raw, call, serve, async watch => {
    req.oncedVisits ??= [req.routeIndex]
    Object.defineProperty(req, 'routeIndex', routeIndex)
    c.set('onced', c.onced)
    await next()
    if (!c.finalized) throw new Error('no response')
    // The deepest function is a check if its route has a further one.
    const deepest = Math.max(...req.oncedVisits)
    const [last, further] = [deepest, deepest + 1].map(routeAt)
    if (c.error) watch?.fail(c.error, () => Boolean(last.path) && last.path === further.path && last.method === further.method)
    return c.res
  })
  c.res = undefined // Otherwise, Hono would add the headers of the handler's response.
  c.res = response
}

module.exports = { serveHono }
