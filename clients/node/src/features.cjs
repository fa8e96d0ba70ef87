// Checks that the options for lookups, steps, and payments are safe together.
'use strict'

const { OncedError } = require('./errors.cjs')
const { readOptions } = require('./options.cjs')

/** @import { Refusal } from './types.cjs' */

/**
 * Returns the settings of a middleware, of a call of once, or of a step.
 * @param {any} options
 * @param {{ timeout?: unknown, steps?: boolean }} defaults
 * @returns {any}
 */
function readOperationOptions(options, defaults) {
  const settings = readOptions(options, defaults)
  const { lookup, steps, onLapse, mode, timeout } = settings
  // A step inherits a number. The middleware's default is a text, and says nothing about how long a handler takes.
  const isExplicit = (options?.timeout ?? undefined) !== undefined || typeof defaults.timeout === 'number'
  settings.timeLimit = isExplicit ? timeout : undefined
  const pays = [settings, ...Object.values(settings.routes ?? {})].some(rule => rule?.pays)
  if (!lookup && !steps && !pays) return settings
  const isTiny = typeof options?.timeout === 'number' && options.timeout < 1000 // Probably, seconds were meant.
  refuseFlaws([
    [lookup && steps, 'steps cannot be combined with lookup; give each step its own lookup'],
    [steps && options.onLapse, 'steps cannot be combined with onLapse; set onLapse on the steps that need it'],
    [steps && mode && mode !== 'protect', `steps cannot be combined with mode: '${mode}', which lets duplicates run`],
    [lookup && onLapse === 'retry', "lookup cannot be combined with onLapse: 'retry', which does not ask; remove one"],
    [lookup && !isExplicit, 'lookup requires timeout, because "not found" counts only when the operation cannot be ' +
      "running anymore; set the longest time that it can take, as in timeout: '30s'"],
    [pays && onLapse === 'retry', "pays cannot be combined with onLapse: 'retry', which pays again without proof; remove onLapse"],
    [pays && !isExplicit, "pays requires timeout, the longest time that a charge can take, as in timeout: '30s'"],
    [isTiny, `timeout is ${timeout}, which means milliseconds; add the unit, as in '${timeout}s' or '${timeout}ms'`],
  ])
  return settings
}

/**
 * Returns the name of a step or of a lookup, or throws an error if it is invalid.
 * @param {string} what
 * @param {unknown} name
 * @returns {string}
 */
function checkName(what, name) {
  if (typeof name === 'string' && /^[\x20-\x7e]{1,64}$/.test(name)) return name
  const text = typeof name === 'string' ? JSON.stringify(name.slice(0, 100)) : `of the type ${typeof name}`
  throw new TypeError(`onced: ${what} is ${text}; expected 1 to 64 printable ASCII characters`)
}

/**
 * Returns the error for a reserve whose response shows that the node's release is not supported.
 * @param {string} evidence
 * @returns {Error}
 */
function nodeTooOld(evidence) {
  const detail = `a node is too old (${evidence}), so nothing was started; upgrade all nodes to 1.3.0 or later`
  return Object.assign(new OncedError('unavailable', detail), { fromNode: true })
}

const unknownField = /"(?:lookup|steps?|labels|once_per|one_at_a_time|observe_guards|pays|operation)" is unknown/

/**
 * Replaces the error of a node that does not know a field of a reserve, which would blame the request.
 * @param {Refusal} error
 * @returns {Error}
 */
function explainRefusal(error) {
  const unknown = error.code === 'invalid_request' && unknownField.exec(error.detail)
  return unknown ? nodeTooOld(unknown[0]) : error
}

/** @type {(flaws: [unknown, string][]) => void} throws the message of the first flaw that applies */
function refuseFlaws(flaws) {
  for (const [applies, message] of flaws) if (applies) throw new TypeError(`onced: ${message}`)
}

module.exports = { checkName, explainRefusal, nodeTooOld, readOperationOptions, refuseFlaws }
