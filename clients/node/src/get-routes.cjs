// Notices a guard on a GET route, such as the address to which a provider returns a customer. It protects nothing there.
'use strict'

const { unwrapped } = require('./koa.cjs')

/** @import { Rule } from './rules.cjs' */
/** @import { Log } from './types.cjs' */

/**
 * Reports whether the middleware is one of the functions of a route that takes GET, but not POST. A middleware for a
 * whole router passes GET requests on purpose. Fastify does not reveal the difference.
 * @param {any} call the result of adapt
 * @returns {boolean}
 */
function isOnGetRoute({ framework, request, middleware }) {
  if (framework === 'koa') {
    /** @type {{ methods: string[], stack: any[] }[]} */
    const routes = request.matched ?? []
    return routes.some(({ methods, stack }) => isForGet(methods) && stack.some(step => (step[unwrapped] ?? step) === middleware))
  }
  /** @type {{ method?: string, handle: Function }[]} */
  const steps = request.route?.stack ?? []
  return isForGet(steps.filter(({ handle }) => handle === middleware).map(({ method }) => method?.toUpperCase()))
}

/** @type {(methods: (string | undefined)[]) => boolean} */
const isForGet = methods => methods.includes('GET') && !methods.includes('POST')

/**
 * Returns a function that takes each call, and warns once if its GET route has a guard.
 * @param {Rule[]} rules
 * @param {Log} log
 * @returns {(call: any) => void}
 */
function checkGetRoutes(rules, log) {
  let mayWarn = rules.some(rule => rule.isGuarded && !rule.template)
  return call => {
    if (!mayWarn || call.req.method !== 'GET' || !isOnGetRoute(call)) return
    mayWarn = false
    log.warn('onced: a GET route has pays or a guard, but the middleware never protects a GET, so each request runs again; ' +
      'call once in the handler, and move that option there')
  }
}

module.exports = { checkGetRoutes }
