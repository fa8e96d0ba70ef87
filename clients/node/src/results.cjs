// The results of Client.once.
//
// The body is plain JSON, which every client can read. The header Onced-Types says which of its values stand for other
// types. It is "js1:" and compressed JSON: a list of [distance, type, names], where distance counts the values since
// the previous entry, in the order of the body, and names are the members of an object that are undefined. The header
// is "none" if the result could not be encoded.
//
// With the header Onced-Thrown, the function has thrown a redirect. The result is its Response, or its digest in Next.js.
'use strict'

const { types: is } = require('node:util')
const zlib = require('node:zlib')
const { bytesOf } = require('./api.cjs')
const { OncedError } = require('./errors.cjs')
const { isCookie, isResponse, responseType } = require('./fetched.cjs')
const { maxDecoded } = require('./limits.cjs')

const typesPrefix = 'js1:'
const maxTypes = 128 << 10 // The cluster accepts 320 KiB of headers.

/** The property of an encoded result with the cookies of each Response in it. They are not stored, and only the first call gets them. */
const firstCookies = Symbol('cookies')

/** @type {Record<string, { has(value: any): boolean, toJSON(value: any): unknown, from(json: any, cookies?: any): unknown }>} */
const extraTypes = {
  undefined: { has: value => value === undefined, toJSON: () => null, from: () => undefined },
  ...Object.fromEntries(['NaN', 'Infinity', '-Infinity', '-0'].map(name => {
    const number = Number(name)
    return [name, { has: value => Object.is(value, number), toJSON: () => number, from: () => number }]
  })),
  BigInt: { has: value => typeof value === 'bigint', toJSON: String, from: BigInt },
  Date: { has: is.isDate, toJSON: date => date.toJSON(), from: text => new Date(text ?? NaN) },
  Buffer: { has: Buffer.isBuffer, toJSON: bytes => bytes.toJSON(), from: ({ data }) => Buffer.from(data) },
  Uint8Array: { has: is.isUint8Array, toJSON: Array.from, from: items => Uint8Array.from(items) },
  Map: { has: is.isMap, toJSON: Array.from, from: entries => new Map(entries) },
  Set: { has: is.isSet, toJSON: Array.from, from: items => new Set(items) },
  Response: responseType,
}

/** @type {(value: any) => boolean} whether JSON keeps a value as it is, without regard to its members */
function isJSONValue(value) {
  if (typeof value === 'number') return isFinite(value) && !Object.is(value, -0)
  if (value === null || typeof value === 'string' || typeof value === 'boolean') return true
  return (value?.constructor === Object || value?.constructor === Array) && !value.toJSON && !isResponse(value)
}

/**
 * Reports whether a value needs no replacer, which would make JSON.stringify several times slower.
 * @param {any} value
 * @param {boolean} [isRequest] allows undefined and valid dates, whose types count only in a result
 * @param {number} [depth] ends a cycle
 * @returns {boolean}
 */
function isPlainJSON(value, isRequest, depth = 0) {
  if (value instanceof Date) return isRequest && value.toJSON === Date.prototype.toJSON && !!value.toJSON()
  if (!isJSONValue(value)) return isRequest && value === undefined
  if (typeof value !== 'object' || !value) return true
  for (const part of Array.isArray(value) ? value : Object.values(value)) {
    if (depth > 64 || !isPlainJSON(part, isRequest, depth + 1)) return false
  }
  return true
}

/** @type {(value: unknown) => string | undefined} returns the name of a value's type in extraTypes */
const extraTypeOf = value => isJSONValue(value)
  ? undefined
  : Object.keys(extraTypes).find(name => extraTypes[name].has(value))

/**
 * Returns the response that stores a result. If that is impossible, the response has no body.
 * @param {unknown} result
 * @returns {{ status: number, headers: Record<string, string>, body?: string, body_omitted?: boolean }}
 */
