// The warning about parts of a request that neither its fingerprint nor its tag covers.
'use strict'

const { extraTypeOf } = require('./results.cjs')

/** @type {Set<string>} */
const warnedClasses = new Set()

/**
 * Logs each class whose content JSON cannot see, once per process. An error would break working programs.
 * @param {unknown} request
 * @param {{ warn(message: string): void }} log
 * @returns {void}
 */
function warnOfUncompared(request, log) {
  JSON.stringify(request, (_, value) => {
    const type = extraTypeOf(value)
    if (type) return ['Map', 'Set'].includes(type) ? [...value] : null
    if (value?.type === 'Buffer') return null // from its toJSON
    if (!value || typeof value !== 'object' || Array.isArray(value)) return value
    const { constructor = Object } = Object.getPrototypeOf(value) ?? {}
    const { name } = constructor
    if (name === 'Object' || warnedClasses.has(name)) return value
    // Only the source of a class shows its private fields.
    if (Object.keys(value).length === 0 || /this\.#\w+\s*=/.test(constructor)) {
      warnedClasses.add(name)
      log.warn(`onced: the private content of the ${name} in request is not compared, so other content gets the first ` +
        'result; pass a plain object, or add a toJSON method')
    }
    return value
  })
}

module.exports = { warnOfUncompared }
