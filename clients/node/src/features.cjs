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
  const [, flaw] = [
    [lookup && steps, 'steps cannot be combined with lookup; give each step its own lookup'],
    [steps && options.onLapse, 'steps cannot be combined with onLapse; set onLapse on the steps that need it'],
    [steps && mode && mode !== 'protect', `steps cannot be combined with mode: '${mode}', which lets duplicates run`],
    [lookup && onLapse === 'retry', "lookup cannot be combined with onLapse: 'retry', which does not ask; remove one"],
    [lookup && !isExplicit, 'lookup requires timeout, because "not found" counts only when the operation cannot be ' +
      "running anymore; set the longest time that it can take, as in timeout: '30s'"],
    [pays && onLapse === 'retry', "pays cannot be combined with onLapse: 'retry', which pays again without proof; remove onLapse"],
    [pays && !isExplicit, "pays requires timeout, the longest time that a charge can take, as in timeout: '30s'"],
    [isTiny, `timeout is ${timeout}, which means milliseconds; add the unit, as in '${timeout}s' or '${timeout}ms'`],
  ].find(([applies]) => applies) ?? []
  if (flaw) throw new TypeError(`onced: ${flaw}`)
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
 * Adds the fix to the refusal of a node that does not know lookups and steps, labels, pays, or named operations.
 * @param {Refusal} error
 * @returns {Error}
 */
function explainRefusal(error) {
  const [, field] = /"(operation|pays|labels|once_per|one_at_a_time|observe_guards)" is unknown/.exec(error.detail) ?? []
  if (error.code === 'invalid_request' && field) {
    const feature = { operation: 'named operations', pays: 'pays' }[field] ?? 'labels and guards'
    const detail = `the nodes need an upgrade for ${feature}; nothing was started: ${error.detail}`
    return Object.assign(new OncedError('unavailable', detail), { fromNode: true })
  }
  if (error.code !== 'invalid_request' || !/"(lookup|steps?)" is unknown/.test(error.detail)) return error
  const detail = `the nodes need an upgrade for lookups and steps: ${error.detail}`
  return Object.assign(new OncedError(error.code, detail), { fromNode: true })
}

module.exports = { checkName, explainRefusal, readOperationOptions }
