// The JSON encoders of release 1.3.0, without the type Response. Do not change them: records with their output exist.
'use strict'

const { createHmac } = require('node:crypto')
const { types: is } = require('node:util')
const zlib = require('node:zlib')

const varint = n => n < 128 ? String.fromCharCode(n) : String.fromCharCode(n % 128 + 128) + varint(Math.floor(n / 128))
const withLength = bytes => varint(bytes.length) + bytes
const field = (label, ...values) => withLength(label) + varint(values.length) + values.map(withLength).join('')
const utf8 = text => Buffer.from(text).toString('latin1')
const byName = ([a], [b]) => a < b ? -1 : a > b ? 1 : 0

/** Returns the fingerprint of a JSON body without a method, a path, and a query. */
function fingerprint(body) {
  const json = canonicalJSON(body)
  const head = field('method', '') + field('path', '') + field('query') + field('media', 'application/json')
  const content = json ? field('json', json) : field('coding', '') + field('bytes', body.toString('latin1'))
  const key = createHmac('sha256', '').update('onced gateway fingerprint v1').digest()
  return 'f1:' + createHmac('sha256', key).update(head + content, 'latin1').digest('base64url')
}

function canonicalJSON(body) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(body)
    JSON.parse(text)
    const token = /[ \t\r\n,:]*([{}[\]]|"[^"\\]*(?:\\.[^"\\]*)*"|[^ \t\r\n,:{}[\]"]+)/y
    return encodeValue(() => token.exec(text)[1], 0)
  } catch {
    return undefined
  }
}

function encodeValue(read, depth, token = read()) {
  if (depth > 128) throw new Error('too deep')
  const string = () => {
    const text = JSON.parse(token)
    if (/\p{Surrogate}/u.test(text)) throw new Error('half of a surrogate pair')
    return utf8(text)
  }
  if (token === '[') {
    const items = []
    while ((token = read()) !== ']') items.push(encodeValue(read, depth + 1, token))
    return '[' + varint(items.length) + items.join('')
  }
  if (token === '{') {
    const members = []
    while ((token = read()) !== '}') members.push([string(), encodeValue(read, depth + 1)])
    if (new Set(members.map(([name]) => name)).size < members.length) throw new Error('repeated member')
    return '{' + varint(members.length) + members.sort(byName).map(([name, value]) => withLength(name) + value).join('')
  }
  if (token[0] === '"') return 's' + withLength(string())
  return { true: 't', false: 'f', null: 'z' }[token] ?? 'n' + withLength(token)
}

/** The test and the conversion of each type. */
const extraTypes = {
  undefined: [value => value === undefined, () => null],
  ...Object.fromEntries(['NaN', 'Infinity', '-Infinity', '-0'].map(name => {
    return [name, [value => Object.is(value, Number(name)), value => value]]
  })),
  BigInt: [value => typeof value === 'bigint', String],
  Date: [is.isDate, date => date.toJSON()],
  Buffer: [Buffer.isBuffer, bytes => bytes.toJSON()],
  Uint8Array: [is.isUint8Array, Array.from],
  Map: [is.isMap, Array.from],
  Set: [is.isSet, Array.from],
}
const extraTypeOf = value => Object.keys(extraTypes).find(name => extraTypes[name][0](value))

function identifyValue(request) {
  const encode = types => JSON.stringify(request, (_, value) => {
    const type = extraTypeOf(value)
    if (!types.includes(type)) return value
    const items = ['Map', 'Set'].includes(type) && Array.from(value, item => identifyValue([item]).tag).sort()
    return { ['\0' + type]: items || String(value) }
  })
  const text = encode(['BigInt'])
  const whole = fingerprint(Buffer.from(encode(['BigInt', 'Map', 'Set', 'NaN', 'Infinity', '-Infinity'])))
  const needsTag = request !== null && /\{\}|null/.test(text)
  return { fingerprint: fingerprint(Buffer.from(text)), tag: '~' + whole.slice(3, 25), needsTag }
}

function responseOf(result) {
  const headers = { 'content-type': 'application/json' }
  const entries = []
  let distance = 0
  const note = (...entry) => {
    entries.push([distance, ...entry])
    distance = 0
  }
  function replace(name, json) {
    const original = extraTypeOf(this[name]) ? this[name] : json
    const type = extraTypeOf(original)
    const isDropped = json === undefined || ['function', 'symbol'].includes(typeof json)
    if (isDropped && !Array.isArray(this)) return undefined
    if (type) note(type)
    const value = type ? extraTypes[type][1](original) : json
    const isObject = typeof value === 'object' && value !== null && !Array.isArray(value)
    const names = isObject ? Object.keys(value).filter(member => value[member] === undefined) : []
    if (names.length > 0) note('Object', names)
    distance++
    return value
  }
  try {
    const body = JSON.stringify(result, replace) ?? ''
    if (entries.length === 0) return { status: 200, headers, body }
    const types = 'js1:' + zlib.deflateRawSync(JSON.stringify(entries)).toString('base64')
    return { status: 200, headers: { ...headers, 'onced-types': types }, body }
  } catch {
    return { status: 200, headers: { ...headers, 'onced-types': 'none' }, body_omitted: true }
  }
}

/** Returns the field of a complete call that has a body. */
function storedBody(body) {
  const bytes = Buffer.from(body)
  const text = bytes.toString()
  return Buffer.from(text).equals(bytes) ? { body: text } : { body_base64: bytes.toString('base64') }
}

module.exports = { canonicalJSON, fingerprint, identifyValue, responseOf, storedBody }
