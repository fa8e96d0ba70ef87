// Watches the errors of Express.
'use strict'

const { isNestFunction } = require('./nest.cjs')
const { isFirstVisit, watches } = require('./watches.cjs')

/**
 * Wraps the layers of each router that a request enters. An application can mount routers of another copy of Express,
 * and the middleware can run before Express. A router sets req.params before it calls a layer.
 * @param {any} req
 * @param {Watch} watch
 */
function watchExpress(req, watch) {
  const watchCurrent = () => [routerOf(req), req.route].forEach(router => watchLayers(router, watch))
  const setEarlier = Object.getOwnPropertyDescriptor(req, 'params')?.set // of another middleware
  let { params } = req
  const set = value => {
    params = value
    setEarlier?.(value)
    watchCurrent()
  }
  Object.defineProperty(req, 'params', { configurable: true, enumerable: true, get: () => params, set })
  watchCurrent()
}

/**
 * Wraps the methods with which the layers of Express 4 and 5 call their functions.
 * @param {any} router or a route
 * @param {Watch} watch
 */
function watchLayers(router, watch) {
  const first = router?.stack?.[0]
  if (typeof first?.handle !== 'function' || Object.getPrototypeOf(first) === Object.prototype) return // Connect has no class.
  const layer = Object.getPrototypeOf(first)
  const names = layer.handleRequest ? ['handleRequest', 'handleError'] : ['handle_request', 'handle_error']
  if (!names.every(name => layer[name])) return watch.miss('Express')
  if (!isFirstVisit(layer)) return
  const [handleRequest, handleError] = names.map(name => layer[name])
  layer[names[0]] = function (req, res, next) {
    const watch = watches.get(req)
    const isWatched = watch && this.handle.length < 4 // Error handlers are skipped.
    return handleRequest.call(this, req, res, isWatched ? enterLayer(this, req, watch, next) : next)
  }
  layer[names[1]] = function (error, req, res, next) { // also gets the errors of res.render and res.sendFile
    const watch = watches.get(req)
    watch?.fail(error)
    return handleError.call(this, error, req, res, !watch ? next : other => {
      if (other) watch.passOn(other)
      return next(other)
    })
  }
}

/**
 * Returns the router of a request's application. In Express 4, reading app.router is an error.
 * @param {any} req
 * @returns {any}
 */
const routerOf = ({ app }) => app?._router ?? app?.router

/**
 * Notes that Express calls the function of a layer. Returns the function that the layer gets as next.
 * @param {any} layer
 * @param {any} req
 * @param {Watch} watch
 * @param {Function} next
 * @returns {(error?: unknown) => void}
 */
function enterLayer(layer, req, watch, next) {
  const steps = req.route?.stack?.filter(({ method, handle }) => {
    return handle.length < 4 && (!method || method === req.method.toLowerCase())
  }) ?? []
  // What route.all adds after the functions for the method can be a fallback, such as a 405.
  const handler = steps.findLast(({ method }) => method) ?? steps.at(-1)
  const isBeforeHandler = steps.slice(0, steps.indexOf(handler)).includes(layer)
  const isOfNest = isNestFunction(layer.handle)
  watchLayers(layer.handle, watch)
  if (!isOfNest && steps.includes(layer) && !isBeforeHandler) watch.start()
  const precedesHandler = () => isOfNest || isBeforeHandler || precedesRoute(routerOf(req), layer, req)
  watch.isInCheck = precedesHandler
  return error => {
    if (error && error !== 'route' && error !== 'router') watch.fail(error, precedesHandler)
    return next(error)
  }
}

/**
 * Reports whether a layer of app.use is followed by a route or a router for the path. If not, it can be the handler.
 * Below a path, a route must name the method, because any other one can be a fallback, such as a 404.
 * @param {any} router
 * @param {any} layer
 * @param {any} req
 * @returns {boolean}
 */
function precedesRoute(router, layer, req) {
  const stack = router?.stack ?? []
  if (!stack.includes(layer)) return stack.some(({ handle }) => precedesRoute(handle, layer, req))
  // The router has moved the part of the path that the layer matches to the end of baseUrl.
  const segments = req.baseUrl.match(/\/[^/]*/g) ?? []
  let { path } = req
  while (segments.length > 0 && matchedBy(layer, path) === undefined) path = segments.pop() + path
  const leadsToRoute = (later, path) => {
    const { route, handle, name } = later
    const matched = route || handle.stack || name === 'mounted_app' ? matchedBy(later, path) : undefined
    if (matched === undefined || !req.baseUrl) return matched !== undefined
    if (route) return route.methods[req.method.toLowerCase()] && !route.methods.trace // app.all names every method.
    const rest = path.slice(matched.length).replace(/^\/?/, '/')
    return handle.stack?.some(inner => leadsToRoute(inner, rest)) ?? matched !== '' // An application hides its routes.
  }
  try {
    return stack.slice(stack.indexOf(layer) + 1).some(later => leadsToRoute(later, path))
  } catch {
    return false // A parameter in the path is malformed.
  }
}

/** @type {(layer: any, path: string) => string | undefined} returns the beginning of a path if a layer matches it */
function matchedBy(layer, path) {
  const copy = Object.create(layer) // In some versions, match writes to its layer.
  const match = copy.match(path)
  return match ? match.path ?? copy.path : undefined
}

module.exports = { watchExpress }
