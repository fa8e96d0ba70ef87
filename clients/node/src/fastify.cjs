// Watches the errors of Fastify.
'use strict'

const { isFirstVisit, watches } = require('./watches.cjs')

/**
 * Wraps the handler of a Fastify route, and reply.send, through which Fastify passes errors.
 * @param {object} call the result of adapt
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

module.exports = { watchFastify }
