// Watches the errors of Koa.
'use strict'

const { watches } = require('./watches.cjs')

/**
 * Runs the middleware after onced in Koa.
 * @param {object} call the result of adapt
 * @param {Watch} watch
 * @param {HeldResponse} held
 * @returns {Promise<void>}
 */
async function runKoa(call, watch, held) {
  const { request: ctx, req, res, next, middleware } = call
  // Koa omits the body, or the response to an error, if the connection is not writable.
  const isWritable = () => Reflect.get(Object.getPrototypeOf(ctx.response), 'writable', ctx.response)
  const writable = () => held.hidesDisconnect ? !res.writableEnded : isWritable()
  Object.defineProperty(ctx.response, 'writable', { configurable: true, get: writable })
  const { onerror } = ctx
  ctx.onerror = error => {
    if (error === undefined || error === null) return
    if (error === (req.stream ?? req.socket)?.errored) return ctx.app.emit('error', error, ctx) // The handler continues.
    watch.passOn(error)
    return onerror.call(ctx, error)
  }

  // koa-compose hides its functions, which can include both a handler and its error handler.
  const raised = []
  const apply = (raise, self, args) => {
    try {
      return raise.apply(self, args)
    } catch (error) {
      raised.push(error)
      throw error
    }
  }
  for (const name of ['throw', 'assert']) ctx[name] = new Proxy(ctx[name], { apply })

  watchKoaSteps(ctx.app.middleware, koaPrecedesRoute)
  let router = watchKoaRouter(ctx.router)
  const set = value => { router = watchKoaRouter(value) } // A router sets ctx.router before it lists its functions.
  Object.defineProperty(ctx, 'router', { configurable: true, enumerable: true, get: () => router, set })

  // For its first requests, a router has already listed functions that were not wrapped yet. If the handler does not
  // take next, nothing can follow it, so the wrapped ones are called from here instead.
  const rest = restOfKoaRoute(ctx, middleware)
  const dispatch = i => rest[i](ctx, async () => dispatch(i + 1))
  await (rest.length > 1 && rest.at(-1).length === 1 ? dispatch(0) : next())
  for (const error of raised) watch.passOn(error)
  call.mayBeComposed = () => mayBeComposed(ctx, watch)
  // Only an error of earlier middleware can still change a success. An unwrapped function can have caught an error.
  if (ctx.status < 300 || !enteredKoaRoutes.has(watch) && koaStepsAfter(ctx, middleware) > 1) watch.mayFree = false
}

/** @type {WeakSet<Watch>} those for which a wrapped function of a router has run */
const enteredKoaRoutes = new WeakSet()

/** @type {WeakMap<Watch, Function>} the wrapped function that was entered last */
const lastKoaSteps = new WeakMap()

/**
 * Reports whether the handler may be inside koa-compose, where an error handler can turn its error into a response unseen.
 * All functions that it returns have the same code.
 * @param {any} ctx
 * @param {Watch} watch
 * @returns {boolean}
 */
function mayBeComposed(ctx, watch) {
  const code = String(ctx.app.compose?.([]))
  const isComposed = step => String(step[unwrapped] ?? step) === code
  if (lastKoaSteps.has(watch)) return isComposed(lastKoaSteps.get(watch)) && !watch.isInCheck()
  // The function that contains the handler was entered before the middleware, or before it was wrapped.
  const routes = koaLayers(ctx).filter(({ methods }) => methods.length > 0)
  if (routes.length > 0) return routes.some(({ stack }) => isComposed(stack.at(-1)))
  return ctx.app.middleware.some(step => isComposed(step) && !koaPrecedesRoute(ctx, step))
}

/**
 * Returns how many functions of the request's router follow the middleware.
 * @param {any} ctx
 * @param {Function} middleware
 * @returns {number}
 */
function koaStepsAfter(ctx, middleware) {
  const steps = koaLayers(ctx).flatMap(({ stack }) => stack.map(step => step[unwrapped] ?? step))
  return steps.includes(middleware) ? steps.length - 1 - steps.indexOf(middleware) : 0
}

/** @type {(ctx: any) => any[]} */
const koaLayers = ctx => ctx.matched?.filter(({ methods }) => methods.length === 0 || methods.includes(ctx.method)) ?? []

