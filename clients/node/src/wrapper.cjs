// Protects handlers that take a standard Request and return a Response.
//
// The middleware gets stand-ins for the objects of node:http, and the handler's Response is written to one of them.
// So every rule about keys, outcomes, and streams is that of the other frameworks.
'use strict'

const { headersOf } = require('./fetched.cjs')
const { incomingOf, showReservation } = require('./incoming.cjs')
const { Outgoing } = require('./outgoing.cjs')
const { isOwnRedirect, thrownResponse } = require('./redirects.cjs')

/** @import { Watch } from './watch.cjs' */

/** @typedef {(call: any) => Promise<unknown>} Serve is the middleware, for a call as adapt returns it. */
/** @typedef {(watch?: Watch) => Response | Promise<Response>} Handler It gets no watch if the request only passes. */

/** @type {(cause: unknown) => Error} A framework could turn the cause itself into a status that looks like a result. */
const failure = cause => new Error(`onced: the outcome is unknown after ${cause}`, { cause })

/** @type {(handler: Function, serve: Serve) => (...args: any[]) => Promise<Response>} */
const wrap = (handler, serve) => async (...args) => {
  const [request, context] = args
  if (!request?.clone) throw new TypeError('onced: a wrapped handler takes a Request first')
  const call = { request, args, req: incomingOf(request), params: await context?.params }
  return exchange(request, call, serve, watch => {
    // This is probably app.fetch, which turns errors into responses before the wrapper sees them.
    if (/\bfetch$/.test(handler.name)) watch?.miss('Hono')
    return handler(...args)
  })
}

/**
 * Returns the response to a request.
 * @param {Request} request
 * @param {any} call the parts that depend on the framework
 * @param {Serve} serve
 * @param {Handler} handler
 * @returns {Promise<Response>}
 */
async function exchange(request, call, serve, handler) {
  const res = new Outgoing(call.req)
  const { promise, resolve, reject } = res.result
  /** @param {Watch} [watch] */
  const next = async watch => {
    if (watch?.frame) showReservation(request, call.request.onced)
    return watch ? relay(watch, handler) : resolve(handler())
  }
  if (call.earlier) res.setHeaders(call.earlier)
  serve(Object.assign(call, { isStandard: true, res, next, parsed: {}, headers: res.getHeaders() })).catch(reject)
  const response = await promise
  if (call.failure && response.status === 500) throw call.failure // so that the framework reports it
  return response
}

/** @type {(watch: any, handler: Handler) => Promise<void>} runs a handler, and writes its response */
async function relay(watch, handler) {
  const { res } = watch.call
  /** @type {any} */
  let response, isResult
  try {
    response = await handler(watch)
    if (response.url) watch.fail(response) // The status of another service can follow an effect.
    isResult = response.cookies && isOwnRedirect(response) // NextResponse.redirect uses 307, which would release the key.
  } catch (error) {
    if (!watch.frame) res.result.reject(error) // An observed request ends as without the middleware.
    response = thrownResponse(error)?.clone() // The framework can get the original.
    isResult = isOwnRedirect(response)
    if (!isResult) watch.fail(error)
    if (!response) watch.call.failure = failure(error)
    response ??= new Response(null, { status: 500 })
  }
  try {
    if (isResult) res.setHeader('onced-outcome', 'executed')
    res.setHeaders(headersOf(response))
    res.writeHead(response.status)
    if (response.body) res.flushHeaders()
    for await (const chunk of response.body ?? []) {
      if (res.destroyed) break
      if (!res.write(chunk)) await new Promise(resolve => res.once('drain', resolve))
    }
    res.end()
  } catch (error) {
    res.destroy(failure(error))
  }
}

module.exports = { exchange, wrap }
