// Work that serves many requests, such as a batch or a report, belongs to none of them. A tracer must not find it in the
// context of the request that has started it, and it must not keep that context alive.
'use strict'

const { AsyncResource } = require('node:async_hooks')

// A resource inherits the stores of all AsyncLocalStorages, and this file can be loaded during a request. Node.js has no
// function that leaves all of them, so the property that holds them is cleared.
const emptyContext = new AsyncResource('onced')
for (const symbol of Object.getOwnPropertySymbols(emptyContext)) {
  if (symbol.description === 'context_frame') Reflect.set(emptyContext, symbol, undefined)
}

/** @type {<T>(work: () => T) => T} runs a function, and all that it starts, outside of any request */
const detached = work => emptyContext.runInAsyncScope(work)

module.exports = { detached }
