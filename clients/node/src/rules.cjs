// The labels, guards, and orders of a middleware: which ones apply to a request, and their values.
'use strict'

const { OncedError } = require('./errors.cjs')
const { withBody } = require('./keys.cjs')
const { readOptions } = require('./options.cjs')
const { Payment, readPays } = require('./payment.cjs')
const { splitURL } = require('./request.cjs')
const { guardsOf, isPlainObject, nameGuards, readGuards, subjectOf } = require('./subject.cjs')
const { mountDepth, segmentsOf, templateOf } = require('./templates.cjs')

/** @import { Guard, Log, Pays, Subject } from './types.cjs' */

/**
 * @typedef {object} Rule the labels and guards of a middleware, or of one of its routes
 * @property {(request: unknown, params: object) => unknown} [labels]
 * @property {Pays} [pays]
 * @property {Guard} [oncePer]
 * @property {Guard} [oneAtATime]
 * @property {boolean} isGuarded
 * @property {string} scope the option, for the names of the guards
 * @property {Set<string>} warnings those that are logged
 * @property {string} [pattern] of a route, as the option has it
 * @property {string} [method] of a route
 * @property {string} [template] of a route
 */

/** @typedef {{ rule: Rule, params: Record<string, string>, relativePath?: string, isJoined?: boolean }} Match */

