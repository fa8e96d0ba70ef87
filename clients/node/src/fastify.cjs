// Watches the errors of Fastify.
'use strict'

const { subscribe } = require('node:diagnostics_channel')
const { watchNestStatus } = require('./nest.cjs')
const { isFirstVisit, watches } = require('./watches.cjs')

/**
 * Watches requests that reach the middleware without Fastify's objects: in front of Fastify, or through @fastify/middie,
 * as in Nest. Fastify publishes the objects before it calls the handler.
 */
function watchFastifyLater() {
  if (!isFirstVisit(watchFastifyLater)) return
  subscribe('tracing:fastify.request.handler:start', ({ request, reply }) => {
    const watch = watches.get(request.raw)
    if (!watch || watch.call.reply || watch.call.fastify) return
    watch.call.fastify = request.server
    watchFastify({ request, reply }, watch)
  })
}

/**
 * Wraps the handler of a Fastify route, and reply.send, through which Fastify passes errors.
 * @param {{ request: any, reply: any }} call
 * @param {Watch} watch
 */
function watchFastify({ request, reply }, watch) {
  const symbol = (object, name) => Object.getOwnPropertySymbols(object).find(({ description }) => description === name)
  const route = request[symbol(request, 'fastify.context')]
  if (route && isFirstVisit(route)) {
    const { handler } = route
    route.handler = function (request, reply) {
      watches.get(request.raw)?.start()
      return handler.call(this, request, reply)
    }
  }
  const isError = symbol(reply, 'fastify.reply.isError') // set if the payload was thrown
  if (!route || !isError) watch.miss('Fastify')
  watchNestStatus(reply, watch)
  watch.response = reply
  watch.isInCheck = () => Boolean(route)
  const { send } = reply
  let isSending = false
  reply.send = payload => {
    const isHandlingError = reply[symbol(reply, 'fastify.reply.nextErrorHandler')] !== undefined
    const isThrown = reply[isError] || payload instanceof Error
    if (isSending && !isHandlingError && !reply.sent) { // The response is still in a hook, such as compression.
      if (isThrown) request.log.error({ err: payload }, 'the handler failed after its response')
      if (isError) reply[isError] = false
      return reply
    }
    if (isHandlingError) watch.passOn(payload) // Errors in the response's stream or hooks have no other sign.
    else if (isThrown) watch.fail(payload, () => Boolean(route), true)
    isSending = !isThrown
    try {
      return send.call(reply, payload)
    } catch (error) {
      isSending = false
      throw error
    }
  }
}

module.exports = { watchFastify, watchFastifyLater }
