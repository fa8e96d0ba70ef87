// Reads the call stack, which names a framework even if the request has no trace of it.
'use strict'

const maxCallers = 24

/**
 * Returns the calls on the stack, beginning with the caller of callee.
 * @param {Function} callee
 * @param {number} limit
 * @returns {NodeJS.CallSite[]}
 */
function callSites(callee, limit) {
  const { prepareStackTrace, stackTraceLimit } = Error
  const holder = { stack: /** @type {NodeJS.CallSite[]} */ ([]) }
  try {
    Object.assign(Error, { prepareStackTrace: (/** @type {unknown} */ _, /** @type {unknown} */ sites) => sites, stackTraceLimit: limit })
    Error.captureStackTrace(holder, callee)
    return Array.isArray(holder.stack) ? holder.stack : []
  } catch {
    return [] // The process has frozen the class Error.
  } finally {
    Reflect.set(Error, 'prepareStackTrace', prepareStackTrace)
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
  }
}

/** @type {(callee: Function) => { name: string, file: string }[]} A file is a path or a URL. */
const callersOf = callee => callSites(callee, maxCallers).map(site => ({ name: site.getFunctionName() ?? '', file: site.getFileName() ?? '' }))

module.exports = { callSites, callersOf }