const maxWarnings = 10 // of one rule
const routePattern = /^(?!GET |HEAD |OPTIONS |TRACE )([A-Z]+) (\/|(?:\/(?::\w+|[^\s/:*?#%(){}]+))+\/?)$/

/**
 * Returns the rules in the settings of a middleware: those of its routes, and then its own.
 * @param {any} settings
 * @returns {Rule[]}
 */
function readRules({ labels, oncePer, oneAtATime, pays, routes = {}, scope }) {
  /** @type {(options: any, method?: string, template?: string) => Rule} */
  const read = (options, method, template) => {
    const guards = readGuards(options)
    const pays = readPays(options.pays, true)
    if (typeof options.labels !== 'function' && !(pays && options.labels === undefined)) {
      throw new TypeError('onced: labels must be a function of the request, as in req => ({ order: req.params.order })')
    }
    const isGuarded = guardsOf(guards).length > 0 || Boolean(pays)
    return { ...guards, pays, labels: options.labels, isGuarded, scope, warnings: new Set(), method, template }
  }
  if (!isPlainObject(routes)) throw new TypeError("onced: routes must be an object, as in { 'POST /orders/:order/pay': { ... } }")
  const own = { labels, oncePer, oneAtATime, pays }
  const rules = Object.entries(routes).map(([route, options]) => {
    const [, method, path] = routePattern.exec(route) ?? []
    if (path) return { ...read(readOptions(options, own), method, '/' + segmentsOf(path).join('/')), pattern: route }
    throw new TypeError(`onced: routes has ${JSON.stringify(route)}; expected a method other than GET, and a whole path ` +
      "whose segments are text or parameters, as in 'POST /orders/:order/pay'")
  })
  return Object.values(own).some(option => option !== undefined) ? [...rules, read(own)] : rules
}

/**
 * Returns the rule that applies to a call: that of its route, or else the middleware's own.
 * @param {any} call the result of adapt
 * @param {Rule[]} rules
 * @param {boolean} hasKey
 * @returns {Match | undefined}
 */
function matchRule(call, rules, hasKey) {
  const listed = rules.filter(rule => rule.method === call.req.method)
  const paths = listed.length > 0 ? pathsOf(call) : []
  const match = matchRoute(call, listed, paths) ?? (hasKey ? matchVariant(call, listed, paths) : undefined)
  const rule = rules.find(({ template }) => !template)
  return match ?? (rule && { rule, params: call.params ?? call.request.params ?? {} })
}

/**
 * Matches the paths without the suffix of a format, and then each call that a client such as tRPC's has joined with commas.
 * @type {typeof matchRoute}
 */
function matchVariant(call, listed, paths) {
  const bare = paths.map(path => path.replace(/(\.|%2e)(json|xml)\/*$/i, ''))
  const parts = paths.flatMap(path => {
    const segments = segmentsOf(path)
    const names = segments.pop()?.split(/,|%2c/i) ?? []
    return names.length > 1 ? names.map(name => [...segments, name].join('/')) : []
  })
  const match = matchRoute(call, listed, bare.filter(path => !paths.includes(path)))
  if (match) return match
  const joined = matchRoute(call, listed.filter(rule => rule.isGuarded), [...new Set(parts)])
  return joined && { ...joined, isJoined: true }
}

/**
 * Returns the first route that matches one of the paths. If none has the whole path, it can lack a prefix of the router.
 * @param {any} call the result of adapt
 * @param {Rule[]} listed
 * @param {string[]} paths
 * @returns {Match | undefined}
 */
function matchRoute(call, listed, paths) {
  if (paths.length === 0) return undefined
  const maxDepth = mountDepth(call)
  for (let depth = 0; depth <= maxDepth; depth++) {
    for (const rule of listed) {
      const template = /** @type {string} */ (rule.template)
      const routed = depth === 0 && call.framework === 'fastify' && call.route && fastifyParams(template, call)
      if (routed) return { rule, params: routed }
      for (const path of paths.map(whole => '/' + segmentsOf(whole).slice(depth).join('/'))) {
        const params = matchPath(template, path)
        if (params) return { rule, params, relativePath: depth > 0 ? path : undefined }
      }
    }
  }
  return undefined
}

/**
 * Throws a TypeError if a guard matches below a prefix, but can be meant for a route without it. Fastify does not say
 * in which plugin a hook was added.
 * @param {any} call the result of adapt, with its match
 */
function checkRelative({ framework, request, route, match: { rule, relativePath: url } }) {
  if (url && rule.isGuarded && framework === 'fastify' && request.server.findRoute?.({ method: rule.method, url })) {
    throw new TypeError(`onced: ${rule.template} can also mean ${route}; list that whole path in the option routes too`)
  }
}

/**
 * Returns the parameters as Fastify has read them if its route has the same template, whatever their names are there.
 * @param {string} template
 * @param {any} call
 * @returns {Record<string, string> | undefined}
 */
function fastifyParams(template, { route, request }) {
  const names = matchPath(template, route)
  if (!names || !Object.values(names).every(name => /^:\w+$/.test(name))) return undefined
  return Object.fromEntries(Object.entries(names).map(([own, theirs]) => [own, request.params[theirs.slice(1)]]))
}

/**
 * Returns the paths that a router can see in a request: that of the framework, the one that was sent, with and without
 * what follows a semicolon, and that of the class URL.
 * A spelling that reaches a handler must not miss its guard.
 * @param {any} call
 * @returns {string[]}
 */
function pathsOf({ framework, request, req, prefix = '', url = req.originalUrl ?? req.url }) {
  const paths = [/#.*/, /[#;].*/].map(rest => splitURL(url)[0].replace(rest, ''))
  if (framework !== 'fastify' && typeof request.path === 'string') paths.unshift(`${prefix}/${request.path}`)
  try {
    return [...paths, new URL(url, 'http://localhost').pathname]
  } catch {
    return paths
  }
}

/**
 * Returns the parameters in a path, or undefined if it does not match. Case, percent escapes, and additional slashes
 * make no difference for the text of the template.
 * @param {string} template
 * @param {string} path
 * @returns {Record<string, string> | undefined}
 */
function matchPath(template, path) {
  const parts = segmentsOf(template)
  const values = segmentsOf(path).map(segment => {
    try {
      return decodeURIComponent(segment)
    } catch {
      return '' // A guard refuses this value.
    }
  })
  const matches = parts.length === values.length &&
    parts.every((part, i) => part[0] === ':' || part.toLowerCase() === values[i].toLowerCase())
  return matches ? Object.fromEntries(parts.flatMap((part, i) => part[0] === ':' ? [[part.slice(1), values[i]]] : [])) : undefined
}

/** @type {(what: string) => OncedError} */
const unreadable = what => new OncedError('invalid_request',
  `the body cannot be parsed, so the ${what} cannot be read; nothing was started`)

/**
 * Returns the subject of a call that a rule applies to. Without a guard, nothing about its labels fails the request.
 * @param {any} call the result of adapt, with its match
 * @param {Buffer | undefined} bytes the body, if no parser has consumed it
 * @param {{ maxRequest: number, log: Log }} settings
 * @returns {Promise<Subject | undefined>}
 */
async function subjectOfCall(call, bytes, settings) {
  const { rule, relativePath, params } = /** @type {Match} */ (call.match)
  checkRelative(call)
  const route = () => {
    if (relativePath) return undefined // A router with another prefix can have the same template.
    // The names of parameters are left out. Otherwise, renaming one would make the guard forget all orders.
    const template = (rule.template ?? templateOf(call))?.replace(/\/:[\w$]+/g, '/{}')
    return template && [rule.scope, call.req.method, template].filter(Boolean).join(' ')
  }
  const guards = nameGuards(rule, route, 'because the template of the route is not certain here; or list its whole path in the option routes')
  const warn = (/** @type {string} */ mistake) => warnOfLabels(rule, settings.log, mistake)
  const malformed = () => unreadable(`label ${guardsOf(rule)[0]?.label}`)
  try {
    const values = await withBody(call, bytes, settings, { option: 'labels', malformed, read: () => rule.labels?.(call.request, params) })
    const lacking = isPlainObject(values) && guardsOf(rule).find(({ label }) => !(label in Object(values)))
    if (lacking) warn(`the function labels does not return ${lacking.label}, so its guard refuses the request`)
    return subjectOf(values ?? {}, guards, warn)
  } catch (error) {
    if (guardsOf(rule).length > 0) throw error
    if (!(error instanceof OncedError)) warn(String(/** @type {Error} */ (error).cause ?? error))
    return undefined
  }
}

/**
 * Returns the payment of a call whose rule has pays, or why the result of its order function is invalid.
 * @param {any} call the result of adapt, with its match
 * @param {Buffer | undefined} bytes the body, if no parser has consumed it
 * @param {{ maxRequest: number, log: Log }} settings
 * @param {string | undefined} account
 * @returns {Promise<{ payment?: Payment, noOrder?: unknown }>}
 */
async function paymentOfCall(call, bytes, settings, account) {
  const { rule, params } = call.match
  const malformed = () => unreadable('order')
  const order = await withBody(call, bytes, settings, { option: 'pays.order', malformed, read: () => rule.pays.order(call.request, params) })
  if (!call.route && [order].flat().includes(undefined)) {
    warnOfRule(rule, settings.log, 'pays.order has returned undefined. If the order is in the path, which the framework has not ' +
      'parsed yet, list the route in the option routes, with order: (req, params) => params.order')
  }
  try {
    return { payment: new Payment({ ...rule.pays, order }, account, settings.log) }
  } catch (noOrder) {
    return { noOrder }
  }
}

/** @type {(rule: Rule, log: Log, mistake: string) => void} */
const warnOfLabels = (rule, log, mistake) => warnOfRule(rule, log, `labels are left out: ${mistake}`)

/** @type {(rule: Rule, log: Log, mistake: string) => void} logs each mistake once */
function warnOfRule({ warnings }, log, mistake) {
  if (warnings.has(mistake) || warnings.size >= maxWarnings) return
  warnings.add(mistake)
  log.warn(`onced: ${mistake}`)
}

module.exports = { matchRule, pathsOf, paymentOfCall, readRules, subjectOfCall, warnOfLabels }
