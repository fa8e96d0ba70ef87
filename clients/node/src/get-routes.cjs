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
  /** @type {(step: any) => boolean} */
  const isOwn = step => (step[unwrapped] ?? step.handle ?? step) === middleware
  /** @type {any[]} */
  const layers = (framework === 'koa' ? request.matched : request.route?.stack) ?? []
  const own = layers.filter(layer => (layer.stack ?? [layer]).some(isOwn))
  const methods = own.flatMap(layer => layer.methods ?? layer.method?.toUpperCase())
  return methods.includes('GET') && !methods.includes('POST')
}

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
      'call once in the handler instead')
  }
}

module.exports = { checkGetRoutes }
