// The input of a named operation. It is plain JSON, so that a process in any language can resume the operation.
'use strict'

const { types: is } = require('node:util')
const { OncedError } = require('./errors.cjs')
const { isPlainObject } = require('./subject.cjs')

const maxInput = 64 << 10 // bytes

/**
 * Returns what a value is if JSON would lose it, or undefined.
 * @param {any} value
 * @param {any} json the result of its toJSON, or otherwise the value
 * @returns {string | undefined}
 */
function flawOfInput(value, json) {
  if (is.isDate(value) && json === null) return 'an invalid Date'
  if (ArrayBuffer.isView(value)) return 'binary data'
  if (json === null || Array.isArray(json) || ['string', 'boolean'].includes(typeof json) || Number.isFinite(json)) return undefined
  if (json === undefined || typeof json === 'number') return String(json)
  if (typeof json !== 'object') return `a ${typeof json}`
  if (typeof json.then === 'function') return 'a promise that was not awaited'
  const hasOnlyPrivateFields = Object.keys(json).length === 0 && (json.constructor?.name ?? 'Object') !== 'Object'
  return isPlainObject(json) && !hasOnlyPrivateFields ? undefined : `an object of the class ${json.constructor?.name}`
}

/**
 * Returns an input as JSON. Throws an OncedError if it is too large, or if a part of it would be lost.
 * @param {unknown} input
 * @returns {string}
 */
function encodeInput(input) {
  /** @type {(this: any, name: string, json: unknown) => unknown} */
  function check(name, json) {
    const isAbsentMember = name !== '' && this[name] === undefined && !Array.isArray(this)
    const flaw = !isAbsentMember && flawOfInput(this[name], json)
    if (flaw) throw new TypeError(`${name ? `its member ${JSON.stringify(name.slice(0, 64))}` : 'it'} is ${flaw}`)
    return json
  }
  let text
  try {
    text = JSON.stringify(input, check)
  } catch (error) {
    const [reason] = String(/** @type {Error} */ (error).message).split('\n')
    throw new OncedError('invalid_request', `the input cannot be stored as JSON: ${reason}`)
  }
  const size = Buffer.byteLength(text)
  if (size <= maxInput) return text
  throw new OncedError('request_too_large', `the input is ${size} bytes long; the maximum is ${maxInput}, so pass an ID instead of large content`)
}

module.exports = { encodeInput }
