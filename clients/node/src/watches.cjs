// What the wrappers of the frameworks share. watch.cjs explains them.
'use strict'

/** @type {WeakMap<http.IncomingMessage, Watch>} */
const watches = new WeakMap()

/** @type {WeakSet<object>} the objects that are already wrapped */
const wrapped = new WeakSet()

/**
 * Reports whether an object is not in wrapped yet, and adds it.
 * @param {object} object
 * @returns {boolean}
 */
const isFirstVisit = object => !wrapped.has(object) && Boolean(wrapped.add(object))

module.exports = { isFirstVisit, watches }
