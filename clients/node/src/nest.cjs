// Watches the errors of Nest.
'use strict'

const { isFirstVisit, watches } = require('./watches.cjs')

let isNestWatched = false

/** @type {() => boolean} */
const seesNestErrors = () => isNestWatched

/**
 * Wraps two methods of Nest, if the process has loaded it. Nest catches errors before Express or Fastify see them.
 * @param {Function} middleware Each one searches for Nest at its first request.
 */
function watchNest(middleware) {
  if (!isFirstVisit(middleware)) return
  const watchOf = ({ raw, req }) => watches.get(raw?.req ?? req) // of a response
  for (const file of Object.keys(require.cache ?? {})) {
    if (!/[\\/](exceptions-handler|router-response-controller)\.js$/.test(file)) continue
    const { ExceptionsHandler, RouterResponseController } = require.cache[file].exports
    const methods = (ExceptionsHandler ?? RouterResponseController)?.prototype
    if (!methods || !isFirstVisit(methods)) continue
    const { next, setStatus } = methods
    if (ExceptionsHandler) {
      isNestWatched = true
      methods.next = function (error, host) {
        const [request, response] = host.getArgs()
        const watch = watchOf(response ?? {})
        // Pipes run after the guards, but before the handler.
        if (watch && request[Symbol.for('nestjs:rejected-by-pipes')]) watch.hasStarted = false
        watch?.fail(error, () => true, true)
        return next.call(this, error, host)
      }
    } else {
      methods.setStatus = function (response, status) { // is called between the guards and the interceptors
        watchOf(response)?.start()
        return setStatus.call(this, response, status)
      }
    }
  }
}

/**
 * Reports whether a function is the one in which Nest runs a middleware, or the guards and the handler of a route.
 * @param {Function} handle
 * @returns {boolean}
 */
const isNestFunction = handle => /ExecutionContextHost|exceptionsHandler\.next\(/.test(handle)

/**
 * If Nest is part of a bundle, its errors are invisible. An error status after the guards then never frees the key.
 * @param {any} res
 * @param {Watch} watch
 */
function guessNestErrors(res, watch) {
  const { status } = res
  res.status = code => {
    if (code < 400) watch.start()
    else if (watch.hasStarted) watch.mayFree = false
    return status.call(res, code)
  }
}

module.exports = { guessNestErrors, isNestFunction, seesNestErrors, watchNest }