function responseOf(result) {
  const headers = { 'content-type': 'application/json' }
  const entries = []
  /** @type {unknown[]} */
  const cookies = []
  let distance = 0
  const note = (...entry) => {
    entries.push([distance, ...entry])
    distance = 0
  }
  function replace(name, json) { // json is the result of toJSON, if the value has this method.
    const given = this[name]
    const original = given !== json && extraTypeOf(given) ? given : json
    const type = extraTypeOf(original)
    const isDropped = json === undefined || ['function', 'symbol'].includes(typeof json)
    if (isDropped && !Array.isArray(this)) return undefined
    if (type === 'Response') note(type, []) // With names, a client that lacks this type reads a plain object.
    else if (type) note(type)
    if (type === 'Response') cookies.push([...original.headers].filter(isCookie))
    const value = type ? extraTypes[type].toJSON(original) : json
    const isObject = typeof value === 'object' && value !== null && !Array.isArray(value)
    const names = isObject ? Object.keys(value).filter(member => value[member] === undefined) : []
    if (names.length > 0) note('Object', names)
    distance++
    return value
  }
  try {
    const body = JSON.stringify(result, isPlainJSON(result) ? null : replace) ?? ''
    if (entries.length === 0) return { status: 200, headers, body }
    const list = Buffer.from(JSON.stringify(entries))
    const types = typesPrefix + zlib.deflateRawSync(list).toString('base64')
    if (types.length > maxTypes || list.length > maxDecoded) throw new RangeError('too many types')
    return { status: 200, headers: { ...headers, 'onced-types': types }, body, [firstCookies]: cookies }
  } catch {
    return { status: 200, headers: { ...headers, 'onced-types': 'none' }, body_omitted: true }
  }
}

/** @type {(response: { headers?: string[][] }, wanted: string) => string | undefined} */
const storedHeader = ({ headers }, wanted) => headers?.find(([name]) => name.toLowerCase() === wanted)?.[1]

/** @type {(response: { headers?: string[][] }) => boolean} */
const isErased = response => storedHeader(response, 'onced-erased') !== undefined

/**
 * Returns the result that a response stores, or throws its redirect.
 * @param {{ headers?: string[][], body?: string, body_base64?: string, body_omitted?: boolean }} response
 * @param {any} [encoded] the result of responseOf, for the first call
 * @returns {unknown}
 */
function resultOf(response, encoded) {
  const result = decodeResult(response, encoded)
  if (!storedHeader(response, 'onced-thrown')) return result
  throw typeof result === 'string' ? Object.assign(new Error('NEXT_REDIRECT'), { digest: result }) : result
}

/** @type {typeof resultOf} */
function decodeResult(response, encoded) {
  const types = storedHeader(response, 'onced-types')
  if (response.body_omitted) {
    const reason = isErased(response) ? 'was erased' : types === 'none' ? 'could not be encoded; check it for cycles' : 'was too large to keep'
    throw new OncedError('response_not_kept', `the operation is done, but its result ${reason}`)
  }
  const text = response.body || bytesOf(response).toString()
  const json = text ? JSON.parse(text) : undefined
  if (!types?.startsWith(typesPrefix)) return json // The types of another language do not apply.
  const list = Buffer.from(types.slice(typesPrefix.length), 'base64')
  const entries = JSON.parse(zlib.inflateRawSync(list, { maxOutputLength: maxDecoded })).reverse()
  const cookies = [...encoded?.[firstCookies] ?? []]
  let distance = 0
  const restore = value => {
    const [, type, names] = entries.at(-1)?.[0] === distance ? entries.pop() : []
    distance = type ? 1 : distance + 1
    for (const name of typeof value === 'object' ? Object.keys(value ?? {}) : []) value[name] = restore(value[name])
    if (names?.length) return { ...value, ...Object.fromEntries(names.map(name => [name, undefined])) }
    return type ? extraTypes[type].from(value, type === 'Response' ? cookies.shift() : undefined) : value
  }
  return restore(json)
}

module.exports = { extraTypeOf, isErased, isPlainJSON, responseOf, resultOf }
