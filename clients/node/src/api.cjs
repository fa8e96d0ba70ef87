// Converts between the values of JavaScript and the fields of the HTTP API.
'use strict'

const { isUtf8 } = require('node:buffer')
const { createHash } = require('node:crypto')
const { OncedError, codes } = require('./errors.cjs')
const { durations, milliseconds } = require('./options.cjs')
const { memoize } = require('./speed.cjs')

/** Returns the refusal of a node, or undefined if the call must be repeated. */
function errorOf({ status, type = '', json }) {
  if (!json?.code || json.code === 'unavailable') return
  const isKnown = json.code in codes
  // An unknown code is from a newer node, or from something else, such as a proxy.
  if (!isKnown && !(status < 500 && type.startsWith('application/problem+json'))) return
  const error = new OncedError(isKnown ? json.code : 'unavailable', json.detail, isKnown ? json : {})
  return Object.assign(error, { record: json.record, fromNode: true })
}

/**
 * Returns the text that identifies an account, or undefined if there is no account. Throws a TypeError if different
 * accounts would get the same text, because they would then get each other's responses.
 * @param {any} value
 * @returns {string | undefined}
 */
function accountOf(value) {
  if (!value && !Number.isNaN(value)) return undefined
  const flaw = flawOf(value)
  if (!flaw) return String(value)
  throw new TypeError(`onced: the account is ${flaw}; expected an ID, such as a string or a number`)
}

/** @type {(value: unknown) => string | undefined} is like accountOf, but knows the texts that a missing ID turns into */
function customerOf(value) {
  const account = accountOf(value) ?? ''
  return /^(\s*|undefined|null)$/.test(account) ? undefined : account
}

/**
 * Returns why a value cannot identify an account or an operation, or undefined if it can.
 * @param {any} value
 * @returns {string | undefined}
 */
function flawOf(value) {
  if (['function', 'symbol'].includes(typeof value)) return `a ${typeof value}`
  if (value === undefined || value === null || typeof value === 'boolean') return String(value)
  if (typeof value === 'number') return Number.isFinite(value) ? undefined : String(value)
  if (typeof value.then === 'function') return 'a promise that was not awaited'
  if (value instanceof Error) return 'an error'
  if (Array.isArray(value)) {
    const flaw = value.length === 0 ? 'no items' : Array.from(value, flawOf).find(Boolean)
    return flaw && `an array with ${flaw}`
  }
  const text = typeof value.toString === 'function' ? String(value) : ''
  if (/\[object [\w ]+\]/.test(text) || typeof value === 'object' && ['', 'Invalid Date'].includes(text)) {
    return `an object whose text is ${JSON.stringify(text.slice(0, 100))}`
  }
}

/** Returns a key as a string, or throws an error if it is invalid. */
function checkKey(key) {
  const flaw = flawOf(key) // Otherwise, all messages without an ID would share the key "undefined".
  if (flaw) throw new OncedError('idempotency_key_invalid', `the key is ${flaw}; expected a string`)
  if (!/^[\x20-\x7e]{1,255}$/.test(key)) {
    throw new OncedError('idempotency_key_invalid', 'a key has 1 to 255 printable ASCII characters')
  }
  return String(key)
}

/** Returns the name of an account as the API accepts it. If its characters or its length must change, a hash is added. */
function tenantOf(account) {
  if (/^[\w.:@-]{1,128}$/.test(account) && !/@[\w-]{22}$/.test(account)) return account
  const hash = createHash('sha256').update('onced account v1 ' + account).digest().subarray(0, 16).toString('base64url')
  return `${account.replace(/[^\w.:@-]/gu, '_').slice(0, 105)}@${hash}`
}

/** Returns options as fields of the API: onLapse becomes on_lapse, and numbers are milliseconds. */
function apiFields(options, skipped = []) {
  const fields = {}
  for (const name of Object.keys(options)) {
    const value = options[name]
    if (value === undefined || skipped.includes(name)) continue
    fields[snakeCase(name)] = name in durations ? `${milliseconds(name, value)}ms` : value
  }
  return fields
}

const snakeCase = memoize(name => name.replace(/[A-Z]/g, letter => '_' + letter.toLowerCase()))

/** Returns the fields of a complete call. */
function completion({ outcome, reason, stop, status, headers = {}, body = '', body_omitted }) {
  if (outcome) return { outcome, reason, stop }
  const response = { status, headers: [] }
  for (const [name, value] of Object.entries(headers)) {
    for (const one of Array.isArray(value) ? value : [value]) response.headers.push([titleCase(name), String(one)])
  }
  if (body_omitted) return { response: { ...response, body_omitted } }
  if (typeof body === 'string') return { response: { ...response, body: body.toWellFormed() } }
  const bytes = Buffer.from(body)
  if (isUtf8(bytes)) response.body = bytes.toString()
  else response.body_base64 = bytes.toString('base64')
  return { response }
}

/** @type {(response: { body?: string, body_base64?: string }) => Buffer} */
function bytesOf({ body = '', body_base64: base64 }) {
  return base64 === undefined ? Buffer.from(body) : Buffer.from(base64, 'base64')
}

function parseObject(bytes) {
  try {
    return Object(JSON.parse(bytes))
  } catch {}
}

const titleCase = memoize(name => name.replace(/(^|-)[a-z]/g, letter => letter.toUpperCase()))

module.exports = { accountOf, apiFields, bytesOf, checkKey, completion, customerOf, errorOf, parseObject, tenantOf, titleCase }
