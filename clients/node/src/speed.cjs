// Saves work that every request would repeat. Nothing here changes a result.
'use strict'

/**
 * Returns a function that remembers the results of a pure one, which callers must not change. Texts can come from
 * clients, so their number and their length are limited.
 * @template T
 * @param {(text: string) => T} compute
 * @returns {(text: string) => T}
 */
function memoize(compute) {
  const results = new Map()
  return text => {
    if (text.length > 100) return compute(text)
    if (results.size > 500) results.clear()
    return results.getOrInsertComputed(text, compute)
  }
}

/**
 * Makes V8 keep an object's properties in a hash table, as it does when any but the last one is deleted. Express
 * changes the prototypes of req and res, after which V8 would copy their whole layout for each new property.
 * @param {any} object an EventEmitter
 */
function expectNewProperties(object) {
  const count = object._eventsCount
  delete object._eventsCount
  object._eventsCount = count
}

module.exports = { expectNewProperties, memoize }
