// Marks tell guards whether a completed operation had an effect, whatever its status. A mark is the header
// Onced-Outcome of a stored response. Clients see it only where its status would mislead a guard.
'use strict'

/** @import { Log, Response } from './types.cjs' */

/** @type {(status: number) => boolean} A proxy can send 408 while the service is still working. */
const declinesByStatus = status => status >= 400 && status < 500 && status !== 408

/** @type {(response: Response, mark?: string) => Response} */
const withMark = (response, mark) => mark ? { ...response, headers: { ...response.headers, 'onced-outcome': mark } } : response

/**
 * Returns what a middleware stores of a response. With omitResponse, that is only the status and the mark.
 * @param {Response} response
 * @param {string | undefined} mark
 * @param {{ omitResponse?: boolean }} settings
 * @returns {Response}
 */
function toStore(response, mark, { omitResponse }) {
  return withMark(omitResponse ? { status: response.status, headers: {}, body_omitted: true } : response, mark)
}

/**
 * Returns the mark for the header of a handler's response. Without labels, the mark executed is kept only to be passed on.
 * @param {number} status
 * @param {unknown} report
 * @param {boolean} mayHaveLabels
 * @returns {string | undefined}
 */
function markOf(status, report, mayHaveLabels) {
  return ['declined', ...mayHaveLabels || declinesByStatus(status) ? ['executed'] : []].find(mark => mark === String(report))
}

/**
 * Returns the header for a response that a guard in front of the service would otherwise misjudge.
 * @param {number} status
 * @param {unknown} mark
 * @returns {Record<string, string>}
 */
function passedMark(status, mark) {
  const correction = declinesByStatus(status) ? 'executed' : 'declined'
  return mark === correction ? { 'onced-outcome': correction } : {}
}

/**
 * Returns the mark for the result of a function. A predicate that fails declines nothing, which is the safe side.
 * @param {((result: unknown) => unknown) | undefined} declined
 * @param {unknown} result
 * @param {Log} log
 * @returns {Promise<string | undefined>}
 */
async function markOfResult(declined, result, log) {
  try {
    const verdict = await declined?.(result)
    if (verdict === true) return 'declined'
    if (verdict) throw new TypeError(`it returned a value of the type ${typeof verdict}; expected true or false`)
  } catch (error) {
    log.error('onced: the function declined failed, so the result counts as a success:', error)
  }
  return undefined
}

/**
 * Returns a response without its body or, if it has none, without its headers other than the mark. Returns undefined if
 * nothing is left to remove.
 * @param {Response} [response]
 * @returns {Response | undefined}
 */
function shorten(response) {
  if (!response) return undefined
  const { status, headers, body_omitted: isShort } = response
  if (!isShort) return { status, headers, body_omitted: true }
  const { 'onced-outcome': mark, ...others } = headers
  if (Object.keys(others).length === 0) return undefined
  return withMark({ status, headers: {}, body_omitted: true }, markOf(status, mark, true))
}

/**
 * Reports whether a stored response says that its attempt had no effect.
 * @param {{ status: number, headers?: string[][] }} response
 * @returns {boolean}
 */
function declines({ status, headers = [] }) {
  const marks = headers.filter(([name]) => name.toLowerCase() === 'onced-outcome')
  return marks.length > 0 ? marks.length === 1 && marks[0][1] === 'declined' : declinesByStatus(status)
}

module.exports = { declines, declinesByStatus, markOf, markOfResult, passedMark, shorten, toStore, withMark }