/**
 * Returns the functions after the middleware in the current route, or none if its position is not certain.
 * @param {any} ctx
 * @param {Function} middleware
 * @returns {Function[]}
 */
function restOfKoaRoute(ctx, middleware) {
  const isMiddleware = step => (step[unwrapped] ?? step) === middleware
  const layers = koaLayers(ctx)
  const uses = [...ctx.app.middleware, ...layers.flatMap(({ stack }) => stack)].filter(isMiddleware)
  const route = layers.find(({ stack }) => stack.some(isMiddleware))
  const isCurrent = route?.methods.length > 0 && route.path === ctx._matchedRoute && ctx.router?.stack.includes(route)
  return uses.length === 1 && isCurrent ? route.stack.slice(route.stack.findIndex(isMiddleware) + 1) : []
}

/** @type {WeakMap<object, number>} how many layers of each router are wrapped; an application can add more */
const koaRouterSizes = new WeakMap()

/**
 * Wraps the functions of all routes of @koa/router. Returns the router.
 * @param {any} router
 * @returns {any}
 */
function watchKoaRouter(router) {
  if (!Array.isArray(router?.stack) || koaRouterSizes.get(router) === router.stack.length) return router
  koaRouterSizes.set(router, router.stack.length)
  for (const { stack, methods } of router.stack) {
    watchKoaSteps(stack, ctx => methods.length > 0 || koaLayers(ctx).some(namesMethod), methods.length > 0)
  }
  return router
}

/** @type {(layer: any) => boolean} A route of router.all can be a fallback, such as a 405, after the real handler. */
const namesMethod = ({ methods }) => methods.length > 0 && !methods.includes('OPTIONS')

/**
 * Reports whether a function of app.use is koa-jwt, or is followed by a route for the request. If not, it can be the
 * handler.
 * @param {any} ctx
 * @param {Function} step
 * @returns {boolean}
 */
function koaPrecedesRoute(ctx, step) {
  const steps = ctx.app.middleware
  const later = steps.slice(steps.indexOf(step) + 1)
  return step.name === 'jwt' || later.some(({ router }) => router?.match?.(ctx.path, ctx.method).pathAndMethod?.some(namesMethod))
}

/**
 * Wraps the functions in a list of Koa middleware.
 * @param {Function[]} steps
 * @param {(ctx: any, step: Function) => boolean} precedesHandler
 * @param {boolean} [isRoute] whether the last function is a handler
 */
function watchKoaSteps(steps, precedesHandler, isRoute = false) {
  steps.forEach((step, i) => { steps[i] = watchedKoaStep(step, precedesHandler, isRoute && i === steps.length - 1) })
}

const unwrapped = Symbol('the function that a replacement calls')

/**
 * Returns a replacement for a Koa middleware. It is a proxy, because routers read the function's properties.
 * @param {Function} step
 * @param {(ctx: any, step: Function) => boolean} precedesHandler
 * @param {boolean} isHandler
 * @returns {Function}
 */
function watchedKoaStep(step, precedesHandler, isHandler) {
  if (step[unwrapped]) return step
  const observe = async (watch, ctx, next) => {
    if (isHandler) watch.start()
    lastKoaSteps.set(watch, step)
    watch.isInCheck = () => !isHandler && precedesHandler(ctx, proxy)
    if (precedesHandler !== koaPrecedesRoute) enteredKoaRoutes.add(watch)
    let hasCaught = false
    const rethrow = error => {
      hasCaught = true
      throw error
    }
    try {
      return await step(ctx, () => Promise.resolve(next()).then(result => {
        watch.hasStarted = true
        return result
      }, rethrow))
    } catch (error) {
      if (hasCaught) watch.passOn(error)
      else watch.fail(error, () => precedesHandler(ctx, proxy))
      throw error
    }
  }
  const proxy = new Proxy(step, {
    get: (_, name) => name === unwrapped ? step : step[name],
    apply: (_, self, args) => {
      const watch = watches.get(args[0]?.req)
      return watch ? observe(watch, ...args) : step.apply(self, args)
    },
  })
  return proxy
}

module.exports = { runKoa, unwrapped }
