// A call is a request as the middleware sees it, in any framework.
'use strict'

const { joinShutdown } = require('./background.cjs')
const { splitURL } = require('./request.cjs')
const { trackCall } = require('./running.cjs')
const { delayClose } = require('./shutdown.cjs')

/** Returns the parts of a request that differ between the frameworks. headers are those of earlier middleware. */
function adapt(request, response, next) {
  if (typeof response === 'function') { // Koa: (ctx, next)
    const { req, res, request: parsed, _matchedRoute: route, path, originalUrl: url } = request
    const [wholePath] = splitURL(url)
    const prefix = wholePath.endsWith(path) ? wholePath.slice(0, -path.length) : request.mountPath
    const headers = res.getHeaders()
    return { framework: 'koa', request, req, res, parsed, url, prefix, route, headers, next: response }
  }
  const call = { request, parsed: request, headers: response.getHeaders(), next }
  if (response.raw) {
    const { raw: req, routeOptions, server: fastify } = request
    const parts = { req, res: response.raw, reply: response, route: routeOptions?.url, server: fastify?.server }
    return Object.assign(call, parts, { framework: 'fastify' })
  }
  const parts = { req: request, res: response, prefix: request.baseUrl, route: request.route?.path }
  return Object.assign(call, parts, { framework: request.originalUrl ? 'express' : 'none' })
}

/** @type {(call: any) => string} It leaves out the prefix, which contains the values of its parameters. */
const routeName = ({ req, prefix, route }) => `${req.method} ${typeof route === 'string' ? (prefix ? '*' : '') + route : '*'}`

/** @type {WeakMap<http.IncomingMessage, Operation[]>} those that run for a request */
const protectors = new WeakMap()

/** @type {(req: http.IncomingMessage, id: { key: string, account?: string }, scope: string) => boolean} */
const isProtected = (req, { key, account }, scope) => (protectors.get(req) ?? []).some(({ id, options }) => {
  return id.key === key && id.account === account && options.scope === scope
})

/** @type {(call: any) => import('node:net').Server | undefined} */
const serverOf = call => call.server ?? call.req.socket?.server

/**
 * Makes the server of a call wait for its operation before it closes. A standard Request names no server, so all servers wait.
 * @type {(call: any, operation: Operation) => void}
 */
function delayShutdown(call, operation) {
  if (!call.isStandard) return delayClose(serverOf(call), operation)
  joinShutdown()
  trackCall({ owners: new WeakSet(), timeout: operation.settings.timeout, warn() {} }, operation.stopped)
}

/**
 * Reports whether the client has disconnected.
 * @param {http.IncomingMessage} req
 * @returns {boolean}
 */
const hasLeft = ({ socket, aborted }) => Boolean(aborted || socket?.destroyed || socket?.writableEnded)

/** @type {(req: http.IncomingMessage) => boolean} */
const isSafe = req => ['GET', 'HEAD', 'OPTIONS', 'TRACE'].includes(req.method)

/** @type {(res: { statusCode: number }) => boolean} */
const isAccepted = ({ statusCode }) => statusCode < 300 || statusCode === 303

/**
 * PUT and DELETE requests can be repeated by definition, so they do not need a key. With a guard, every request does.
 * @type {(call: { req: http.IncomingMessage, match?: any }, settings: { optional: boolean }) => boolean}
 */
const needsKey = ({ req, match }, { optional }) => match?.rule.isGuarded || ['POST', 'PATCH'].includes(req.method) && !optional

module.exports = { adapt, delayShutdown, hasLeft, isAccepted, isProtected, isSafe, needsKey, protectors, routeName, serverOf }
