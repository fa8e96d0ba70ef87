// Finds the template of the route that a middleware runs in, such as /orders/:order/pay.
//
// The template is the default name of a guard. If two spellings of a URL had different names, the second one could
// charge again. So it comes from the declarations of the application, never from the URL, and doubt means no template.
'use strict'

const { unwrapped } = require('./koa.cjs')
const { splitURL } = require('./request.cjs')

/** @type {(path: string) => string[]} */
const segmentsOf = path => path.split('/').filter(Boolean)

/**
 * Returns the template of a call's route, or undefined if it is not certain. A wildcard can stand for several operations.
 * @param {any} call the result of adapt
 * @returns {string | undefined}
 */
function templateOf(call) {
  if (typeof call.route !== 'string') return undefined
  const isWhole = ['fastify', 'hono'].includes(call.framework)
  const prefix = isWhole ? '' : call.framework === 'koa' ? koaPrefix(call) : expressPrefix(call)
  if (prefix === undefined || (prefix + call.route).includes('*')) return undefined
  return '/' + segmentsOf(`${prefix}/${call.route}`).join('/')
}

/**
 * Returns how many segments of a call's path can belong to the prefixes of its routers and plugins.
 * @param {any} call
 * @returns {number}
 */
function mountDepth({ framework, request, prefix = '' }) {
  if (framework === 'fastify') return segmentsOf(request.server?.prefix ?? '').length
  // The router of Koa puts its prefix into the path of each layer. That of router.use ends with a wildcard.
  const layers = framework === 'koa' ? request.matched ?? [] : []
  const depths = layers.map((/** @type {any} */ { methods, path, opts }) => {
    return segmentsOf(String(methods.length > 0 ? opts?.prefix ?? '' : path).replace(/[({].*/, '')).length
  })
  return segmentsOf(prefix).length + Math.max(0, ...depths)
}

/**
 * Returns the path at which the router of Koa is mounted. koa-mount reveals only the innermost one.
 * @param {any} call
 * @returns {string | undefined}
 */
function koaPrefix({ request: { matched = [], mountPath, path }, route, url, middleware }) {
  /** @type {(layer: any) => boolean} */
  const isCurrent = ({ methods, path, stack }) => {
    return methods.length > 0 && path === route && stack.some((/** @type {any} */ step) => (step[unwrapped] ?? step) === middleware)
  }
  if (!matched.some(isCurrent)) return undefined
  const [whole, inner, both] = [splitURL(url)[0].split('#')[0], path, `${mountPath}/${path}`].map(one => segmentsOf(one).join('/'))
  if (!mountPath || whole === inner) return ''
  return whole === both ? mountPath : undefined
}

/** @type {WeakMap<object, string | undefined>} the template of the mount path of each route of Express */
const mountPaths = new WeakMap()

/**
 * Returns the template of req.baseUrl.
 * @param {any} call
 * @returns {string | undefined}
 */
function expressPrefix({ req, req: { route, app, baseUrl = '' }, next, middleware }) {
  // req.route remains set after its route. Nest wraps the middleware, but passes the function next of the route.
  const isInRoute = next !== req.next || route.stack?.some((/** @type {any} */ { handle }) => handle === middleware)
  if (!isInRoute || !app) return undefined
  const prefix = mountPaths.getOrInsertComputed(route, () => mountPathOf(app, route))
  if (prefix === undefined) return undefined
  // A function can call a router, and an application remembers only its last mount path.
  const [declared, actual] = [prefix, baseUrl].map(path => segmentsOf(path.toLowerCase()))
  const fits = declared.length === actual.length && declared.every((part, i) => part.includes(':') || part === actual[i])
  return fits ? prefix : undefined
}

/**
 * Returns the paths at which an application and the routers of a route are mounted. If there are several ways to the
 * route, they can be the same operation or different ones, so the result is undefined.
 * @param {any} app
 * @param {object} route
 * @returns {string | undefined}
 */
function mountPathOf(app, route) {
  /** @type {(router: any, outer: any[]) => any[][]} */
  const ways = (router, outer) => router.stack.flatMap((/** @type {any} */ layer) => {
    if (layer.route === route) return [outer]
    return Array.isArray(layer.handle.stack) && !outer.includes(layer) ? ways(layer.handle, [...outer, layer]) : []
  })
  const [layers = [], ...others] = ways(app._router ?? app.router, [])
  const paths = layers.map(pathOfLayer)
  for (let inner = app; inner.parent; inner = inner.parent) paths.unshift(inner.mountpath)
  return others.length === 0 && paths.every(path => typeof path === 'string') ? paths.join('/') : undefined
}

/**
 * Returns the path that a layer of app.use was declared with, if that is known. Express 4 keeps only its regular expression.
 * @param {any} layer
 * @returns {unknown}
 */
function pathOfLayer({ rawPath, slash, regexp, keys }) {
  if (slash || regexp?.fast_slash) return ''
  if (!regexp) return rawPath
  const names = keys.map((/** @type {{ name: string }} */ { name }) => name)
  const path = /^\^(.*)\\\/\?\(\?=\\\/\|\$\)$/.exec(regexp.source)?.[1]
    .replace(/(?:\(\?:\\\/|\\\/\(\?:)\(\[\^\\?\/\]\+\?\)\)/g, () => `/:${names.shift()}`)
    .replace(/\\([/.-])/g, '$1')
  return path !== undefined && /^[\w/:.~@-]*$/.test(path) ? path : undefined
}

module.exports = { mountDepth, pathOfLayer, segmentsOf, templateOf }
