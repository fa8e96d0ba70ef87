// The options, their defaults, and durations.
'use strict'

const { readFileSync } = require('node:fs')

const operationOptions = {
  scope: '', lease: '30s', retention: '24h', tombstone: '0s', wait: '0s', onLapse: 'hold', timeout: undefined,
  lookup: undefined, lookupByAccount: false, steps: false, onUnknown: undefined,
  labels: undefined, oncePer: undefined, oneAtATime: undefined, pays: undefined,
}
const clientOptions = {
  nodes: undefined, token: undefined, clusterId: undefined, log: console, timeout: '30s', onUnknown: undefined,
}
const middlewareOptions = {
  ...clientOptions, ...operationOptions, account: undefined, key: undefined, optional: false, timeout: '10m',
  maxRequest: 1 << 20, maxResponse: 1 << 20, keepHeaders: [], mode: 'protect', lookupName: undefined, client: undefined,
  routes: undefined, omitResponse: false,
}

const day = 24 * 3600_000
/** The smallest and the largest value of each duration. */
const durations = {
  lease: [100, day], retention: [1000, 400 * day], tombstone: [0, 400 * day], wait: [0, 60_000], timeout: [1, day],
  within: [1, 400 * day],
}

/**
 * Returns the options with their defaults, and durations in milliseconds.
 * @type {(options: any, defaults: object) => any}
 */
function readOptions(options = {}, defaults) {
  if (typeof options === 'function') throw new TypeError('onced: the options are a function; expected an object')
  const settings = { ...defaults }
  for (const [name, value] of Object.entries(options)) {
    const names = Object.keys(defaults)
    if (!names.includes(name)) throw new TypeError(`onced: there is no option ${name}; expected ${names.join(', ')}`)
    settings[name] = value ?? defaults[name]
  }
  for (const [name, value] of Object.entries(settings)) {
    if (value === undefined) continue // The option has no default.
    const isFunction = typeof value === 'function'
    const boolean = [typeof value === 'boolean', 'true or false']
    const [isValid, expected] = {
      onLapse: [['hold', 'retry'].includes(value), '"hold" or "retry"'],
      mode: [['protect', 'observe', 'emergency'].includes(value), '"protect", "observe", or "emergency"'],
      account: [!value || value === 'shared' || isFunction, 'a function of the request, or "shared"'],
      key: [isFunction, 'a function of the request'],
      lookup: [isFunction, 'a function'],
      declined: [isFunction, 'a function of the result'],
      onUnknown: [isFunction, 'a function'],
      steps: boolean,
      lookupByAccount: boolean,
      omitResponse: boolean,
      keepHeaders: [Array.isArray(value), 'an array of header names'],
      maxRequest: [value >= 0, 'a number of bytes'],
      maxResponse: [value >= 0, 'a number of bytes'],
    }[name] ?? [true]
    if (!isValid) throw new TypeError(`onced: ${name} is ${JSON.stringify(value)}; expected ${expected}`)
    if (name in durations) settings[name] = milliseconds(name, value)
  }
  if (settings.omitResponse && settings.keepHeaders.length > 0) {
    throw new TypeError('onced: keepHeaders has no effect with omitResponse, which stores no headers; remove one of them')
  }
  return settings
}

/** The units of a duration in milliseconds, as in onced's settings. Months and years differ in length. */
const durationUnits = new Map([
  [1e-6, 'ns'], [1e-3, 'us µs μs'], [1, 'ms msec millisecond milliseconds'], [1000, 's sec secs second seconds'],
  [60_000, 'm min mins minute minutes'], [3600_000, 'h hr hrs hour hours'], [day, 'd day days'], [7 * day, 'w week weeks'],
].flatMap(([size, names]) => names.split(' ').map(unit => [unit, size])))

/** Returns a text such as "1m30s", "24 h", or "30d" in milliseconds, or NaN. */
function parseDuration(text) {
  if (text === '0') return 0
  let sum = 0
  const rest = text.replace(/(\d+(?:\.\d*)?|\.\d+)\s*(\p{L}+)\s*/guy, (part, number, unit) => {
    sum += unit === 'M' ? NaN : number * durationUnits.get(unit.toLowerCase()) // M can mean minutes or months.
    return ''
  })
  return text && !rest ? sum : NaN
}

/** Returns a duration in milliseconds. Numbers are milliseconds. */
function milliseconds(name, value) {
  const [min, max] = durations[name]
  const sum = typeof value === 'number' ? value : parseDuration(String(value).trim())
  if (sum >= min && sum <= max) return Math.round(sum)
  const expected = `a duration such as "30s", from ${min / 1000} to ${max / 1000} seconds`
  throw new TypeError(`onced: ${name} is ${JSON.stringify(value)}; expected ${expected}`)
}

/** @returns {string | undefined} the certificate authorities in the file that ONCED_CA names */
function readAuthorities() {
  const file = process.env.ONCED_CA
  if (!file) return undefined
  try {
    // Like the commands, accept UTF-16, indented lines, and files that were joined without a line break.
    const text = readFileSync(file, 'latin1').replaceAll('\0', '').replace(/^[ \t]+/gm, '')
    const blocks = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g)
    if (!blocks) throw new Error(`${file} contains no certificate in PEM`)
    return blocks.join('\n')
  } catch (cause) {
    throw new Error(`onced: ONCED_CA: ${cause.message}`, { cause })
  }
}

/** Returns the addresses of the nodes for http.request. */
function parseNodes(nodes) {
  return [nodes].flat().join().split(',').map(text => {
    const [, protocol, host, port] = /^\s*(https?:)\/\/([^/?#@\s]+?)(?::(\d+))?\/?\s*$/.exec(text) ?? []
    if (!host) throw new TypeError(`onced: ${JSON.stringify(text)} is not a node; expected http(s)://HOST:PORT`)
    const node = { protocol, host: host.replace(/^\[|\]$/g, ''), port: port ?? (protocol === 'http:' ? 80 : 443) }
    const ca = protocol === 'https:' && readAuthorities()
    return ca ? { ...node, ca } : node
  })
}

module.exports = {
  clientOptions, durations, middlewareOptions, milliseconds, operationOptions, parseDuration, parseNodes, readOptions,
}
