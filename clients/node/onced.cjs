// Code generated from clients/node/src by "node clients/node/bundle.cjs". DO NOT EDIT.
//
// onced for Node.js services: makes a sensitive HTTP operation happen once, however often the client sends it.
// One file without dependencies, for Node.js 26 and later. onced.d.cts explains the options.
//
//   const { onced } = require('onced')                             // or: import { onced } from 'onced'
//
//   const once = onced({ account: request => request.user?.id })   // from your authentication
//   app.post('/charge', once, handler)                             // Express 4 and 5, Nest
//   fastify.post('/charge', { preHandler: once }, handler)         // Fastify
//   router.post('/charge', once, handler)                          // Koa
//   app.post('/charge', once, handler)                             // Hono
//   export const POST = once.wrap(handler)                         // from Request to Response, as in Next.js
//   http.createServer((req, res) => once(req, res, () => handler(req, res)))
//
// A protected request takes five steps:
//
//   1. identify   determines the account, the key, and the fingerprint of the request.
//   2. reserve    reserves the key. A duplicate gets the stored response or an error, and ends here.
//   3. run        runs the handler. HeldResponse keeps what it writes, Watch sees what it throws, and Operation renews
//                 the lease.
//   4. record     stores the outcome in the cluster.
//   5. respond    sends the response to the client.
//
// If the client disconnects, the steps continue, so that a retry gets the result. Client.once takes steps 2 to 4 for
// operations that are not HTTP requests.
'use strict'

// In an edge runtime, no process outlives a request, so nothing could renew a lease or store a late result.
const isEdge = !globalThis.process?.getBuiltinModule || globalThis.navigator?.userAgent === 'Cloudflare-Workers'
if (isEdge || !Map.prototype.getOrInsert) {
  throw new Error('onced: this runtime cannot run the client, which needs Node.js 26, Bun, or Deno; use one of them, ' +
    "or put onced's gateway in front of the service")
}

// A bundle in the format of ES modules has no require.
const loadBuiltin = process.getBuiltinModule

const { AsyncLocalStorage, AsyncResource } = loadBuiltin('node:async_hooks')
const { isUtf8 } = loadBuiltin('node:buffer')
const cluster = loadBuiltin('node:cluster')
const { createHash, createHmac, createSecretKey, randomUUID } = loadBuiltin('node:crypto')
const diagnostics = loadBuiltin('node:diagnostics_channel')
const { subscribe } = loadBuiltin('node:diagnostics_channel')
const { errorMonitor, setMaxListeners } = loadBuiltin('node:events')
const { readFileSync } = loadBuiltin('node:fs')
const { readFile } = loadBuiltin('node:fs/promises')
const http = loadBuiltin('node:http')
const { ServerResponse } = loadBuiltin('node:http')
const https = loadBuiltin('node:https')
const { Module, createRequire } = loadBuiltin('node:module')
const net = loadBuiltin('node:net')
const { resolve: resolvePath } = loadBuiltin('node:path')
const { PassThrough, Readable, finished } = loadBuiltin('node:stream')
const { scheduler, setImmediate: nextTurn } = loadBuiltin('node:timers/promises')
const { promisify, types: is } = loadBuiltin('node:util')
const { Worker } = loadBuiltin('node:worker_threads')
const zlib = loadBuiltin('node:zlib')

// ---- errors.cjs -----------------------------------------------------------------------------------------------------
//
// The errors of onced.

/** The status, the advice, and the title of each error (spec §5.12). */
const codes = {
  idempotency_key_required: [400, 'fix', 'An idempotency key is required'],
  idempotency_key_invalid: [400, 'fix', 'The idempotency key is invalid'],
  invalid_request: [400, 'fix', 'The request is invalid'],
  unauthenticated: [401, 'fix', 'The credentials are missing or unknown'],
  forbidden: [403, 'fix', 'The credentials do not allow this request'],
  key_not_found: [404, 'fix', 'The key has no record'],
  request_in_progress: [409, 'same_key', 'The first request with this key is still running'],
  idempotency_conflict: [409, 'fix', 'The key was used for a different request'],
  outcome_unknown: [409, 'same_key', 'The operation may have happened'],
  key_expired: [409, 'stop', 'The key has expired'],
  stale_token: [409, 'stop', 'The caller no longer holds the reservation'],
  already_completed: [409, 'stop', 'The record is already completed'],
  response_not_kept: [409, 'stop', 'The operation is done, but its response was not kept'],
  step_not_executed: [409, 'stop', 'The operation has continued without this step'],
  guard_in_progress: [409, 'same_key', 'Another request for the same thing is still running'],
  guard_outcome_unknown: [409, 'same_key', 'Another request for the same thing may have taken effect'],
  guard_already_done: [409, 'stop', 'Another request for the same thing has already been processed'],
  operation_pending: [409, 'same_key', 'The request is stored, but its operation has not ended yet'],
  payment_canceled: [409, 'stop', 'The operation was interrupted, and will not make its payment'],
  response_too_large: [413, 'fix', 'The response is too large to store'],
  request_too_large: [413, 'fix', 'The request is too large'],
  rate_limited: [429, 'same_key', 'Too many requests'],
  quota_exceeded: [429, 'same_key', 'Too many idempotency keys are in use'],
  unavailable: [503, 'same_key', 'onced is temporarily unavailable'],
}

class OncedError extends Error {
  name = 'OncedError'
  /**
   * @param {string} code
   * @param {string} detail
   * @param {{ retry?: string, retry_after?: number }} [advice]
   */
  constructor(code, detail, { retry = codes[code][1], retry_after: retryAfter } = {}) {
    super(`${code}: ${detail}`)
    Object.assign(this, { code, detail, status: codes[code][0], retry, retryAfter })
  }
}

/** When errors were created, and when they left a call, by a counter. All copies of this file share it; see nesting.cjs. */
const errorTimes = process[Symbol.for('onced.errors')] ??= { now: 0, created: new WeakMap(), left: new WeakMap() }

/** The function of Client.once throws NotExecuted to say that nothing happened, so that it can run again. */
class NotExecuted extends Error {
  name = 'NotExecuted'
  constructor(...args) {
    super(...args)
    errorTimes.created.set(this, errorTimes.now)
  }
}

/** Returns the error for the first client. canChange says whether a retry can find out more. */
function outcomeUnknown(canChange) {
  const advice = canChange
    ? 'It does not run again until its outcome is known.'
    : 'Do not repeat it until it has been checked.'
  const error = new OncedError('outcome_unknown', `This operation may have happened. ${advice}`)
  return Object.assign(error, { status: 504, ...canChange ? { retryAfter: 1 } : { retry: 'stop' } })
}

/** @type {(isStopped: boolean) => OncedError} returns the error for a named operation that has not ended */
const operationPending = isStopped => isStopped
  ? new OncedError('operation_pending', 'The request is stored, and waits for a person. Do not send it again with a new key.', { retry: 'stop' })
  : new OncedError('operation_pending', 'The request is stored, and is being processed.', { retry_after: 1 })

/** @type {() => OncedError} */
const otherRequest = () => new OncedError('idempotency_conflict', 'the key was first used for a different request')

/** @type {() => OncedError} */
const alreadyPaid = () => new OncedError('guard_already_done', 'The order is already paid. Do not send this request again, even with a new key.')

/** @type {(code: unknown) => boolean} */
const isGuardCode = code => ['guard_in_progress', 'guard_outcome_unknown', 'guard_already_done'].includes(String(code))

/**
 * Reports whether an error is the refusal of a guard. It can be from another copy of this file.
 * @type {(error: any) => boolean}
 */
const isGuardRefusal = error => error?.name === 'OncedError' && isGuardCode(error.code)

/**
 * Returns the error for an operation that may have happened before it threw an error. The caller would take the refusal
 * of a guard for its own, which means that nothing ran and that its key is unused.
 * @param {unknown} error
 * @param {boolean} canChange see outcomeUnknown
 * @returns {unknown}
 */
const afterPossibleEffect = (error, canChange) => isGuardRefusal(error) ? Object.assign(outcomeUnknown(canChange), { cause: error }) : error

// ---- options.cjs ----------------------------------------------------------------------------------------------------
//
// The options, their defaults, and durations.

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

// ---- speed.cjs ------------------------------------------------------------------------------------------------------
//
// Saves work that every request would repeat. Nothing here changes a result.

/**
 * Returns a function that remembers the results of a pure one, which callers must not change. Texts can come from
 * clients, so their number and their length are limited.
 * @template T
 * @param {(text: string) => T} compute
 * @returns {(text: string) => T}
 */
function memoize(compute) {
  const results = new Map()
  return text => {
    if (text.length > 100) return compute(text)
    if (results.size > 500) results.clear()
    return results.getOrInsertComputed(text, compute)
  }
}

/**
 * Makes V8 keep an object's properties in a hash table, as it does when any but the last one is deleted. Express
 * changes the prototypes of req and res, after which V8 would copy their whole layout for each new property.
 * @param {any} object an EventEmitter
 */
function expectNewProperties(object) {
  const count = object._eventsCount
  delete object._eventsCount
  object._eventsCount = count
}

// ---- api.cjs --------------------------------------------------------------------------------------------------------
//
// Converts between the values of JavaScript and the fields of the HTTP API.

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

// ---- detached.cjs ---------------------------------------------------------------------------------------------------
//
// Work that serves many requests, such as a batch or a report, belongs to none of them. A tracer must not find it in the
// context of the request that has started it, and it must not keep that context alive.

// A resource inherits the stores of all AsyncLocalStorages, and this file can be loaded during a request. Node.js has no
// function that leaves all of them, so the property that holds them is cleared.
const emptyContext = new AsyncResource('onced')
for (const symbol of Object.getOwnPropertySymbols(emptyContext)) {
  if (symbol.description === 'context_frame') Reflect.set(emptyContext, symbol, undefined)
}

/** @type {<T>(work: () => T) => T} runs a function, and all that it starts, outside of any request */
const detached = work => emptyContext.runInAsyncScope(work)

// ---- features.cjs ---------------------------------------------------------------------------------------------------
//
// Checks that the options for lookups, steps, and payments are safe together.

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

// ---- hosting.cjs ----------------------------------------------------------------------------------------------------
//
// Recognizes the processes that should not work in the background.

const serverlessVariables = ['AWS_LAMBDA_FUNCTION_NAME', 'VERCEL', 'NETLIFY', 'K_SERVICE', 'FUNCTION_TARGET', 'FUNCTIONS_WORKER_RUNTIME']

/** @returns {boolean} whether the process starts workers, or builds a Next.js application */
function isSupervisor() {
  const { isPrimary, settings } = /** @type {any} */ (cluster) // The first fork fills the settings, which outlast the workers.
  return Boolean(isPrimary && settings.exec) || process.env.NEXT_PHASE === 'phase-production-build'
}

/** @returns {boolean} whether the process has protected a request or a call itself, as unmatched.cjs notes */
function hasProtected() {
  const { calls, servers } = Reflect.get(globalThis, Symbol.for('onced.protection'))
  return calls + servers.size > 0
}

/** Throws a TypeError on a serverless platform, where only the user knows whether the process stays awake. */
function refuseIfServerless() {
  const variable = serverlessVariables.find(name => process.env[name])
  if (!variable) return
  throw new TypeError(`onced: ${variable} is set, so this process may be frozen during a resume, which can then charge twice; give ` +
    'the operation the option resumes: false and resume it in another process, or set resumes: true if this one stays awake')
}

// ---- limits.cjs -----------------------------------------------------------------------------------------------------
//
// Time limits and sizes that several modules use, and functions that wait.

const callTimeout = 10_000 // for reserving a key, and for storing a response before the client gets an error
const recordTimeout = 300_000 // for storing the outcome in the background
const cancelTimeout = 60_000 // for canceling a reserve that failed
const maxGrantAge = 1000 // of the last reserve or renew when the operation starts
const navigationWait = 10_000 // the default of wait for a browser, which shows only the response to a second click
const maxDecoded = 64 << 20 // bytes that stored data can have after decompression
const maxRemembered = 10_000 // values in a set that would otherwise grow forever

const tryTimeout = 5000

/** @type {(timeout: number) => number} returns the time limit that a node gives the lookup of an operation */
const lookupTime = timeout => Math.min(Math.max(timeout, 1000), 10_000)

/** Waits for ms. A timer in the background does not keep the process alive. */
const sleep = (ms, isBackground = false) => new Promise(resolve => {
  const timer = setTimeout(resolve, ms)
  if (isBackground) timer.unref()
})

/** Returns the result of a promise, or undefined after ms. */
function within(ms, promise, isBackground = false) {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, ms)
    if (isBackground) timer.unref()
    const after = settle => value => {
      clearTimeout(timer)
      settle(value)
    }
    Promise.resolve(promise).then(after(resolve), after(reject))
  })
}

/** @type {(set: Set<string>, value: string) => void} adds a value, and drops the oldest one if the set is full */
function addBounded(set, value) {
  if (set.add(value).size > maxRemembered) set.delete(set.values().next().value)
}

// ---- callers.cjs ----------------------------------------------------------------------------------------------------
//
// Reads the call stack, which names a framework even if the request has no trace of it.

const maxCallers = 24

/**
 * Returns the calls on the stack, beginning with the caller of callee.
 * @param {Function} callee
 * @param {number} limit
 * @returns {NodeJS.CallSite[]}
 */
function callSites(callee, limit) {
  const { prepareStackTrace, stackTraceLimit } = Error
  const holder = { stack: /** @type {NodeJS.CallSite[]} */ ([]) }
  try {
    Object.assign(Error, { prepareStackTrace: (/** @type {unknown} */ _, /** @type {unknown} */ sites) => sites, stackTraceLimit: limit })
    Error.captureStackTrace(holder, callee)
    return Array.isArray(holder.stack) ? holder.stack : []
  } catch {
    return [] // The process has frozen the class Error.
  } finally {
    Reflect.set(Error, 'prepareStackTrace', prepareStackTrace)
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
  }
}

/** @type {(callee: Function) => { name: string, file: string }[]} A file is a path or a URL. */
const callersOf = callee => callSites(callee, maxCallers).map(site => ({ name: site.getFunctionName() ?? '', file: site.getFileName() ?? '' }))

// ---- reload.cjs -----------------------------------------------------------------------------------------------------
//
// Tells a module that runs again, as after a hot reload, from a second registration of a name.
//
// A registration belongs to the innermost module whose top level is on the call stack. Next.js merges and copies
// modules, so its stacks identify none, and it has a weaker rule.

/**
 * @typedef {object} Origin where and when a name was registered
 * @property {string} [file] of the module
 * @property {unknown} [run] identifies one run of a module that Node.js itself has loaded
 * @property {string} [hash] of the module's code
 * @property {number} [position] in that code
 * @property {boolean} [isPast] The synchronous code around the registration has ended.
 * @property {boolean} isNext
 * @property {string} [steps] in a production build of Next.js, the function's step names, which survive minification
 * @property {object} client
 */

/** @type {(site: NodeJS.CallSite) => boolean} Vite makes a module the body of a new function, which starts in column 2. */
const isModuleBody = site => site.getEnclosingLineNumber?.() === 1 &&
  (site.isEval() ? site.getEnclosingColumnNumber() === 2 : site.getEnclosingColumnNumber() === 1 && !site.getFunctionName())

/** @type {(client: object, fn: unknown) => Origin} */
function originOf(client, fn) {
  const sites = callSites(originOf, Infinity)
  const site = sites.find(isModuleBody)
  const url = site?.getScriptNameOrSourceURL() ?? ''
  const isNext = Boolean(process.env.NEXT_RUNTIME) || sites.some(site => /[\\/]\.next[\\/]/.test(site.getFileName() ?? ''))
  /** @type {Origin} */
  const origin = {
    client, isNext, file: url.replace(/\?.*/, ''), hash: site?.getScriptHash?.(), position: site?.getPosition(),
    run: site?.isEval() ? undefined : /** @type {any} */ (Module)._cache?.[url] ?? url,
    steps: isNext && process.env.NODE_ENV === 'production' ? String(String(fn).match(/(?<=\(["'`])[^"'`$]+(?=["'`],)/g) ?? '') : undefined,
  }
  Promise.resolve().then(() => { origin.isPast = true })
  return origin
}

/** @type {(old: Origin | undefined, next: Origin) => boolean} Older copies of this client note no origin. */
function isRerun(old, next) {
  if (old?.isNext && next.isNext) return next.steps !== '' && old.steps === next.steps && (old.isPast || old.client !== next.client)
  if (!old?.file || old.file !== next.file) return false
  if (next.run) return old.run !== next.run
  return Boolean(old.isPast) && (!next.hash || old.hash !== next.hash || old.position === next.position)
}

// ---- shutdown.cjs ---------------------------------------------------------------------------------------------------
//
// Shutdown.
//
// - If the service does not handle SIGTERM or SIGINT, the signal ends the process when the running operations have
//   ended and their responses are sent. New operations are refused. A second signal ends the process immediately,
//   unless it follows within a second: npm forwards a signal that systemd or a terminal has also sent to its child.
// - If the service handles the signal, it decides when to exit. server.close() waits for the running operations,
//   even for those whose client has left. After the signal, it also ends the resumes, and waits for named operations.
// - When the process exits, or fails with an uncaught exception, the responses that are not stored yet are stored, the
//   outcome of running operations becomes unknown, and keys whose operation has not started are released.

const unfinished = new Set() // operations, and responses that are being sent
const signals = ['SIGTERM', 'SIGINT']
let stopSignal, stopStatus, signalObserver, isHandled, mayForce

// If a process loads several copies of this file, they share the functions of the first one. Otherwise, a signal would
// end the process without waiting for the operations of the other copies.
const shutdown = process[Symbol.for('onced.shutdown')] ??= { begin, end, onHandledSignal, isStopping: () => stopSignal !== undefined }

function begin(task) {
  if (unfinished.size === 0) {
    process.on('exit', sendLastCalls)
    process.prependListener('removeListener', keepListening)
    // These listeners stay when the tasks end. Node.js drops a signal that has arrived if its last listener is removed.
    for (const signal of signals) if (process.listenerCount(signal) === 0) process.on(signal, stop)
  }
  unfinished.add(task)
}

/** Takes over after a handler from process.once, before Node.js lets the next signal end the process. */
function keepListening(event, removed) {
  if (signals.includes(event) && removed !== stop && process.listenerCount(event) === 0) process.on(event, stop)
}

/** @param {() => void} observer runs before the service's own handler of the first signal, if it has one by now */
function onHandledSignal(observer) {
  signalObserver ??= observer
  for (const signal of isHandled ? [] : signals) {
    if (process.listenerCount(signal) > 0 && !process.listeners(signal).includes(stop)) process.prependListener(signal, stop)
  }
}

function end(task) {
  if (!unfinished.delete(task) || unfinished.size > 0) return
  process.off('exit', sendLastCalls)
  process.off('removeListener', keepListening)
  if (stopSignal) exitBySignal()
}

function stop(signal, number) {
  if (mayForce) process.exit(128 + number)
  if (stopSignal) return
  // The service handles the signal. Some packages do so only if they have the only listener.
  if (process.listenerCount(signal) > 1) {
    isHandled = true
    process.off(signal, stop)
    return signalObserver?.()
  }
  stopSignal = signal
  stopStatus = 128 + number
  if (unfinished.size === 0) exitBySignal()
  // A signal that has arrived while the event loop was blocked comes after the timers.
  setTimeout(() => setImmediate(() => { mayForce = true }), 1000).unref()
  console.warn(`onced: ${signal}: waiting for running operations. Repeat the signal after a second to end the process immediately.`)
}

/** Ends the process as the signal would have done without a listener. */
function exitBySignal() {
  process.off(stopSignal, stop)
  sendLastReports()
  process.kill(process.pid, stopSignal)
  process.exit(stopStatus) // The first process of a container ignores the signal.
}

/** @type {WeakMap<object, Set<Operation>>} */
const operationsOf = new WeakMap() // by server

/**
 * Delays the 'close' event of a server, and thus the callback of server.close(), until an operation has stopped or its
 * timeout has passed. Node.js waits only for connections, and an operation continues without one.
 * @param {import('node:net').Server | undefined} server
 * @param {Operation} operation
 */
function delayClose(server, operation) {
  if (!server) return
  const operations = operationsOf.getOrInsertComputed(server, () => {
    const running = new Set()
    beforeClose(server, () => running.size > 0 &&
      Promise.all([...running].map(({ settings, stopped }) => within(settings.timeout, stopped))))
    return running
  })
  operations.add(operation)
  operation.stopped.then(() => operations.delete(operation))
}

/**
 * Makes the 'close' event of a server wait for the promise that drain returns, if any.
 * @type {(server: any, drain: () => Promise<unknown> | false) => void}
 */
function beforeClose(server, drain) {
  const emit = server.emit.bind(server)
  server.emit = (event, ...args) => {
    const drained = event === 'close' && drain()
    if (!drained) return emit(event, ...args)
    drained.then(() => process.nextTick(emit, event, ...args))
    return true
  }
}

function sendLastCalls() {
  sendNow([...unfinished].flatMap(task => task.lastCalls ? [task.lastCalls()] : []))
}

function sendLastReports() {
  sendNow([...tallies].flatMap(tally => tally.lastCalls()))
}

/**
 * Only synchronous code can run when the process exits, so this function waits for a thread that sends the calls.
 * @param {object[][]} calls the requests of each call, for one node after the other
 */
function sendNow(calls) {
  if (calls.length === 0) return
  const done = new Int32Array(new SharedArrayBuffer(4))
  new Worker(lastCallsThread, { eval: true, execArgv: [], workerData: { calls, done } })
  Atomics.wait(done, 0, 0, 3000)
}

// This is text, because bundlers would change the code of a function.
const lastCallsThread = `
  const { calls, done } = require('node:worker_threads').workerData
  const send = ({ body, ...options }) => new Promise(resolve => {
    const { request: start } = require(options.protocol === 'https:' ? 'node:https' : 'node:http')
    const request = start({ ...options, timeout: 1000 }, response => resolve(response.statusCode < 500))
    request.on('timeout', () => request.destroy()).on('error', () => resolve(false)).end(body)
  })
  Promise.all(calls.map(async requests => {
    for (const request of requests) if (await send(request)) return
  })).then(() => {
    Atomics.store(done, 0, 1)
    Atomics.notify(done, 0)
  })`

/** @type {Set<Tally>} those that have counted a request */
const tallies = new Set()

// ---- running.cjs ----------------------------------------------------------------------------------------------------
//
// Keeps track of the running calls and resumes of named operations, so that a shutdown can wait for them.

/**
 * @typedef {object} RunningCall
 * @property {WeakSet<object>} owners the registrations and the clients whose close waits for it
 * @property {number} timeout the longest one of the operation and its steps so far
 * @property {(what: string) => void} warn
 * @property {Promise<unknown>} [ended]
 * @property {boolean} [isClosing] Its function has called close.
 */

/** How long close waits in addition to the timeout. */
const closeMargin = 30_000

/** @type {{ calls: Set<RunningCall>, enclosing: AsyncLocalStorage<RunningCall[]> }} shared by all copies of this file */
const inFlight = /** @type {any} */ (process)[Symbol.for('onced.running')] ??= { calls: new Set(), enclosing: new AsyncLocalStorage() }

/** @returns {RunningCall[]} the running calls whose function has led to this code */
const enclosingCalls = () => inFlight.enclosing.getStore()?.filter(call => inFlight.calls.has(call)) ?? []

/** @type {(call: RunningCall, result: Promise<unknown>) => Promise<unknown>} counts a call as running until it has its result */
async function trackCall(call, result) {
  inFlight.calls.add(call)
  call.ended = Promise.allSettled([result]).then(async () => {
    await nextTurn() // The caller can send its response before the process exits.
    inFlight.calls.delete(call)
    shutdown.end(call)
  })
  return result
}

/** @type {(call: RunningCall, fn: () => unknown) => unknown} runs the user's function for a call */
function runInside(call, fn) {
  shutdown.begin(call)
  return inFlight.enclosing.run([...enclosingCalls(), call], fn)
}

/** @type {(owner?: object) => Promise<void>} waits for the calls of an owner, or for all, but not for those that start later */
async function awaitCalls(owner) {
  const start = performance.now()
  const own = enclosingCalls()
  const awaited = [...inFlight.calls].filter(call => !owner || call.owners.has(owner))
  for (const call of own) call.isClosing = true // Such calls wait neither for themselves nor for each other.
  for (;;) {
    const calls = awaited.filter(call => inFlight.calls.has(call) && !(own.length > 0 && call.isClosing))
    const left = start + Math.max(...calls.map(call => call.timeout)) + closeMargin - performance.now()
    if (left <= 0) return calls.forEach(call => call.warn('is still running, but close has reached its time limit'))
    await within(left, Promise.all(calls.map(call => call.ended)))
  }
}

// ---- servers.cjs ----------------------------------------------------------------------------------------------------
//
// Lets server.close() wait for named operations, which belong to no server. It does so only after SIGTERM or SIGINT,
// because a server that closes at another time may have nothing to do with them.

/** @type {Set<net.Server>} The servers of a cluster's worker are not among its handles, so channels reveal them. */
const seenServers = new Set()
const serverChannels = ['tracing:net.server.listen:asyncEnd', 'http.server.request.start'].map(name => diagnostics.channel(name))
let seesServers = false

/** @param {any} message */
function noteServer({ server }) {
  if (!seenServers.has(server)) seenServers.add(server.once('close', () => seenServers.delete(server)))
}

/** @param {() => Promise<void>} drain precedes the 'close' event of each server that is open when the signal arrives */
function delayServers(drain) {
  if (!seesServers) for (const channel of serverChannels) channel.subscribe(noteServer)
  seesServers = true
  shutdown.onHandledSignal?.(() => {
    for (const server of new Set([...seenServers, .../** @type {any} */ (process)._getActiveHandles?.() ?? []])) {
      if (server instanceof net.Server) beforeClose(server, drain)
    }
  })
}

// ---- background.cjs -------------------------------------------------------------------------------------------------
//
// Looks keys and orders up, and resumes named operations in the background, so that they end even if no client retries.
//
// The node hands each question to one of the processes that poll with the name and the scope of its record.

/** @import { Backend, Log, Question } from './types.cjs' */
/** @import { Lookup } from './lookups.cjs' */

/**
 * @typedef {object} Poller
 * @property {Backend} client
 * @property {{ name: string, scope: string, operations?: true, order?: string }} query
 * @property {{ find: Function, log: Log }} lookup has the user's function; older copies of this file read it
 * @property {(question: Question, signal?: AbortSignal) => Promise<void>} handle
 * @property {(...args: any[]) => Promise<any>} [call] serves the callers of an operation, also those of the registrations that it replaces
 * @property {boolean} [polls] By default, a process polls unless it is a supervisor.
 */

/**
 * @typedef {Poller & { id: string, origin: import('./reload.cjs').Origin, owners: WeakSet<object>, replacedBy?: Registration,
 *   stop(): void, close(): Promise<void> }} Registration
 */

const lookupPolling = { noun: 'lookup', slots: 8, firstPause: 0, maxPause: 30_000 }
// The first pause lets the service finish its start.
const resumePolling = { noun: 'operation', slots: 16, firstPause: 1000, maxPause: 5000 }

/** @type {Set<Registration>} the open ones of all copies of this file in the process */
const registrations = /** @type {any} */ (process)[Symbol.for('onced.lookups')] ??= new Set()

/**
 * Starts to answer the questions for a lookup's name.
 * @param {Backend} client
 * @param {Lookup} lookup
 * @param {string} scope
 * @returns {() => Promise<void>} stops it
 */
function register(client, lookup, scope) {
  const query = { name: checkName('the name of a lookup', lookup.name), scope }
  return startPoller({ client, query, lookup, handle: (question, signal) => lookup.settle(client, question, signal) }, lookupPolling).close
}

/** @type {(poller: Poller) => () => Promise<void>} is like register, for orders */
const registerOrders = poller => startPoller(poller, lookupPolling).close

/**
 * Returns the registration that serves the callers of another one. In a build of Next.js, each copy keeps its callers,
 * because it could be a different function with the same steps.
 * @type {(registration: Registration) => Registration}
 */
function servingFor(registration) {
  while (registration.replacedBy && !registration.origin.steps) registration = registration.replacedBy
  return registration
}

/** Makes the servers close all named operations after a signal. Each call repeats it, because a handler can be added later. */
const joinShutdown = () => delayServers(() => {
  for (const registration of registrations) if (registration.query?.operations) registration.stop?.()
  return awaitCalls()
})

/** @type {(poller: Poller) => Registration} starts to resume the operations with a name */
function registerResumes(poller) {
  joinShutdown()
  // An operation can be registered during a request, whose AsyncLocalStorage its resumes must not see.
  return detached(() => startPoller({ ...poller, query: { ...poller.query, operations: true } }, resumePolling))
}

/** @type {(poller: Poller, polling: typeof lookupPolling) => Registration} */
function startPoller(poller, polling) {
  const { client, lookup, query: { name, scope, operations, order = '' } } = poller
  const id = JSON.stringify([client.realm, name, scope]) + (operations ? polling.noun : order && JSON.stringify(order))
  const origin = originOf(client, lookup.find)
  const namesakes = [...registrations].filter(other => other.id === id)
  const rivals = namesakes.filter(other => other.lookup.find !== lookup.find)
  // Each function would get the keys of the other one. The rivals share one function, so they are replaced together.
  if (rivals.length > 0 && !rivals.some(other => isRerun(other.origin, origin))) {
    throw new TypeError(`onced: another function already has the ${polling.noun} name ${JSON.stringify(name)} in this scope; ` +
      'give each function its own name, or close the first one; in Next.js, register it once, in globalThis')
  }
  const replaced = rivals.length > 0 || origin.isNext ? rivals : namesakes.filter(other => isRerun(other.origin, origin))
  const controller = new AbortController()
  setMaxListeners(2 * polling.slots, controller.signal)
  const stop = () => {
    registrations.delete(registration)
    controller.abort()
  }
  const close = async () => {
    stop()
    await (registration.replacedBy?.close() ?? awaitCalls(registration))
  }
  /** @type {Registration} */
  const registration = { ...poller, id, origin, stop, close, owners: replaced[0]?.owners ?? new WeakSet() }
  for (const other of replaced) Object.assign(other, { replacedBy: registration }).stop?.()
  registration.owners.add(registration).add(client)
  registrations.add(registration)
  if (poller.polls !== false) poll(registration, polling, controller.signal)
  return registration
}

/** @type {(client: unknown) => Registration[]} */
const pollersOf = client => [...registrations].filter(registration => registration.client === client)

/**
 * Asks for questions, and handles them, until the signal is aborted. It does not keep the process alive. Only its polls
 * are detached, because a lookup and its log can need the AsyncLocalStorage of the code that has registered them.
 * @param {Poller} poller
 * @param {typeof lookupPolling} polling
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
async function poll(poller, { noun, slots, firstPause, maxPause }, signal) {
  const { client, query, lookup: { log }, handle } = poller
  /** @type {Set<Promise<unknown>>} */
  const running = new Set()
  const isWanted = () => poller.polls || !isSupervisor() || !query.operations && hasProtected()
  for (let pause = firstPause, failures = 0; client.questions;) {
    await sleep(pause, true)
    while (!isWanted() && !signal.aborted) await sleep(resumePolling.firstPause, true)
    if (query.operations && !signal.aborted) joinShutdown()
    if (running.size >= slots) await Promise.race(running)
    if (signal.aborted || shutdown.isStopping()) return
    try {
      const ask = client.questions.bind(client, { ...query, limit: slots - running.size }, signal)
      const { questions, poll_after: after } = await detached(ask)
      if (signal.aborted || shutdown.isStopping()) return
      for (const question of questions ?? []) {
        /** @type {Promise<unknown>} */
        const task = Promise.allSettled([handle(question, signal)]).then(() => running.delete(task))
        running.add(task)
      }
      failures = 0
      pause = Math.min(parseDuration(after), lookupPolling.maxPause)
    } catch (error) {
      if (signal.aborted) return
      if (failures === 0) {
        log.warn(`onced: the background ${noun}s of ${JSON.stringify(query.name)} have paused; check that the ` +
          `nodes are up: ${error}`)
      }
      pause = Math.min(500 * 2 ** failures++, maxPause)
    }
  }
}

// ---- binding.cjs ----------------------------------------------------------------------------------------------------
//
// Choosing the cluster.
//
// Another cluster does not know the keys, so it would run their operations again. Each call therefore names its
// cluster, and the nodes of other clusters refuse it. An identity is what a node says about its cluster:
// { cluster, members }. Sightings are the identities that were seen at each address of the list.

const unknownCluster = 'unknown' // Every node that reads the header refuses this name.
const probeTimeout = 1200
const samples = 8 // before a cluster with one member counts, because it can be a stray node behind a load balancer
const silence = 2000 // for which a client looks for its cluster before it switches to another one
// The pause after a client has found its cluster. Without it, the probes could take every turn of that cluster at a load
// balancer, and leave the other nodes to the calls.
const calmTime = 5000
const trustTime = 1000 // after the last response of a node that ignores the header; another one may take its address

/** Binding ties a client to one cluster. send sends a request to a node once. */
class Binding {
  #cluster // undefined until it is chosen
  #members = 0 // the largest number that the cluster or its predecessors have had
  #isMute = false // The addresses respond, but name no cluster, like mocks.
  #responses = 0 // that have named the cluster
  #calmUntil = 0
  #addresses
  #heard = [] // the refusals since the last survey, by address
  #survey // the running one, which all calls share

  constructor(nodes, pin, log, send) {
    if (pin && !isClusterID(pin)) {
      const expected = 'the 32 hexadecimal digits that onced status shows'
      throw new TypeError(`onced: the cluster ID is ${JSON.stringify(pin)}; expected ${expected}`)
    }
    this.#cluster = pin || undefined
    this.#addresses = nodes.map(() => ({ enforces: false, trustedUntil: 0, isForeign: false }))
    this.names = nodes.map(({ host, port }) => `${host}:${port}`)
    Object.assign(this, { isPinned: Boolean(pin), log, send })
  }

  /** @returns {string} the value of the header Onced-Cluster */
  get name() {
    return this.#cluster ?? unknownCluster
  }

  /** @returns {boolean} whether one address stands for several nodes, so that a probe can reach another one than a try */
  get isBalanced() {
    return this.names.length === 1 && this.#members > 1
  }

  /** Chooses a cluster before the first call. Returns a promise for why that is impossible, or undefined. */
  bind() {
    return this.#cluster || this.#isMute ? undefined : this.#startSurvey()
  }

  /** Reconsiders the choice after a node of another cluster has refused a call. The result is like that of bind. */
  rebind(index, { named, identity }) {
    if (this.isPinned || named !== this.name || !identity.members || performance.now() < this.#calmUntil) return
    if (this.#cluster && !descends(identity.cluster, this.#cluster)) return
    this.#heard[index] = identity
    return this.#startSurvey()
  }

  /** Sends a request once, unless the node belongs to another cluster and would not refuse it. */
  async call(index, request, timeout) {
    const address = this.#addresses[index]
    const named = request.headers['onced-cluster']
    if (named !== unknownCluster && !address.enforces && performance.now() >= address.trustedUntil) {
      const { identity, error } = await this.probe(index, Math.min(timeout, tryTimeout), request.signal)
      if (error) return { error, unsent: true }
      address.isForeign = Boolean(identity) && identity.cluster !== named
      if (address.isForeign) return this.#refusal(named, identity, true)
    }
    const result = this.#observe(index, await this.send(request, timeout))
    const { identity, status } = result
    address.trustedUntil = !identity && status < 500 && named !== unknownCluster ? performance.now() + trustTime : 0
    // With another status, a proxy has dropped the header of the request.
    return identity && identity.cluster !== named ? this.#refusal(named, identity, status === 503) : result
  }

  /** Returns the ID of the cluster if an address is known to refuse the calls for other clusters. */
  enforcedAt(index) {
    return this.#addresses[index].enforces ? this.#cluster : undefined
  }

  /** Reports whether an address belonged to another cluster when it was last checked, and would not refuse a call. */
  isForeign(index) {
    const { isForeign, enforces } = this.#addresses[index]
    return isForeign && !enforces
  }

  #refusal(named, identity, unsent) {
    const found = `the node is in cluster ${identity.cluster}`
    let error = `${found}, but this caller uses cluster ${named}; correct the node or the list of nodes, ` +
      'or restart the caller if its cluster is gone for good, as after a restart of onced dev'
    if (this.isPinned) error = `${found}, but the cluster ID is set to ${named}; correct the list of nodes or the ID`
    if (named === unknownCluster) error = 'the node is starting'
    if (!identity.cluster) error = 'the node has not found its cluster yet'
    return { error, unsent, refusal: { named, identity } }
  }

  #observe(index, result) {
    const { identity, status } = result
    // The error of a proxy says nothing about its nodes.
    if (identity || status < 500) this.#addresses[index].enforces = Boolean(identity)
    this.#count(identity)
    return result
  }

  #count(identity) {
    if (!identity || identity.cluster !== this.#cluster) return
    this.#responses++
    this.#members = Math.max(this.#members, identity.members)
  }

  /** Asks an address for its cluster on a new connection, so that a load balancer picks a node again. */
  async probe(index, timeout, signal) {
    let status
    for (const path of ['/readyz', '/v1/cluster']) { // The second works behind a proxy that drops headers.
      const result = this.#observe(index, await this.send({ index, path, signal }, timeout))
      if (result.error || result.identity) return result
      const { cluster_id: cluster, members } = result.json ?? {}
      status = result.status
      if (status === 200 && typeof cluster === 'string') {
        const identity = { cluster, members: members?.length ?? 0 }
        this.#count(identity)
        return { identity }
      }
    }
    return { isMute: status < 500 && status !== 401 || status === 501 }
  }

  #startSurvey() {
    if (this.#survey) return this.#survey
    const probes = new AbortController()
    setMaxListeners(1000, probes.signal) // Each probe adds one.
    const heard = this.#heard.splice(0) // in case a proxy does not pass the probes
    this.#survey = detached(() => this.#cluster ? this.#chooseNext(heard, probes) : this.#chooseFirst(heard, probes)).finally(() => {
      probes.abort()
      this.#survey = undefined
    })
    return this.#survey
  }

  /** Returns the identities at an address. A cluster with several members hides those with one. */
  async #sample(index, heard, signal) {
    let seen = sighted([], heard)
    for (let i = 0; i < samples && !signal.aborted; i++) {
      const { identity, isMute } = await this.probe(index, probeTimeout, signal)
      seen = sighted(seen, identity)
      if (seen.length === 0) return { seen, isMute }
      const large = seen.find(({ members }) => members > 1)
      if (large) return { seen: [large] }
    }
    return { seen }
  }

  async #chooseFirst(heard, { signal }) {
    const sightings = this.names.map(() => [])
    const pending = new Map(this.names.map((_, i) => [i, this.#sample(i, heard[i], signal).then(r => ({ i, ...r }))]))
    const isNamed = () => sightings.flat().length > 0
    let mute = 0
    while (pending.size > 0) {
      const { i, seen, isMute } = await Promise.race(pending.values())
      pending.delete(i)
      sightings[i] = seen
      if (isMute) mute++
      if (seen.some(identity => hasMajority(sightings, identity))) break
      if (!isNamed() && heard.length === 0 && 2 * mute > sightings.length) break
    }
    this.#isMute = !isNamed() && mute > 0
    this.#use(firstCluster(sightings), sightings)
    if (this.#cluster || !isNamed()) return
    const lines = sightings.flatMap((seen, i) => seen.length === 0
      ? `${this.names[i]} names no cluster`
      : seen.map(({ cluster, members }) => `${this.names[i]} is in cluster ${cluster} (members: ${members})`))
    const fix = 'correct the list of nodes, start the missing nodes, or set the cluster ID'
    return `cannot tell which cluster to use: ${lines.join(', ')}; ${fix}`
  }

  /** Looks for the cluster at all addresses. If it stays silent, switches to one that may replace it. */
  async #chooseNext(heard, probes) {
    const [current, responses, end] = [this.#cluster, this.#responses, performance.now() + silence]
    const isSilent = () => this.#responses === responses
    const sightings = await Promise.all(this.names.map(async (_, index) => {
      let seen = sighted([], heard[index])
      for (let n = 0; isSilent() && (performance.now() < end || n < samples && seen.length > 0); n++) {
        seen = sighted(seen, (await this.probe(index, probeTimeout, probes.signal)).identity)
        if (isSilent()) await sleep(silence / (2 * samples))
        else probes.abort()
      }
      return seen
    }))
    const next = nextCluster(sightings, current)
    if (!isSilent()) this.#calmUntil = performance.now() + calmTime
    if (!next || !isSilent()) return
    this.#use(next, sightings)
    this.log.warn(`onced: the cluster ${current} no longer responds; switching to ${next}, which replaces it`)
  }

  #use(cluster, sightings) {
    this.#cluster = cluster
    this.#heard = []
    for (const identity of sightings.flat()) this.#count(identity)
  }
}

const isClusterID = text => typeof text === 'string' && /^[0-9a-f]{32}$/.test(text)

/** Reports whether a cluster comes from old. A restore or a recovery drops 8 digits of the ID, and appends new ones. */
function descends(cluster, old) {
  if (cluster === old || !isClusterID(cluster) || !isClusterID(old)) return false
  return [8, 16, 24].some(shift => cluster.startsWith(old.slice(shift)))
}

/** Returns the cluster that a client starts with, or undefined if none or several qualify. */
function firstCluster(sightings) {
  let clusters = clustersIn(sightings, identity => hasMajority(sightings, identity))
  if (clusters.length === 0) clusters = clustersIn(sightings, ({ members }) => members >= sightings.length)
  return only(clusters)
}

/** Returns the cluster that was restored or recovered from the current one, or undefined. */
function nextCluster(sightings, current) {
  const qualifies = identity => descends(identity.cluster, current)
  return only(clustersIn(sightings, qualifies)) ??
    only(clustersIn(sightings, identity => qualifies(identity) && hasMajority(sightings, identity)))
}

function hasMajority(sightings, { cluster }) {
  return 2 * sightings.filter(seen => seen.some(other => other.cluster === cluster)).length > sightings.length
}

const clustersIn = (sightings, test) => [...new Set(sightings.flat().filter(test).map(({ cluster }) => cluster))]

const only = list => list.length === 1 ? list[0] : undefined

/** Adds an identity to a list, unless its node does not know its cluster yet. */
function sighted(seen, identity) {
  const isKnown = seen.some(({ cluster, members }) => cluster === identity?.cluster && members === identity.members)
  return identity?.cluster && identity.members && !isKnown ? [...seen, identity] : seen
}

/** Returns the identity in a response. A refusal has it too, in case a proxy drops headers. */
function identityOf({ 'onced-cluster': cluster = '', 'onced-members': members }, refusal) {
  if (typeof refusal?.id === 'string') return { cluster: refusal.id, members: Number(refusal.members) }
  return /^\d+$/.test(members) ? { cluster, members: Number(members) } : undefined
}

// ---- nesting.cjs ----------------------------------------------------------------------------------------------------
//
// An error speaks only for its own operation.
//
// A NotExecuted or an OncedError that leaves an inner call says nothing about what the code around it has done before.
// Two things reveal where it comes from: the asynchronous context, and the time at which it has left its call. A queue
// can lose the context. Unrelated calls can share an error that is older than they are, so a copy leaves the call instead.

/** @type {AsyncLocalStorage<Frame>} shared by all copies of this file */
const frames = /** @type {any} */ (process)[Symbol.for('onced.frames')] ??= new AsyncLocalStorage()

/** @type {WeakMap<object, Frame>} the handler that has thrown a refusal; an error handler can run outside its context */
const throwers = new WeakMap()

/** Frame is one run of a user's function, step, lookup, or handler. */
class Frame {
  began = ++errorTimes.now
  /** @type {WeakMap<object, boolean>} true for the errors of its inner calls, and false for those of its own steps */
  errors = new WeakMap()
  /** @type {Set<number>} of the former */
  statuses = new Set()
  /** @type {any} the last error of an inner call while mayHaveEffect is set, which can be the refusal of a guard */
  lastError
  /** It is a handler, a function, or a step that has no steps itself, and has not ended yet. */
  mayHaveEffect = false

  /** @type {(error: any) => boolean} reports whether an error is from an inner call */
  isInner(error) {
    if (!speaksForCall(error)) return false
    return this.errors.get(error) ?? Number(errorTimes.left.get(error)) > this.began
  }

  /** @type {(fn: () => unknown, canChange?: boolean) => Promise<unknown>} replaces an inner error; see outcomeUnknown */
  async run(fn, canChange) {
    this.began = ++errorTimes.now
    try {
      return await frames.run(this, fn)
    } catch (cause) {
      throw this.isInner(cause) ? Object.assign(outcomeUnknown(canChange), { cause }) : cause
    }
  }
}

/** @type {(error: any) => boolean} The refusal of a guard has its own rules; see afterPossibleEffect. */
function speaksForCall(error) {
  if (isGuardRefusal(error)) return false
  return error instanceof NotExecuted || ['NotExecuted', 'OncedError'].includes(error?.name)
}

/**
 * Runs a call or a step, and notes the error that leaves it.
 * @param {() => Promise<unknown>} call
 * @param {Frame} [owner] of the step
 * @returns {Promise<unknown>}
 */
async function noteError(call, owner) {
  const began = ++errorTimes.now
  try {
    return await call()
  } catch (/** @type {any} */ thrown) {
    const isShared = Number(errorTimes.created.get(thrown)) < began
    const error = isShared ? Object.setPrototypeOf(new Error(thrown.message), thrown) : thrown
    if (!speaksForCall(error) && !isGuardRefusal(error)) throw error
    const outer = frames.getStore()
    if (outer?.mayHaveEffect) outer.lastError = error
    if (!speaksForCall(error)) throw error
    errorTimes.left.set(error, ++errorTimes.now)
    outer?.errors.set(error, true)
    if (owner) owner.errors.set(error, false)
    else outer?.statuses.add(error.status)
    throw error
  }
}

/** @type {(status: number) => void} notes that a call returns a Response that is a failure */
function noteStatus(status) {
  frames.getStore()?.statuses.add(status)
}

// ---- outage.cjs -----------------------------------------------------------------------------------------------------
//
// Decides when a call or a try gives up before its deadline (spec §3.8). Probes in the background find out which nodes
// are down, because a try would wait long for a silent one.
//
// A node without a leader may be cut off while the others work, so its refusal ends a call only when each node has
// refused it or is down.
//
// A try with a wait outlasts its usual time limit unless its node is down and another one is not. Without another node,
// it would gain nothing, and a repetition could arrive too late to trust the lease of the abandoned try.
//
// If all nodes have been down for longer than a reserve would wait for them, it tries each one once, and skips the silent
// ones. These tries find a node that is back, even if a proxy does not pass the probes. Only the first probe of a node is
// short. The later ones have as much time as a try, so that slow connections cannot keep a working node down.

/** @typedef {{ index: number, notBefore: number, refusals?: number }} NodeOfCall */
/**
 * @typedef {{
 *   began: number, neededAt: number, known?: Promise<void>, isDown?: boolean, isSilent?: boolean, hasResponded?: boolean
 * }} Watch
 */

const watchPause = 300
// A probe keeps the process alive while it connects. So slow probes keep to common rounds, which leave a gap for an exit.
const roundTime = tryTimeout + watchPause
const restOfRound = () => roundTime - performance.now() % roundTime
const watchTime = 600_000 // after which a watch ends if nobody has needed it
const checkPause = 1000 // between the probes for a try that waits
// This is the time for a restart. Without it, a job with a short timeout would lose all its calls in that time.
const minOutage = 8000
// A call can give up one pause before its deadline. This margin makes sure that the next call is refused at once.
const outageSlack = 1500

/** @type {() => boolean} A nested call keeps trying, because its failure would leave the outer outcome unknown. */
const isNested = () => Boolean(frames.getStore()) || enclosingCalls().length > 0

/** @type {(problem: any) => unknown} */
const refusalReason = problem => !isNested() && problem?.refused

/** @type {(status: number, problem: any) => boolean} reports whether a wait can outlast the reason for a refusal */
const isBusy = (status, problem) => status === 409 && problem?.retry === 'same_key'

/** @type {(problem: any, uncertain: boolean) => Error} */
const turnedAway = (problem, uncertain) =>
  Object.assign(new OncedError('unavailable', problem.detail, problem), { uncertain, fromNode: true, refused: problem.refused })

/** @type {(watch: Watch, took: number) => number} */
function pauseAfterProbe(watch, took) {
  if (!watch.isDown || watch.isSilent) return watchPause
  if (took > watchPause) return restOfRound() + watchPause // as with a machine in the same network that is off
  return checkPause // Calls still try a node that refuses connections, so it needs fewer probes.
}

class Outage {
  /** @type {Watch[]} by the index of the node */
  #watches = []
  probes = new AbortController()

  /** @param {import('./binding.cjs').Binding} binding */
  constructor(binding) {
    this.binding = binding
    /** @type {number[]} */
    this.indexes = [...binding.names.keys()]
  }

  /** @type {(node: NodeOfCall, nodes: NodeOfCall[]) => Promise<boolean>} reports whether a node's no_leader ends a call */
  async isTotal(node, nodes) {
    node.refusals = (node.refusals ?? 0) + 1
    if (nodes.length === 1) return node.refusals >= samples // A load balancer can pick another node.
    const others = nodes.filter(other => !other.refusals)
    await Promise.all(others.map(({ index }) => this.#watch(index).known))
    const lost = others.filter(({ index }) => this.isDown(index))
    for (const other of lost) other.notBefore = performance.now() + 2000 // after the next try of this node
    return lost.length === others.length
  }

  /** @type {(index: number) => boolean | undefined} */
  isDown(index) {
    return this.#watches[index]?.isDown
  }

  /** @type {(index: number) => boolean | undefined} reports whether a node is down, and lets its probes time out */
  isSilent(index) {
    return this.isDown(index) && this.#watches[index].isSilent
  }

  /** @type {(index: number) => void} records that a node has decided a call, which overrules a running probe */
  responded(index) {
    if (this.#watches[index]) Object.assign(this.#watches[index], { isDown: false, hasResponded: true })
  }

  /** @type {(wait: number, timeout: number) => boolean} reports whether a reserve gets only one round of tries */
  hurries(wait, timeout) {
    if (!this.indexes.every(index => this.isDown(index)) || isNested()) return false
    const since = Math.max(...this.watchAll().map(watch => watch.began))
    return performance.now() - since > Math.max(wait, timeout - outageSlack, minOutage)
  }

  /** @returns {Watch[]} */
  watchAll() {
    return this.indexes.map(index => this.#watch(index))
  }

  /**
   * Probes the node of a try that waits. After the try's usual time limit, it calls abandon if that node is down and
   * another one is not.
   * @param {number} index
   * @param {number} limit
   * @param {() => void} abandon
   * @returns {NodeJS.Timeout} an interval that the caller must clear
   */
  check(index, limit, abandon) {
    let waited = 0
    return setInterval(() => {
      waited += checkPause
      const hasAlternative = this.#watch(index).isDown && this.watchAll().some(watch => !watch.isDown)
      if (hasAlternative && waited >= limit) abandon()
    }, checkPause).unref()
  }

  /** @type {(index: number) => Watch} probes a node until it responds. known is resolved after the first probe. */
  #watch(index) {
    const now = performance.now()
    const watch = this.#watches[index] ??= { began: now, neededAt: now }
    watch.neededAt = now
    watch.known ??= detached(() => this.#probe(index, watch))
    return watch
  }

  /** @type {(index: number, watch: Watch) => Promise<void>} */
  async #probe(index, watch) {
    const { signal } = this.probes
    const sent = performance.now()
    const laterTimeout = watch.isSilent ? restOfRound() : tryTimeout
    const { identity, isMute, timedOut } = await this.binding.probe(index, watch.isDown ? laterTimeout : probeTimeout, signal)
    const isNeeded = performance.now() < watch.neededAt + watchTime && !signal.aborted
    watch.isDown = !identity && !isMute && isNeeded && !watch.hasResponded
    watch.isSilent = timedOut
    sleep(pauseAfterProbe(watch, performance.now() - sent), true).then(() => {
      if (watch.isDown) this.#probe(index, watch)
      else delete this.#watches[index]
    })
  }
}

let nextRefusalLog = 0

/** @type {(error: any) => boolean} Keys that are turned away get one line per second. */
function shouldLog(error) {
  if (!error?.refused) return true
  if (performance.now() < nextRefusalLog) return false
  nextRefusalLog = performance.now() + 1000
  return true
}

// ---- batches.cjs ----------------------------------------------------------------------------------------------------
//
// Combines concurrent calls into batches, because a request costs far more than the call in it.
//
// A batch is only a shortcut for the first try of a call. Whatever it does not decide goes on alone, so nothing is ever
// sent again from here.

/** @typedef {{ json?: any, uncertain?: boolean }} Share a call's result in a batch, or whether it may have been sent */
/** @typedef {{ key: string, text: string, resolve(share: Share): void }} Member */
/** @typedef {{ cluster: string, members: Member[], size: number, began: number }} Batch */
/** @typedef {{ open?: Batch, sent?: Promise<unknown> }} Lane has the batch that gathers calls, and the last one in flight */

const gatherTime = 5 // for which a batch waits for the one before it, and then for more calls
const batchTimeout = 500 // A replay must not wait long for neighbors that need a majority.
const batchPause = 5000 // for which all calls are sent alone after a batch has failed
const minBatchedTimeout = 2000 // A call with a shorter timeout or lease cannot afford a batch that fails.
const maxMembers = 100
const maxBatchSize = 64 << 10

class Batches {
  inFlight = 0 // the client's calls that a batch or a node has not answered yet
  /** @type {Lane} */
  #reserves = {}
  /** @type {Lane} Reserves must not delay the calls of holders (spec §3.8). */
  #holders = {}
  #pausedUntil = 0

  /**
   * @param {() => string | undefined} cluster returns the ID of the cluster if the current node is known to enforce it
   * @param {(body: string, timeout: number) => Promise<any>} send sends a batch to that node once
   * @param {(message: string) => void} warn
   */
  constructor(cluster, send, warn) {
    this.cluster = cluster
    this.send = send
    this.warn = warn
  }

  /**
   * Adds a call to a batch. Returns undefined if it must be sent alone.
   * @param {string} op
   * @param {string} key
   * @param {(wait: number) => any} body
   * @param {{ scope?: string, account?: unknown }} [place]
   * @returns {Promise<Share> | undefined}
   */
  join(op, key, body, { scope, account } = {}) {
    const cluster = this.inFlight > 0 && performance.now() >= this.#pausedUntil && this.cluster()
    if (!cluster) return
    const fields = body(0)
    // A node pauses before it repeats a reserve with an answer. And only the account may choose the tenant.
    if (fields.pays?.answer || 'tenant' in fields) return
    if (parseFloat(fields.lease) < minBatchedTimeout) return
    const max = fields.response ? 16 << 10 : 1 << 10 // A node applies max_request_bytes only to single calls.
    if (fields.response?.body?.length > max) return // The body would otherwise be encoded only to be measured.
    const json = JSON.stringify(fields)
    if (json === '{}') return // It lacks its token.
    if (Buffer.byteLength(json) > max) return
    const name = accountOf(account)
    const head = JSON.stringify({ op, key, scope: String(scope || ''), tenant: name ? tenantOf(name) : undefined })
    const text = `${head.slice(0, -1)},${json.slice(1)}`

    const lane = op === 'reserve' ? this.#reserves : this.#holders
    const batch = lane.open ??= { cluster, members: [], size: 0, began: performance.now() }
    const { members } = batch
    if (members.length === 0) detached(() => this.#gather(lane, batch))
    if (members.some(member => member.key === key)) return
    this.inFlight++
    return new Promise(resolve => {
      members.push({ key, text, resolve })
      batch.size += Buffer.byteLength(text)
      if (members.length === maxMembers || batch.size > maxBatchSize) lane.open = undefined
    })
  }

  /**
   * Sends a batch after a turn of the event loop in which no call has joined it.
   * It never waits for a single call, which can be waiting for a key.
   * @type {(lane: Lane, batch: Batch) => Promise<void>}
   */
  async #gather(lane, batch) {
    if (lane.sent) await within(gatherTime, lane.sent)
    const end = performance.now() + gatherTime
    let size
    do { // A server accepts only one connection in each turn.
      size = batch.members.length
      await scheduler.yield() // Fake timers replace setImmediate, but not this function.
    } while (batch.members.length > size && performance.now() < end)
    if (lane.open === batch) lane.open = undefined
    const sent = lane.sent = this.#exchange(batch)
    const shares = await sent
    if (lane.sent === sent) lane.sent = undefined
    this.inFlight -= batch.members.length
    batch.members.forEach((member, i) => member.resolve(shares[i] ?? {}))
  }

  /** @type {(batch: Batch) => Promise<Share[]>} returns no shares if it sends nothing */
  async #exchange({ cluster, members, began }) {
    const isLate = performance.now() - began > batchTimeout // The event loop was blocked, so calls may have expired.
    if (members.length === 1 || isLate || cluster !== this.cluster()) return []
    const body = `{"operations":[${members.map(member => member.text)}]}`
    const { status, json, unsent, error } = await this.send(body, batchTimeout).catch(error => ({ error }))
    const results = json?.results
    const isComplete = status === 200 && Array.isArray(results) && results.length === members.length
    const isValid = isComplete && members.every(({ key }, i) => results[i] && (results[i].key ?? key) === key) // A replay has no key.
    if (isValid) return results.map(json => ({ json }))
    this.#pausedUntil = performance.now() + batchPause
    try {
      this.warn(`onced: a batch failed; sending its calls one by one: /v1/batch: ${error ?? json?.detail ?? `unexpected response with status ${status}`}`)
    } catch { /* No caller could receive the error of the log, and the members must go on. */ }
    return members.map(() => ({ uncertain: !unsent }))
  }
}

/**
 * Returns the result of a call, or throws its final refusal. Without a result, the call goes on alone.
 * @param {Share} share
 * @param {(result: any) => unknown} isValid
 * @param {number} wait what the call would have had outside a batch
 * @returns {{ result?: object, uncertain?: boolean }}
 */
function readShare(share, isValid, wait) {
  if (!share.json) return share
  const { status, ...result } = share.json
  if (status < 300 && isValid(result)) return { result }
  if (refusalReason(result) && result.refused !== 'no_leader') throw turnedAway(result, false)
  if (result.refused) return {}
  const error = errorOf({ status, json: result })
  const mayWait = wait > 0 && status === 409 && result.retry === 'same_key'
  if (!error || mayWait || result.code === 'invalid_request') return { uncertain: !error }
  throw Object.assign(error, { uncertain: false })
}

// ---- fetched.cjs ----------------------------------------------------------------------------------------------------
//
// A standard Response as the result of a function.
//
// The function has done its work when its Response is read. So a body that cannot be kept fails only those who read it.

/** @typedef {{ status: number, headers: [string, string][], body_base64?: string, body_omitted?: string }} ResponseJSON */

const maxKeptBody = 512 << 10 // In Base64, it fits into the default limit of a node.

/** @type {WeakMap<Response, Pick<ResponseJSON, 'body_base64' | 'body_omitted'>>} */
const keptBodies = new WeakMap()

/**
 * It avoids instanceof, because packages such as that of Hono replace the global class.
 * @type {(value: any) => value is Response}
 */
const isResponse = value => value?.[Symbol.toStringTag] === 'Response'

/** @type {(line: [string, string]) => boolean} */
const isCookie = ([name]) => name === 'set-cookie'

/**
 * Returns a body, or undefined if it exceeds max bytes.
 * @type {(body: AsyncIterable<Uint8Array> | null | undefined, max: number) => Promise<Buffer | undefined>}
 */
async function readUpTo(body, max) {
  const chunks = []
  let size = 0
  for await (const chunk of body ?? []) {
    size += chunk.length
    if (size > max) return undefined
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}

/**
 * Returns the headers with which a Response can be passed on. If it was fetched, its body is already decoded.
 * Another service also cannot declare that its caller has had no effect.
 * @type {(response: Response) => Headers}
 */
function headersOf({ headers, url }) {
  if (!url) return headers
  headers = new Headers(headers)
  headers.delete('content-encoding')
  headers.delete('content-length')
  if (/not-executed|declined/.test(`${headers.get('onced-outcome')}`)) headers.delete('onced-outcome')
  return headers
}

/** @type {(response: Response) => Promise<void>} reads the body for responseType */
async function keepBody(response) {
  if (keptBodies.has(response)) return
  const read = async () => {
    if (response.bodyUsed) return { body_omitted: 'the function had already read it' }
    const bytes = await readUpTo(response.body, maxKeptBody)
    return bytes ? { body_base64: bytes.toString('base64') } : { body_omitted: `it exceeds ${maxKeptBody} bytes` }
  }
  keptBodies.set(response, await within(callTimeout, read().catch(() => {})) ?? { body_omitted: 'it broke off, or took too long' })
}

/** The entry of extraTypes. */
const responseType = {
  has: isResponse,

  /** @type {(response: Response) => ResponseJSON} */
  toJSON(response) {
    const stale = ['connection', 'keep-alive', 'transfer-encoding', 'content-length', 'set-cookie', 'x-middleware-set-cookie']
    const headers = [...headersOf(response)].filter(([name]) => !stale.includes(name))
    return { status: response.status, headers, ...keptBodies.get(response) ?? { body_omitted: 'the Response was inside another value' } }
  },

  /** @type {(json: ResponseJSON, cookies?: [string, string][]) => Response} Earlier releases have stored their cookies. */
  from({ status, headers: stored, body_base64: base64, body_omitted: reason }, cookies = []) {
    const headers = [...stored.filter(line => !isCookie(line)), ...cookies]
    if (status < 200 || status > 599) return Response.error() // The constructor refuses such a status.
    if (base64 === '' || [204, 205, 304].includes(status)) return new Response(null, { status, headers })
    if (base64) return new Response(Buffer.from(base64, 'base64'), { status, headers })
    const error = new OncedError('response_not_kept', `the function is done, but the body of its Response was not kept, because ${reason}`)
    return new Response(new ReadableStream({ start: stream => stream.error(error) }), { status, headers })
  },
}

// ---- marks.cjs ------------------------------------------------------------------------------------------------------
//
// Marks tell guards whether a completed operation had an effect, whatever its status. A mark is the header
// Onced-Outcome of a stored response. Clients see it only where its status would mislead a guard.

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

// ---- canonical.cjs --------------------------------------------------------------------------------------------------
//
// The canonical form of JSON, which is part of a fingerprint. Strings of bytes have one byte per character.

/** @type {(text: string) => string} */
const utf8 = text => /^[ -~]*$/.test(text) ? text : Buffer.from(text).toString('latin1')
/** @type {(bytes: string) => string} */
const fromUTF8 = bytes => Buffer.from(bytes, 'latin1').toString()

/** @type {(isValid: unknown) => void} */
function ensure(isValid) {
  if (!isValid) throw new SyntaxError()
}

const jsonLiteral = /-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null/y

/**
 * Returns an encoding of the meaning of a JSON text, or undefined if it is invalid, too deep, or repeats a member.
 * It writes into one buffer, because a string for each value takes several times the time and the memory.
 * @param {Uint8Array} body
 * @param {unknown} [plain] the value that body was made of, if isPlainJSON accepts it. Reading it takes half the time.
 * @returns {string | undefined}
 */
function canonicalJSON(body, plain) {
  const text = plain ? '' : Buffer.from(body).toString('latin1')
  // A digit and a comma become three bytes, and sorting needs room for a copy.
  const out = Buffer.allocUnsafe(4 * body.length)
  const mayNeedByteOrder = body.includes(0xee) || body.includes(0xef) // Only U+E000 to U+FFFF sort differently in UTF-16.
  let at = 0 // in body and text
  let end = 0 // of out

  /** @type {(tag: string) => void} */
  const putTag = tag => { out[end++] = tag.charCodeAt(0) }

  /** @type {(slot: number, n?: number) => void} writes a varint into a reserved byte, and makes room if it is longer */
  function fill(slot, n = end - slot - 1) {
    for (; n > 127; n >>= 7) {
      out.copyWithin(slot + 1, slot, end++)
      out[slot++] = n | 128
    }
    out[slot] = n
  }

  /** @type {(value: string | number) => void} writes a text in UTF-8, with its length */
  function putString(value) {
    const string = `${value}`
    const slot = end++
    let i = 0
    // For short strings, the loop is much faster than a call of write.
    while (i < string.length && (out[end + i] = string.charCodeAt(i)) < 128) i++
    ensure(i === string.length || string.isWellFormed())
    end += i === string.length ? i : out.write(string, end)
    fill(slot)
  }

  /** @type {(value: any) => void} */
  function putValue(value) {
    if (value instanceof Date) value = value.toJSON()
    const isString = typeof value === 'string'
    if (isString || typeof value === 'number') {
      putTag(isString ? 's' : 'n')
      putString(value)
    } else if (Array.isArray(value)) {
      putTag('[')
      fill(end++, value.length)
      for (const item of value) putValue(item)
    } else if (value && value !== true) {
      const names = Object.keys(value).sort()
      if (mayNeedByteOrder && /[\ue000-\uffff]/.test(names.join())) names.sort((a, b) => utf8(a) < utf8(b) ? -1 : 1)
      putTag('{')
      const slot = end++
      let count = 0
      for (const name of names) {
        const member = value[name]
        if (member === undefined) continue
        count++
        putString(name)
        putValue(member)
      }
      fill(slot, count)
    } else {
      putTag(value ? 't' : value === false ? 'f' : 'z')
    }
  }

  /** @type {() => string | undefined} skips white space, and returns the next character */
  function peek() {
    for (; at < text.length; at++) {
      const byte = body[at]
      if (byte !== 32 && byte !== 10 && byte !== 13 && byte !== 9) return text[at]
    }
  }

  /** @type {(sign: string) => unknown} skips a character if it is the next one, and reports whether it was */
  const skip = sign => peek() === sign && ++at

  /** @type {() => string} writes the next string of the text, and returns its bytes */
  function readString() {
    ensure(skip('"'))
    const start = at
    const slot = end++
    let hasEscapes = false
    for (let byte; (byte = body[at++]) !== 34; out[end++] = byte) { // until the closing quote
      ensure(byte >= 32) // It is undefined at the end of the body.
      if (byte === 92) { // a backslash
        hasEscapes = true
        at++
      }
    }
    const bytes = text.slice(start, at - 1)
    if (!hasEscapes) {
      fill(slot)
      return bytes
    }
    const string = JSON.parse(`"${fromUTF8(bytes)}"`)
    end = slot
    putString(string)
    return utf8(string)
  }

  /** @type {(depth: number) => void} writes the next value of the text */
  function readValue(depth) {
    ensure(depth <= 128)
    const first = peek() ?? ''
    if (first === '[' || first === '{') return readContainer(first, depth)
    if (first === '"') {
      putTag('s')
      readString()
      return
    }
    jsonLiteral.lastIndex = at
    ensure(jsonLiteral.test(text))
    if (first <= '9') { // a digit or a minus sign
      putTag('n')
      const slot = end++
      while (at < jsonLiteral.lastIndex) out[end++] = body[at++]
      fill(slot)
    } else {
      putTag(first === 'n' ? 'z' : first)
    }
    at = jsonLiteral.lastIndex
  }

  /** @type {(tag: string, depth: number) => void} */
  function readContainer(tag, depth) {
    const isObject = tag === '{'
    putTag(tag)
    const slot = end++
    const members = []
    let count = 0
    at++
    while (!skip(isObject ? '}' : ']')) {
      ensure(count++ === 0 || skip(','))
      const start = end
      const name = isObject && readString()
      ensure(!isObject || skip(':'))
      readValue(depth + 1)
      if (isObject) members.push({ name, start, end })
    }
    let free = end
    let previous
    for (const member of members.sort((a, b) => a.name < b.name ? -1 : 1)) {
      ensure(member.name !== previous)
      previous = member.name
      out.copyWithin(free, member.start, member.end)
      free += member.end - member.start
    }
    out.copyWithin(slot + 1, end, free)
    fill(slot, count)
  }

  try {
    if (plain) {
      putValue(plain)
    } else {
      readValue(0)
      ensure(!peek() && isUtf8(body))
    }
    return out.toString('latin1', 0, end)
  } catch {
    return undefined
  }
}

// ---- fingerprint.cjs ------------------------------------------------------------------------------------------------
//
// Fingerprints.
//
// The fingerprint is an HMAC of labeled fields. Every string is preceded by its length, so that different requests
// never have the same input. All strings have one byte per character. The Go package fingerprint is the reference.

const macKey = createSecretKey(createHmac('sha256', '').update('onced gateway fingerprint v1').digest())
const mediaTypeOf = memoize(parseMediaType)

/** Removes spaces and tabs from both ends. The time is linear, unlike with text.replace(/[ \t]+$/, ''). */
const trim = text => /^[ \t]*(.*[^ \t])?/s.exec(text)[1] ?? ''

const varint = n => n < 128 ? String.fromCharCode(n) : String.fromCharCode(n % 128 + 128) + varint(Math.floor(n / 128))
const withLength = bytes => varint(bytes.length) + bytes
const byName = ([a], [b]) => a < b ? -1 : a > b ? 1 : 0

function fingerprint({ method, path, query, types, coding = '', body, plain, sortsForm = false }) {
  let input = ''
  const field = (label, values) => {
    input += withLength(label) + varint(values.length)
    for (const value of values) input += withLength(value)
  }
  field('method', [method])
  field('path', [path])
  field('query', sortQuery(query))
  const media = types.length === 1 ? mediaTypeOf(types[0]) : undefined
  const { type = '', params = {} } = coding ? {} : media ?? {}
  const json = /^(application|text)\/json$|\+json$/.test(type) && canonicalJSON(body, plain)
  const parts = type.startsWith('multipart/') && params.boundary && splitParts(body.toString('latin1'), params.boundary)
  const form = sortsForm && !coding && formFields(types, body, parts)
  const isCompared = ([name]) => name !== 'boundary' || !(parts || form)
  if (media) field('media', [media.type, ...Object.entries(media.params).filter(isCompared).sort(byName).flat()])
  else field('content-type', types)
  if (json) {
    field('json', [json])
  } else if (form || parts) {
    const list = form ? form.map(one => [orderGroup(one.name), one]).sort(byName).map(([, one]) => one) : parts
    field(form ? 'form' : 'multipart', [])
    input += varint(list.length)
    for (const { headers, content } of list) {
      field('part', headers.flat())
      field('content', [content])
    }
  } else {
    field('coding', [coding])
    field('bytes', [body.toString('latin1')])
  }
  return 'f1:' + createHmac('sha256', macKey).update(input, 'latin1').digest('base64url')
}

/** Returns the query parameters, sorted by name. Parameters of the same name keep their order. */
function sortQuery(query) {
  const nameOf = text => {
    const name = text.split('=', 1)[0]
    const bytes = percentDecoded(name)
    return bytes === undefined ? name.toLowerCase() : utf8(fromUTF8(bytes).toLowerCase())
  }
  return query ? query.split('&').map(text => [nameOf(text), text]).sort(byName).map(([, text]) => text) : []
}

/** @type {(text: string) => string | undefined} returns undefined for malformed text */
const percentDecoded = text => /%(?![0-9a-f]{2})/i.test(text)
  ? undefined
  : text.replace(/\+/g, ' ').replace(/%(..)/g, (_, hex) => String.fromCharCode(parseInt(hex, 16)))

const maxFormFields = 10_000
const partName = /^content-disposition:[ \t]*form-data(?:[^"\r\n]|"[^"\r\n]*")*?;[ \t]*name=(?:"([^"\r\n]*)"|([^;\t\n\f\r "]+))/im
const partFile = /^content-disposition:(?:[^"\r\n]|"[^"\r\n]*")*?;[ \t]*filename\*?=/im

/**
 * Returns the kind of form that the lines of a Content-Type announce.
 * @param {string[]} types
 * @returns {string | undefined} "application" for a URL-encoded form, or "multipart"
 */
function formType(types) {
  const form = /^\s*(application(?=\/x-www-form-urlencoded\s*([;,]|$))|multipart(?=\/form-data\s*([;,]|$)))/i
  return types.map(line => form.exec(line)?.[1].toLowerCase()).find(Boolean)
}

/**
 * Returns the fields of a form, or undefined if the body is anything else. The content of a URL-encoded field is
 * NAME=VALUE as it was sent.
 * @param {string[]} types
 * @param {Buffer} body
 * @param {{ head: string, headers: string[][], content: string }[]} [parts] of a multipart body
 * @returns {{ name: string, headers: string[][], content: string, isFile?: boolean }[] | undefined}
 */
function formFields(types, body, parts) {
  const kind = formType(types)
  if (kind === 'multipart') {
    return !parts || parts.length > maxFormFields ? undefined : parts.map(part => {
      const head = part.head.slice(0, 8 << 10)
      return { ...part, name: partName.exec(head)?.slice(1).join('') ?? '', isFile: partFile.test(head) }
    })
  }
  const text = kind ? body.toString('latin1') : ''
  const pairs = text.split('&', maxFormFields + 1)
  // curl sends JSON and XML with the type of a form by default.
  return !text || /^([ \t\r\n]*[{[]|<)/.test(text) || pairs.length > maxFormFields ? undefined : pairs.map(content => {
    const [name] = content.split('=', 1)
    return { name: percentDecoded(name) ?? name, headers: [], content }
  })
}

/**
 * Returns a text that is equal for names whose order can matter to a service, such as items[][id] and items[][count].
 * As in Go, each byte of invalid UTF-8 counts as U+FFFD.
 * @param {string} name
 * @returns {string}
 */
function orderGroup(name) {
  const sequence = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[\x80-\xff]/g
  return name.split('[]', 1)[0].replace(/[. ]/g, '_').replace(/[A-Z]/g, letter => letter.toLowerCase())
    .replace(sequence, bytes => utf8(fromUTF8(bytes)) === bytes ? bytes : utf8('\ufffd').repeat(bytes.length))
}

/** Parses a Content-Type. Returns undefined if it is invalid. */
function parseMediaType(line) {
  const token = String.raw`[^\x00-\x20\x7f-\xff()<>@,;:\\"/[\]?=]+`
  const type = new RegExp(`^\\s*(${token}(?:/${token})?)\\s*(?=;|$)`).exec(line)
  if (!type) return
  const params = {}
  const next = new RegExp(String.raw`\s*;\s*(${token})\s*=\s*(?:(${token})|"((?:\\.|[^"\\\r\n])*)")`, 'y')
  let end = next.lastIndex = type[0].length
  for (let match; (match = next.exec(line)); end = next.lastIndex) {
    const [, name, value = match[3].replace(/\\([()<>@,;:\\"/[\]?=])/g, '$1')] = match
    if ((params[name.toLowerCase()] ??= value) !== value) return
  }
  if (params.charset) params.charset = params.charset.toLowerCase()
  return ['', ';'].includes(line.slice(end).trim()) ? { type: type[1].toLowerCase(), params } : undefined
}

/** Returns the parts of a multipart body, or undefined if it contains anything else, such as a preamble. */
function splitParts(text, boundary) {
  const [start, ...sections] = `\r\n${text}`.split(`\r\n--${boundary}`)
  const end = sections.pop()
  if (start !== '' || sections.length === 0 || end !== '--' && end !== '--\r\n') return
  const parts = sections.map(section => {
    const headEnd = section.indexOf('\r\n\r\n')
    const lines = headEnd > 0 ? section.slice(2, headEnd).split('\r\n') : []
    const areValid = lines.every(line => /^[^: \t]+:[^\r\n\0]*$/.test(line))
    if (!section.startsWith('\r\n') || headEnd < 0 || !areValid) return
    const headers = lines.map(line => {
      const colon = line.indexOf(':')
      return [line.slice(0, colon).toLowerCase(), trim(line.slice(colon + 1))]
    })
    return { head: section.slice(2, headEnd), headers: headers.sort(byName), content: section.slice(headEnd + 4) }
  })
  return parts.includes(undefined) ? undefined : parts
}

// ---- watches.cjs ----------------------------------------------------------------------------------------------------
//
// What the wrappers of the frameworks share. watch.cjs explains them.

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

// ---- request.cjs ----------------------------------------------------------------------------------------------------
//
// Reads the headers and the body of a request.

/** Returns the values of all lines of a header. Node.js joins them in req.headers. */
function headerLines({ rawHeaders }, name) {
  return rawHeaders.filter((_, i) => i % 2 === 1 && rawHeaders[i - 1].toLowerCase() === name)
}

/**
 * Returns the path and the query of a URL.
 * @param {string} url
 * @returns {string[]}
 */
const splitURL = url => /^(?:https?:\/\/[^/?]*)?([^?]*)\??(.*)$/s.exec(url).slice(1)

/** Returns the key of a request (spec §4). "abc" and abc are the same key. */
function parseKey(lines) {
  if (lines.length === 0) throw new OncedError('idempotency_key_required', 'the request has no Idempotency-Key header')
  const invalid = reason => new OncedError('idempotency_key_invalid', reason)
  if (lines.length > 1) throw invalid(`the request has ${lines.length} Idempotency-Key headers; send exactly one`)
  let key = trim(lines[0])
  if (key.startsWith('"')) {
    const quoted = /^"((?:[^"\\]|\\["\\])*)"$/.exec(key)
    if (!quoted) throw invalid('the quoted key has no closing quote, an invalid escape, or other characters after it')
    key = quoted[1].replace(/\\(.)/g, '$1')
    if (/^ | $/.test(key)) throw invalid('the quoted key begins or ends with a space')
  } else if (/[ ,]/.test(key)) {
    throw invalid('a key that contains a space or a comma must be quoted')
  }
  if (!/^[\x20-\x7e]{1,191}$/.test(key)) throw invalid('a key has 1 to 191 printable ASCII characters')
  return key
}

/**
 * Returns what a body parser has made of the body. The parser has limited its size. For an upload with files, wholeBody
 * covers them and their fields, in the order of the names.
 */
async function parsedBody({ req, parsed }) {
  const body = parsed.rawBody ?? req.rawBody ?? parsed.body
  const parts = arrivals.get(req)?.parts
  const unavailable = what => new Error(`the content of an uploaded file is not available; use onced() before ${what}`)
  if (parsed.isMultipart?.() && typeof parsed.file === 'function') { // @fastify/multipart can pass files elsewhere.
    if (!parts) throw unavailable('the upload, as an onRequest hook')
    return { body: parts }
  }
  const files = Object.entries(parsed.file ? [parsed.file] : parsed.files ?? {}).flatMap(([field, value]) => {
    return [value].flat().filter(file => typeof file !== 'function').map(file => [file.fieldname ?? field, file])
  })
  if (files.length > 0) {
    const described = await Promise.all(files.map(([, file]) => describeFile(file)))
    if (described.includes(undefined) && !parts) throw unavailable('the upload')
    if (described.includes(undefined)) return { body: parts }
    return { body: [body, described], wholeBody: [body, files.map(([field], i) => [field, described[i]]).sort(byName)] }
  }
  if (body === undefined && (req.headers['content-length'] > 0 || req.headers['transfer-encoding'])) {
    throw new Error('the request body was consumed, but req.body does not contain it; use onced() before the parser')
  }
  const lacksFiles = !(body instanceof Uint8Array) && parts?.some(part => part.isFile)
  return { body, wholeBody: lacksFiles ? parts : undefined }
}

/**
 * Describes a file from multer, formidable, or express-fileupload by its content, because each upload has another name
 * on the disk. Returns undefined if the content has been sent elsewhere.
 */
async function describeFile(file) {
  const path = file.path || file.filepath || file.tempFilePath
  const content = path ? await readFile(path) : file.buffer ?? file.data
  if (!content) return undefined
  const digest = createHash('sha256').update(content).digest('hex')
  return [file.fieldname, file.originalname ?? file.originalFilename ?? file.name, digest]
}

/** @typedef {{ name: string, isFile: boolean, digest: string }} Part */

/** @type {WeakMap<http.IncomingMessage, { url: string, parts?: Part[] }>} */
const arrivals = new WeakMap() // requests with a key, as their clients sent them
const requestStarts = diagnostics.channel('http.server.request.start')
let notesAll = false // Requests without the header can have a key, too.

/**
 * Looks at requests before any middleware can rewrite their URL or consume their upload. HTTP/2 does not allow that.
 * @param {boolean} hasKeyFunction
 */
function noteArrivals(hasKeyFunction) {
  notesAll ||= hasKeyFunction
  if (!isFirstVisit(requestStarts)) return
  requestStarts.subscribe(({ request: req }) => {
    if (!notesAll && req.headers['idempotency-key'] === undefined) return
    const arrival = { url: req.url }
    arrivals.set(req, arrival)
    const boundary = boundaryOf(req)
    if (boundary) digestParts(req, boundary, parts => { arrival.parts = parts })
  })
}

/**
 * Returns the boundary of a multipart request, or undefined.
 * @param {http.IncomingMessage} req
 * @returns {string | undefined}
 */
function boundaryOf({ headers: { 'content-type': type = '' } }) {
  return /^\s*multipart\//i.test(type) ? parseMediaType(type)?.params.boundary : undefined
}

/**
 * Computes a digest of each part of a multipart body while it arrives, without keeping it. Calls done with the parts,
 * sorted by name, when the last one has ended, unless there are too many.
 * @param {http.IncomingMessage} req
 * @param {string} boundary
 * @param {(parts: Part[]) => void} done
 */
function digestParts(req, boundary, done) {
  const delimiter = `\r\n--${boundary}`
  const parts = []
  let hash = createHash('sha256')
  let head = '' // the beginning of the current part
  let rest = '\r\n' // what can be the beginning of a delimiter
  const add = text => {
    hash.update(text, 'latin1')
    head += text.slice(0, 4096 - head.length)
  }
  const read = chunk => {
    const sections = (rest + chunk.toString('latin1')).split(delimiter)
    const last = sections.pop()
    for (const section of sections) {
      add(section)
      const [headers] = head.split('\r\n\r\n', 1)
      const name = /;\s?name=("[^"]*"|[^;\r]*)/i.exec(headers)?.[1] ?? ''
      parts.push({ name, isFile: /;\s?filename/i.test(headers), digest: hash.digest('hex') })
      hash = createHash('sha256')
      head = ''
    }
    rest = last.slice(-delimiter.length)
    add(last.slice(0, last.length - rest.length))
    const isLast = parts.length > 0 && /^--(\s|$)/.test(head + rest)
    if (isLast) done(parts.sort((a, b) => byName([a.name], [b.name])))
    return isLast || parts.length > 10_000
  }
  const { push } = req
  let hasEnded = false
  req.push = chunk => {
    if (chunk && !hasEnded) hasEnded = read(chunk)
    return push.call(req, chunk)
  }
}

/** @type {WeakMap<http.IncomingMessage, Buffer>} the bodies that readAhead has put back */
const unread = new WeakMap()

/** @type {(req: http.IncomingMessage) => boolean} */
const isUnread = req => unread.get(req)?.length === req.readableLength && unread.has(req) && !req.readableEnded

/** @type {() => OncedError} */
const incompleteBody = () => new OncedError('invalid_request', 'the request body is incomplete', { retry: 'same_key' })

/** Returns the body, which remains available to later parsers, or undefined if a parser has consumed it. */
async function readBody(req, { maxRequest: max, mode }) {
  let bytes
  if (isUnread(req)) bytes = unread.get(req) // The middleware is used twice.
  else if (req.readableDidRead || req.readableEnded) return undefined
  else if (!(req.headers['content-length'] > max)) bytes = await (req.readAhead ?? readAhead)(req, max, mode === 'observe')
  if (bytes?.length <= max) {
    unread.set(req, bytes)
    return bytes
  }
  throw new OncedError('request_too_large', `the request body exceeds ${max} bytes`)
}

/**
 * Reads the body and puts it back, so that later parsers get it, too. It stops after max bytes, and then discards the
 * body unless keepsAll is set.
 */
function readAhead(req, max, keepsAll) {
  return new Promise((resolve, reject) => {
    const { length, ended } = req._readableState
    const chunks = length > 0 ? [req.read(length)] : [] // Without a size, newer versions return only the first chunk.
    let size = length
    const finish = () => {
      delete req.push
      const body = Buffer.concat(chunks)
      if (size > max && !keepsAll) req.resume() // The rest is discarded.
      else if (size > 0) req.unshift(body)
      resolve(body)
    }
    if (ended) return finish()
    // Node.js calls push with each part of the body, and then with null. Nothing may reach the stream before the end,
    // because an empty stream would emit 'end' before a parser listens.
    req.push = chunk => {
      if (chunk) size += chunks.push(chunk) && chunk.length
      if (!chunk || size > max) finish()
      return chunk ? true : req.push(null)
    }
    req.once('close', () => reject(incompleteBody()))
    req.read(0)
  })
}

// ---- pages.cjs ------------------------------------------------------------------------------------------------------
//
// Pages for browsers.
//
// The Go package errorpage is the reference. An earlier request with the same key may have run, so no page says that
// nothing happened.

/** @type {(req: http.IncomingMessage) => boolean} whether a browser shows the response as a page */
function isNavigation(req) {
  const [mode] = headerLines(req, 'sec-fetch-mode') // Browsers send it only over HTTPS and to localhost.
  return mode ? mode === 'navigate' : /^text\/html,application\/xhtml\+xml/.test(headerLines(req, 'accept')[0])
}

const nextSteps = {
  reload: 'Wait a moment, then reload this page. If your browser asks to send a form again, allow it. Do not start over.',
  checkFirst: 'If you have tried this before, check whether it went through before you start over.',
  contact: 'Do not start over until you have checked your account or contacted us.',
}

/** [code, advice, or both, title, what has happened, next step]. The first match applies, and the last row matches all. */
const pageTexts = [
  ['idempotency_conflict', 'This form was already sent',
    'It was first sent with different details, and that request may have gone through. Your changes were not applied.', nextSteps.contact],
  ['key_expired', 'This form was already sent',
    'That request may have gone through, but its result is no longer available.', nextSteps.contact],
  ['response_not_kept', 'This request was already sent',
    'Your request was processed, but we cannot show its result again.', nextSteps.contact],
  ['guard_already_done', 'This has already been done',
    'An earlier request for the same thing was processed, so we did not process it again.', nextSteps.contact],
  ['guard_in_progress same_key', 'We are still working on an earlier request',
    'It is for the same thing, so this one has to wait.', nextSteps.reload],
  ['guard_outcome_unknown same_key', 'We could not confirm an earlier request yet',
    'It was for the same thing, and may have gone through.', nextSteps.reload],
  ['guard_outcome_unknown', 'We could not confirm an earlier request',
    'It was for the same thing, and may have gone through.', nextSteps.contact],
  ['stop', 'We could not confirm your request', 'It may have gone through.', nextSteps.contact],
  ['outcome_unknown', 'We could not confirm your request yet', 'It may have gone through.', nextSteps.reload],
  ['request_in_progress', 'We are still working on your request', 'It is taking longer than usual.', nextSteps.reload],
  ['same_key', 'Please try again in a moment', 'We cannot complete your request right now.', nextSteps.reload],
  ['unauthenticated', 'Please sign in', 'You are not signed in, or your session has ended.', nextSteps.checkFirst],
  ['request_too_large', 'This form is too large',
    'Go back, and choose smaller files or enter less text.', nextSteps.checkFirst],
  ['', 'We could not accept this request', 'The page that sent it may be out of date.', nextSteps.checkFirst],
]

/** @type {(req: http.IncomingMessage) => string} returns the page that sent a request, or "/"; it never leads to another host */
function backLink(req) {
  const [, host, path] = /^https?:\/\/([^/]+)(\/[\w%?~-][!-~]*)$/.exec(headerLines(req, 'referer')[0]) ?? []
  return ['host', ':authority'].some(name => headerLines(req, name).includes(host)) ? path : '/'
}

/** @type {(error: OncedError, req: http.IncomingMessage) => string} */
function pageOf({ code, retry, detail }, req) {
  const [, title, what, next] = pageTexts.find(([name]) => [code, retry, `${code} ${retry}`, ''].includes(name))
  const entities = { '<': '&lt;', '>': '&gt;', '&': '&amp;', "'": '&#39;', '"': '&#34;' }
  const escape = (/** @type {unknown} */ text) => String(text).replace(/[<>&'"]/g, sign => entities[sign])
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>${title}</title>
<style>
body { font: 1.125rem/1.5 system-ui, sans-serif; max-width: 34rem; margin: 12vh auto; padding: 0 1.25rem; overflow-wrap: anywhere }
h1 { font-size: 1.625rem; line-height: 1.25 }
footer { margin-top: 2.5rem; border-top: 1px solid #8886; font-size: .8125rem; opacity: .7 }
</style>
<main>
<h1>${title}</h1>
<p>${what}</p>
<p>${next}</p>
<p><a href="${escape(backLink(req))}">Back to the website</a></p>
</main>
<footer>
<p>Details for support: <code>${code}</code>: ${escape(detail)}</p>
<p></p>
</footer>
</html>
`
}

// ---- responses.cjs --------------------------------------------------------------------------------------------------
//
// Responses.
//
// Headers are objects with names in lower case, as in res.getHeaders(). The API has an array of lines.

/** Returns the outcome of a handler from its status, and from the header Onced-Outcome if it is set. */
function outcomeOf(status, report) {
  if (String(report) === 'declined') return 'executed' // Its response is the result.
  if (report !== undefined) return ['executed', 'not-executed'].includes(String(report)) ? String(report) : 'unknown'
  if ([401, 421, 425, 429, 307, 308].includes(status)) return 'not-executed'
  return status === 408 || status >= 500 ? 'unknown' : 'executed'
}

/** Reports whether clients would take a response for the final result, although the operation may have happened. */
function misleads(status, outcome, mayHaveRunBefore) {
  return status < 500 && (outcome === 'unknown' || outcome === 'not-executed' && mayHaveRunBefore && status >= 400)
}

/** Returns the headers that say whether a response is a replay, and how long it is stored. */
function markers(replayed, expires) {
  return { 'idempotency-replayed': String(replayed), ...expires && { 'idempotency-expires': expires } }
}

/** Returns the response to a duplicate of a completed operation. */
async function replay({ response, expires_at: expires }, req, settings) {
  const { status } = response
  if (response.body_omitted) {
    const detail = `the operation is done (status ${status}), but its response was not kept`
    const mark = passedMark(codes.response_not_kept[0], declines(response) ? undefined : 'executed')
    return problem(new OncedError('response_not_kept', detail), req, { ...mark, ...markers(true, expires) })
  }
  const headers = {}
  for (const [name, value] of response.headers ?? []) { // Earlier middleware expects a single value to be a string.
    const lower = name.toLowerCase()
    headers[lower] = Object.hasOwn(headers, lower) ? [headers[lower], value].flat() : value
  }
  const all = { ...replayable(headers, settings), ...passedMark(status, headers['onced-outcome']), ...markers(true, expires) }
  const body = bytesOf(response)
  const decoded = await decodeFor(req, headers['content-encoding'], body)
  if (!decoded) return { status, headers: all, body }
  return { status, headers: omit(all, ['content-encoding', 'content-digest', 'repr-digest']), body: decoded }
}

/** The function of zlib that removes each content coding. Older versions of Node.js lack the one for zstd. */
const decoders = {
  gzip: 'gunzip', 'x-gzip': 'gunzip', deflate: 'inflate', br: 'brotliDecompress', zstd: 'zstdDecompress',
}

/**
 * Decompresses a stored body if the retry does not accept its codings. Returns undefined if the body must be sent as
 * it is: if the retry accepts it, or if it is invalid or too large. The status still says what happened.
 * @param {http.IncomingMessage} req
 * @param {string | string[] | undefined} lines of the header Content-Encoding
 * @param {Buffer} body
 * @returns {Promise<Buffer | undefined>}
 */
async function decodeFor(req, lines, body) {
  const listOf = (values = '') => String(values).toLowerCase().match(/[^,]+/g)?.map(item => item.trim()) ?? []
  const accepted = new Map(listOf(headerLines(req, 'accept-encoding')).map(item => {
    return [item.split(';')[0].trim(), !/;\s*q=0(\.0*)?$/.test(item)]
  }))
  const codings = listOf(lines).filter(coding => coding !== 'identity')
  if (codings.every(coding => accepted.get(coding) ?? accepted.get('*'))) return
  try {
    for (const coding of codings.reverse()) {
      body = await promisify(zlib[decoders[coding]])(body, { maxOutputLength: maxDecoded })
    }
    return body
  } catch {
    return undefined
  }
}

/** Returns the headers that a replay includes. */
function replayable(headers, { keepHeaders }) {
  const keep = keepHeaders.map(name => name.toLowerCase())
  // Next.js copies the cookies of a response into x-middleware-set-cookie.
  const personal = ['set-cookie', 'x-middleware-set-cookie', 'www-authenticate', 'date']
  return omit(endToEnd(headers), personal.filter(name => !keep.includes(name)))
}

/** Returns the headers that are meant for the client, not for one connection or for onced. */
function endToEnd(headers) {
  const named = String(headers.connection ?? '').toLowerCase().split(/[\s,]+/)
  return omit(headers, [...named, 'connection', 'proxy-connection', 'keep-alive', 'te', 'trailer', 'transfer-encoding',
    'upgrade', 'proxy-authenticate', 'proxy-authorization', 'content-length', 'onced-outcome'])
}

/** @type {(object: any, names: string[]) => Record<string, any>} */
function omit(object, names) {
  const rest = {}
  for (const name of Object.keys(object)) if (!names.includes(name)) rest[name] = object[name]
  return rest
}

/** Clients cannot do anything about the service's problems with the cluster, and must not see their details. */
const isClusterProblem = ({ fromNode, code }) => fromNode && ['unauthenticated', 'forbidden', 'invalid_request', 'unavailable'].includes(code)

/**
 * Returns the standard Response for an error of onced, also from another copy of this file. Throws any other error.
 * @param {any} error
 * @returns {Response}
 */
function errorResponse(error) {
  if (error?.name !== 'OncedError' || !Object.hasOwn(codes, error.code)) throw error
  if (isClusterProblem(error)) {
    if (shouldLog(error)) console.error('onced: a request has failed:', String(error))
    error = new OncedError('unavailable', 'the request could not be confirmed; send it again with the same key', { retry_after: error.retryAfter })
  }
  const { body, ...init } = problem(error)
  const handler = throwers.get(error) ?? frames.getStore()
  if (handler?.mayHaveEffect) { // Only the handler can say that nothing has happened.
    delete init.headers['onced-outcome']
    handler.statuses.add(init.status)
    handler.lastError = error
  }
  return new Response(body, init)
}

/** Returns the response for an error before the handler has started. */
function refusal(error, req, log) {
  if (error instanceof OncedError && !isClusterProblem(error)) return problem(error, req)
  if (shouldLog(error)) log.error('onced: a request was refused because its key could not be reserved:', error)
  const detail = 'the idempotency key could not be reserved, so nothing was started'
  return problem(new OncedError('unavailable', detail, { retry_after: error?.retryAfter }), req)
}

/** Returns the response for an error: JSON or, for a browser, a page. */
function problem(error, req, headers = {}) {
  const { code, detail, status, retry } = error
  const seconds = Math.ceil(error.retryAfter ?? 0) || (code === 'unavailable' ? 1 : undefined)
  const body = { type: `/problems/${code}`, title: codes[code][2], status, detail, code, retry, retry_after: seconds }
  headers = { 'content-type': 'application/problem+json', 'cache-control': 'no-store', ...headers }
  if (seconds) headers['retry-after'] = String(seconds)
  if (code === 'unauthenticated') headers['www-authenticate'] = 'Bearer'
  // A gateway in front of the service must not store these errors as results.
  if (status === 409 && ['request_in_progress', 'outcome_unknown', 'operation_pending'].includes(code)) headers['onced-outcome'] = 'unknown'
  if (isGuardCode(code)) headers['onced-outcome'] = 'not-executed'
  if (!req || !isNavigation(req)) return { status, headers, body: Buffer.from(JSON.stringify(body)) }
  return { status, headers: { ...headers, 'content-type': 'text/html; charset=utf-8' }, body: Buffer.from(pageOf(error, req)) }
}

/** Sends a response instead of the handler. */
function answer({ res, headers }, response) {
  respond(res, { ...response, headers: { ...headers, ...response.headers } })
}

/** Sends a complete response. Its headers replace those that are already set. */
function respond(res, { status, reason = http.STATUS_CODES[status], headers, body }, { writeHead, end } = res) {
  if (res.destroyed || res.headersSent) return
  const hasBody = status !== 204 && status !== 304
  setHeaders(res, Object.assign({}, headers, hasBody && { 'content-length': body.length }))
  if (res.req?.httpVersionMajor === 2) writeHead.call(res, status) // HTTP/2 has no reasons.
  else writeHead.call(res, status, reason)
  end.call(res, hasBody ? body : undefined)
}

function setHeaders(res, headers) {
  for (const name of res.getHeaderNames()) if (!(name in headers) && name !== 'connection') res.removeHeader(name)
  for (const [name, value] of Object.entries(headers)) {
    if (String(res.getHeader(name)) !== String(value)) res.setHeader(titleCase(name), value)
  }
}

/**
 * Returns the names and values in the last argument of res.writeHead.
 * @param {any} headers an object, [name, value, name, value, ...], or [[name, value], ...]
 * @returns {[string, unknown][]}
 */
function headerEntries(headers) {
  if (!Array.isArray(headers)) return Object.entries(headers ?? {})
  const grouped = {}
  const list = headers.flat()
  for (let i = 0; i < list.length; i += 2) (grouped[list[i]] ??= []).push(list[i + 1])
  return Object.entries(grouped)
}

/**
 * Returns the headers that are stored. Those that were set before the handler belong to each request.
 * @param {object} headers
 * @param {{ headers: object }} call
 * @param {object} settings
 * @returns {object}
 */
function storedHeaders(headers, call, settings) {
  const inherited = Object.keys(headers).filter(name => String(call.headers[name]) === String(headers[name]))
  return omit(replayable(headers, settings), inherited)
}

// ---- failures.cjs ---------------------------------------------------------------------------------------------------
//
// A standard Response that says that its function has failed. It is treated like a thrown error, so it is never stored.

/** @import { Frame } from './nesting.cjs' */

/** @type {WeakMap<object, { frame: Frame, response: Response }>} what each error of checkResponse stands for */
const failedResponses = new WeakMap()

/**
 * Returns the outcome of a function that has returned a Response. Only its own Onced-Outcome says that nothing has happened.
 * A status, or the header of another service, can follow an effect.
 * @param {Response} response
 * @param {Frame} frame of the function
 * @returns {string}
 */
function outcomeOfResponse({ status, headers, url }, frame) {
  const report = headers.get('onced-outcome')
  const isFetched = Boolean(url)
  if (report === 'not-executed' && isFetched) return 'unknown'
  if (report !== null) return outcomeOf(status, report)
  if (status >= 200 && status < 400) return 'executed'
  const mayBeRunning = isFetched && status === 409
  const isResult = status >= 400 && outcomeOf(status) === 'executed' && !mayBeRunning && !frame.statuses.has(status)
  return isResult ? 'executed' : 'unknown'
}

/** @type {(value: unknown, frame: Frame) => unknown} returns the result of a function, unless it is a failure */
function checkResponse(value, frame) {
  if (!isResponse(value)) return value
  const outcome = outcomeOfResponse(value, frame)
  if (outcome === 'executed') return value
  const Failure = outcome === 'not-executed' ? NotExecuted : Error
  const error = new Failure(`the function returned a Response with the status ${value.status}`, { cause: value })
  failedResponses.set(error, { frame, response: value })
  throw error
}

/**
 * Returns the Response that checkResponse has replaced with an error, and throws any other error. The Response loses its
 * Onced-Outcome, which says nothing about the code around the call.
 * @param {any} error
 * @param {Frame} frame of the function
 * @returns {Response}
 */
function failedResponse(error, frame) {
  const failure = failedResponses.get(error)
  if (failure?.frame !== frame) throw error
  const { response, response: { status, statusText } } = failure
  noteStatus(status)
  if (!response.url && response.headers.get('onced-outcome') !== 'not-executed') return response
  const headers = new Headers(headersOf(response))
  if (!response.url) headers.delete('onced-outcome')
  return new Response(response.bodyUsed ? null : response.body, { status, statusText, headers })
}

// ---- results.cjs ----------------------------------------------------------------------------------------------------
//
// The results of Client.once.
//
// The body is plain JSON, which every client can read. The header Onced-Types says which of its values stand for other
// types. It is "js1:" and compressed JSON: a list of [distance, type, names], where distance counts the values since
// the previous entry, in the order of the body, and names are the members of an object that are undefined. The header
// is "none" if the result could not be encoded.
//
// With the header Onced-Thrown, the function has thrown a redirect. The result is its Response, or its digest in Next.js.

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

// ---- tags.cjs -------------------------------------------------------------------------------------------------------
//
// Tags.
//
// The rule for a fingerprint cannot change, because services of two releases must replay each other's records. Where it
// misses a difference, such as the prefix of a mounted Koa application, a second fingerprint covers the whole request.
// Its beginning is the tag, which is stored at the end of the record's owner. If a record has another tag than the
// request, that is a conflict. If it has the same one, the request is a retry (spec §3.6).

/**
 * Returns the tag of a fingerprint.
 * @param {string} content
 * @returns {string}
 */
const tagOf = content => '~' + content.slice('f1:'.length).slice(0, 22)

/**
 * Returns the fingerprint and the tag for the request of Client.once.
 * @param {unknown} request
 * @param {boolean} [isPlain] whether isPlainJSON accepts it
 * @returns {{ fingerprint: string, tag: string, needsTag: boolean }}
 */
function identifyValue(request, isPlain) {
  const fields = { method: '', path: '', query: '', types: ['application/json'] }
  const digest = text => fingerprint({ ...fields, body: Buffer.from(text), plain: isPlain && request })
  const encode = types => JSON.stringify(request, (_, value) => {
    const type = extraTypeOf(value)
    if (!types.includes(type)) return value
    const items = ['Map', 'Set'].includes(type) && Array.from(value, item => identifyValue([item]).tag).sort()
    return { ['\0' + type]: items || String(value) }
  })
  const text = isPlain ? JSON.stringify(request) : encode(['BigInt'])
  const wholeText = isPlain ? text : encode(['BigInt', 'Map', 'Set', 'NaN', 'Infinity', '-Infinity'])
  const content = digest(text)
  const tag = tagOf(wholeText === text ? content : digest(wholeText))
  const needsTag = request !== null && /\{\}|null/.test(text) // JSON turns the other types into these values.
  return { fingerprint: content, tag, needsTag }
}

/** @type {(id: import('./types.cjs').Identity, owner?: string) => boolean} whether a record with the same fingerprint is for another request */
const hasOtherTag = (id, owner = '') => Boolean(id.needsTag) && /~[\w-]{22}$/.test(owner) && !owner.endsWith(id.tag)

// ---- unknown.cjs ----------------------------------------------------------------------------------------------------
//
// Calls onUnknown.

/** @import { Backend, Settings, UnknownEvent } from './types.cjs' */

/** @type {Set<string>} the attempts that a callback already knows */
const announced = new Set()

/**
 * Calls onUnknown, unless this process has done so for the same attempt. It does not wait for the callback.
 * @param {{ client: Backend, settings: Settings }} operation
 * @param {UnknownEvent} event
 * @param {number | undefined} token of the attempt, whose number starts again after a release
 */
function announceUnknown({ client, settings }, event, token) {
  const { onUnknown = client.onUnknown, log = client.log } = settings
  if (!onUnknown) return
  const id = JSON.stringify([client.realm, event.account, event.scope, event.key, event.step, token])
  if (announced.has(id)) return
  addBounded(announced, id)
  Promise.try(onUnknown, event).catch(error => log.error('onced: onUnknown failed:', error))
}

// ---- call.cjs -------------------------------------------------------------------------------------------------------
//
// A call is a request as the middleware sees it, in any framework.

/** Returns the parts of a request that differ between the frameworks. headers are those of earlier middleware. */
function adapt(request, response, next) {
  if (typeof response === 'function') { // Koa: (ctx, next)
    const { req, res, request: parsed, _matchedRoute: route, path, originalUrl: url } = request
    const [wholePath] = splitURL(url)
    const prefix = wholePath.endsWith(path) ? wholePath.slice(0, -path.length) : request.mountPath
    const headers = res.getHeaders()
    return { framework: 'koa', request, req, res, parsed, url, prefix, route, headers, next: response }
  }
  const call = { request, parsed: request, headers: response.getHeaders(), next }
  if (response.raw) {
    const { raw: req, routeOptions, server: fastify } = request
    const parts = { req, res: response.raw, reply: response, route: routeOptions?.url, server: fastify?.server }
    return Object.assign(call, parts, { framework: 'fastify' })
  }
  const parts = { req: request, res: response, prefix: request.baseUrl, route: request.route?.path }
  return Object.assign(call, parts, { framework: request.originalUrl ? 'express' : 'none' })
}

/** @type {(call: any) => string} It leaves out the prefix, which contains the values of its parameters. */
const routeName = ({ req, prefix, route }) => `${req.method} ${typeof route === 'string' ? (prefix ? '*' : '') + route : '*'}`

/** @type {WeakMap<http.IncomingMessage, Operation[]>} those that run for a request */
const protectors = new WeakMap()

/** @type {(req: http.IncomingMessage, id: { key: string, account?: string }, scope: string) => boolean} */
const isProtected = (req, { key, account }, scope) => (protectors.get(req) ?? []).some(({ id, options }) => {
  return id.key === key && id.account === account && options.scope === scope
})

/** @type {(call: any) => import('node:net').Server | undefined} */
const serverOf = call => call.server ?? call.req.socket?.server

/**
 * Makes the server of a call wait for its operation before it closes. A standard Request names no server, so all servers wait.
 * @type {(call: any, operation: Operation) => void}
 */
function delayShutdown(call, operation) {
  if (!call.isStandard) return delayClose(serverOf(call), operation)
  joinShutdown()
  trackCall({ owners: new WeakSet(), timeout: operation.settings.timeout, warn() {} }, operation.stopped)
}

/**
 * Reports whether the client has disconnected.
 * @param {http.IncomingMessage} req
 * @returns {boolean}
 */
const hasLeft = ({ socket, aborted }) => Boolean(aborted || socket?.destroyed || socket?.writableEnded)

/** @type {(req: http.IncomingMessage) => boolean} */
const isSafe = req => ['GET', 'HEAD', 'OPTIONS', 'TRACE'].includes(req.method)

/** @type {(res: { statusCode: number }) => boolean} */
const isAccepted = ({ statusCode }) => statusCode < 300 || statusCode === 303

/**
 * PUT and DELETE requests can be repeated by definition, so they do not need a key. With a guard, every request does.
 * @type {(call: { req: http.IncomingMessage, match?: any }, settings: { optional: boolean }) => boolean}
 */
const needsKey = ({ req, match }, { optional }) => match?.rule.isGuarded || ['POST', 'PATCH'].includes(req.method) && !optional

// ---- unmatched.cjs --------------------------------------------------------------------------------------------------
//
// Notices a write request with a key that the application has accepted, although nothing has protected it.
//
// Such a request never reaches a middleware, so Node.js's diagnostics channel shows it instead. Two things are in doubt,
// and are left out. A call of once can derive its key in any way, so it counts for all requests that are in progress. And
// if onced is at work elsewhere in the process, a server on which no middleware has run can be a proxy or a provider.

/** @import { IncomingMessage, ServerResponse } from 'node:http' */
/** @import { Server } from 'node:net' */
/** @import { PatternCheck } from './patterns.cjs' */
/** @import { Warnings } from './warnings.cjs' */

/**
 * What is protected. All copies of this client in a process share it, so its fields must stay as they are.
 * @type {{ requests: WeakSet<object>, servers: Set<Server>, calls: number, running: number }}
 */
const protection = /** @type {any} */ (globalThis)[Symbol.for('onced.protection')] ??= {
  requests: new WeakSet(), // those that have reached a middleware, or are already counted
  servers: new Set(), // the open ones on which a middleware has run
  calls: 0, // of once, of named operations, and of reserve by the application
  running: 0, // of these calls
}

/** The option that distinguishes the reserve of an Operation from that of the application. */
const byOperation = Symbol.for('onced.operation')

/** @type {Set<UnmatchedCheck>} those of the open middlewares */
const unmatchedChecks = new Set()
const maxChecks = 1000 // A program can create a middleware for each request, and never close it.

/** UnmatchedCheck reports the unprotected requests of the process for a middleware, until that is closed. */
class UnmatchedCheck {
  /** @type {WeakSet<Server>} those on which the middleware has run */
  servers = new WeakSet()

  /**
   * @param {PatternCheck} patterns
   * @param {Warnings} warnings
   */
  constructor(patterns, warnings) {
    this.patterns = patterns
    this.warnings = warnings
    if (unmatchedChecks.size === 0) requestStarts.subscribe(followRequest)
    if (unmatchedChecks.size < maxChecks) unmatchedChecks.add(this)
  }

  /** @param {any} call the result of adapt */
  note({ req, server: injectedInto, isStandard }) {
    if (isStandard) return noteCall() // Its request of node:http is not known.
    protection.requests.add(req)
    const server = req.socket?.server ?? injectedInto
    if (!server?.once) return
    if (!protection.servers.has(server)) server.once('close', () => protection.servers.delete(server))
    protection.servers.add(server)
    this.servers.add(server)
  }

  close() {
    if (unmatchedChecks.delete(this) && unmatchedChecks.size === 0) requestStarts.unsubscribe(followRequest)
  }
}

/** @param {unknown} message */
function followRequest(message) {
  const { request: req, response: res, server } = /** @type {{ request: IncomingMessage, response: ServerResponse, server: Server }} */ (message)
  const { method = '', url = '', headers } = req // Routers change them.
  if (isSafe(req) || !headers['idempotency-key'] || headers['onced-token']) return
  const { calls, running } = protection
  res.once('finish', () => {
    // An older copy of this client, or a gateway behind a proxy, shows itself only in the response.
    if (protection.requests.has(req) || !isAccepted(res) || res.hasHeader('idempotency-replayed')) return
    if (protection.calls > calls || !protection.servers.has(server) && (protection.servers.size > 0 || running > 0)) return
    protection.requests.add(req)
    const [path] = splitURL(url)
    const checks = [...unmatchedChecks]
    try {
      for (const { patterns } of checks) patterns.noteUnmatched(method, path)
      const reporter = checks.find(({ servers }) => servers.has(server)) ?? checks.at(-1)
      reporter?.warnings.countUnmatched(method, path)
    } catch {
      // The log has failed, which must not end the process.
    }
  })
}

/** Notes a call that can protect any request that is in progress. */
function noteCall() {
  protection.calls++
}

/** @type {<T>(run: () => Promise<T>) => Promise<T>} runs such a call, which can send requests to another server of the process */
async function runCall(run) {
  noteCall()
  protection.running++
  try {
    return await run()
  } finally {
    protection.running--
  }
}

// ---- operation.cjs --------------------------------------------------------------------------------------------------
//
// Steps 2 and 4 of a protected request: reserves its key, and records its outcome.

/** These refusals mean that the caller no longer holds its reservation. */
const lostCodes = ['stale_token', 'already_completed', 'outcome_unknown']

/** After these refusals, the outcome cannot be stored. A reserve gets stale_token only for a step or a resume. */
const finalCodes = [
  'request_in_progress', 'idempotency_conflict', 'key_expired', 'outcome_unknown', 'stale_token', 'guard_already_done',
]

/** The nodes count this reason as a crash. */
const processEnded = { outcome: 'unknown', reason: 'the process ended before the operation' }

/** @type {(name: string, fn: any, options?: unknown) => Promise<unknown>} */
const stepWithoutSteps = async () => {
  throw new TypeError('onced: step requires an operation with steps; set the option steps: true')
}

/** Operation reserves a key, renews the lease, and records the outcome. */
class Operation {
  token = 0 // 0 while there is no reservation
  attempt = 0
  frame = new Frame() // of its function or handler
  wouldRefuse = '' // the refusal of a guard that the reserve has ignored
  #ignoresGuards = false // The operation runs in any case, or has already run.
  seed = '' // of the keys of its steps
  /** @type {object | undefined} what its reserves have in addition */
  fields
  /** @type {string[]} the steps that earlier attempts have begun */
  earlierSteps = []
  /** @type {import('./types.cjs').KeyRecord | undefined} the node's response to the outcome */
  lastRecord
  unstarted = { outcome: 'not-executed' } // how it ends if the process exits between its reserve and its start
  #owner // of the reservation
  #onStop
  stopped = new Promise(resolve => { this.#onStop = resolve }) // when nothing is left to record
  #leaseEnds = 0 // in the cluster's time
  #granted = 0 // when the last successful reserve or renew was sent, in this process's time
  #expired = false // The lease had ended before it was renewed.
  #ending // how the operation ended
  #recording // the result of the last call of record
  #timer // of the next renewal
  #lost = new AbortController()

  /**
   * @param {import('./types.cjs').Backend} client
   * @param {import('./types.cjs').Settings} settings
   * @param {import('./types.cjs').Identity} id
   */
  constructor(client, settings, id) {
    this.client = client
    this.settings = settings
    this.id = id
    this.options = { account: id.account, scope: settings.scope } // of all calls
    this.#changeOwner()
  }

  #changeOwner() {
    this.#owner = randomUUID() + this.id.tag
  }

  /** Step 2. Returns the stored response of a duplicate, or undefined if the operation can start now. */
  async reserve(wait = this.settings.wait) {
    const { lease } = this.settings
    const refuseIfStopping = () => {
      if (!shutdown.isStopping() || this.fields?.step) return // A running operation can finish its steps.
      throw new OncedError('unavailable', 'the service is shutting down; nothing was started')
    }
    try {
      refuseIfStopping()
      shutdown.begin(this)
      const granted = await this.#reserveAndAnswer(wait)
      if (granted.replayed) {
        this.stop()
        return granted
      }
      // Others may conclude that an operation never happened if it does not start soon after its last renewal.
      const isRecent = () => performance.now() - this.#granted < Math.min(lease, maxGrantAge)
      for (let i = 0; i < 5 && !isRecent() && !this.#expired; i++) await this.#renew()
      if (!isRecent() || this.#expired) throw new Error('the lease may have ended before the operation could start')
      refuseIfStopping()
    } catch (error) {
      if (!this.token) {
        if (error.code === 'outcome_unknown' && error.record) {
          const { attempt, token, unknown_reason: reason } = error.record
          this.announce({ attempt, token, reason: reason || 'the lease ended before the operation' })
        }
        this.stop()
        throw error
      }
      throw await this.abandon(error)
    }
    this.#ending = processEnded
    this.#renewAfter(Math.min(lease / 3, (this.#granted + lease - performance.now()) / 2))
  }

  /** @type {(cause: any) => Promise<unknown>} gives up a reservation before the start, and returns the error for the caller */
  async abandon(cause) {
    this.record({ outcome: 'not-executed' })
    if (cause.detail?.endsWith('nothing was started')) return cause
    return new OncedError('unavailable', `nothing was started: ${cause.message}`)
  }

  /**
   * Step 2 of an operation that runs in any case, so that the age of its reservation does not matter. Returns whether
   * it has one. If not, the operation was completed before. After an error, the caller tries again or calls stop.
   * @param {number} wait
   * @param {import('./types.cjs').PaymentField} [pays] the result of Payment.observe
   * @returns {Promise<boolean>}
   */
  async claim(wait, pays) {
    shutdown.begin(this)
    this.#ignoresGuards = true
    this.#changeOwner() // A reserve that fails can cancel its owner.
    this.#ending = processEnded
    if (!(await this.#reserve(wait, { pays })).replayed) this.#renewAfter(this.settings.lease / 3)
    return this.token > 0
  }

  /** Returns what the operation itself can use. */
  reservation() {
    const { id: { key }, token, attempt } = this
    return { key, token, attempt, signal: this.#lost.signal, step: stepWithoutSteps }
  }

  /** @returns {boolean} whether something may have happened even if this attempt says that nothing has */
  get mayHaveRunBefore() {
    return this.settings.onLapse === 'retry' && this.attempt > 1
  }

  /** @returns {boolean} whether a retry can settle an unknown outcome, or resume the operation */
  get canRecover() {
    return Boolean(this.settings.lookup || this.settings.steps || this.id.payment)
  }

  /** @type {(result?: { refusal?: any }) => boolean} reports whether a retry can find out more, given the result of record */
  canChange(result) {
    const { code, retry } = result?.refusal ?? {}
    if (code === 'outcome_unknown' && retry === 'stop') return false
    return !result || this.canRecover || this.settings.onLapse === 'retry' || retry === 'same_key'
  }

  /** @type {(response: import('./types.cjs').StoredResponse) => unknown} returns the result that another attempt has stored */
  replay(response) {
    return resultOf(response)
  }

  /** @type {(error: unknown) => string} returns what the record says about an error of the function */
  reasonOf(error) {
    return String(error).slice(0, 200)
  }

  /** Tells the operation that its timeout has passed. */
  expire() {
    this.#lost.abort(new DOMException(`the operation took more than ${this.settings.timeout} ms`, 'TimeoutError'))
  }

  /** @type {(limit?: number) => Promise<import('./steps.cjs').Stop | undefined> | undefined} see SteppedOperation */
  endSteps() {}

  /** @param {{ attempt: number, token?: number, reason: string }} unknown an attempt with an unknown outcome */
  announce({ attempt, token, reason }) {
    announceUnknown(this, { key: this.id.key, ...this.options, attempt, reason }, token)
  }

  /**
   * Step 4. Sends the outcome to the cluster until it is accepted or refused. The result says whether it is recorded.
   * If not, other is the response that another attempt has stored, and refusal is why the key is not available.
   * @returns {Promise<{ recorded?: boolean, expires_at?: string, other?: any, refusal?: any }>}
   */
  record(ending) {
    shutdown.begin(this)
    this.#ending = ending
    this.#recording = this.#recordAfter(this.#recording, ending)
    return this.#recording
  }

  async #recordAfter(earlier, ending) {
    try {
      await earlier
      const result = await this.#record(ending)
      if (ending.outcome === 'unknown' && !result.refusal && this.settings.onLapse !== 'retry') {
        this.announce({ attempt: this.attempt, token: this.token, reason: ending.reason })
      }
      return result
    } finally {
      if (this.#ending === ending) this.stop()
    }
  }

  /** Notes that nothing is left to record. */
  stop() {
    this.#ending = undefined
    clearTimeout(this.#timer)
    this.#onStop()
    shutdown.end(this)
  }

  async #record(ending) {
    const { client, id: { key }, options } = this
    const deadline = performance.now() + recordTimeout
    for (let delay = 20; performance.now() < deadline; delay = Math.min(2 * delay, 2000)) {
      try {
        if (!this.token) { // The reservation was lost. Reserve the key again, only to store the response.
          this.#ignoresGuards = true
          this.#changeOwner()
          const granted = await this.#reserve(0, this.fields?.step && { pays: null }) // A payment that has run needs no permission.
          if (granted.replayed) return { other: granted }
        }
        this.lastRecord = ending.outcome === 'not-executed'
          ? await client.release(key, this.token, options)
          : await client.complete(key, this.token, ending.outcome === 'executed' ? ending.response : ending, options)
        return { recorded: true, expires_at: this.lastRecord.expires_at }
      } catch (error) {
        client.log.warn(`onced: recording the outcome of an operation failed: ${error}`)
        const result = this.#afterRefusal(error, ending)
        if (result) return result
        await sleep(delay)
      }
    }
    client.log.error('onced: the outcome of an operation could not be stored')
    return {}
  }

  /** Returns the final result, or undefined if the outcome must be sent again. */
  #afterRefusal(error, ending) {
    const isExecuted = ending.outcome === 'executed'
    if (isExecuted && ['response_too_large', 'invalid_request'].includes(error.code)) {
      ending.response = shorten(ending.response) ?? ending.response
    } else if (this.token && lostCodes.includes(error.code)) {
      if (!isExecuted || this.settings.steps) return { refusal: error } // With steps, a reserve would take over.
      this.token = 0
    } else if (error.code === 'outcome_unknown' && error.record && error.record.step?.name === this.fields?.step?.name) {
      this.token = error.record.token // Another attempt has an unknown outcome. The outcome of this one is known.
    } else if (finalCodes.includes(error.code)) {
      return { refusal: error }
    }
  }

  /** Reserves the key, and answers the questions about it and about its order. */
  #reserveAndAnswer(wait) {
    const { settings, id: { payment } } = this
    if (!settings.lookup && !payment) return this.#reserve(wait)
    const call = (wait, fields) => {
      this.#changeOwner()
      return this.#reserve(wait, fields)
    }
    // An answer needs the fingerprint that got its question, because a conflict would use it up.
    const reserve = (wait, lookup) => payment
      ? payment.reserve(wait, (wait, pays, asked) => call(wait, { lookup, pays, fingerprint: asked?.fingerprint }))
      : call(wait, { lookup })
    return settings.lookup ? settings.lookup.reserve(this.client, this.options, wait, reserve) : reserve(wait)
  }

  async #reserve(wait, { lookup, pays = this.id.payment?.field, fingerprint = this.id.fingerprint } = {}) {
    const { client, id, settings: { lease, retention, tombstone, onLapse, timeout } } = this
    const { key, route, request, subject } = id
    const sent = performance.now()
    let granted
    try {
      granted = await client.reserve(key, {
        account: this.options.account, scope: this.options.scope, owner: this.#owner, fingerprint, route, request,
        lease, retention, tombstone, onLapse, timeout, wait, lookup, pays: pays ?? undefined,
        observeGuards: (subject || pays) && this.#ignoresGuards || undefined,
        [byOperation]: true, ...this.fields, ...subject, // V8 adds the properties after these more slowly.
      })
    } catch (error) {
      const { code, record } = error
      if (code === 'stale_token' && !this.fields?.step && !this.fields?.operation?.resume) { // See section 3.7 of the specification.
        throw new OncedError('unavailable', 'the reservation ended before it arrived; send the request again with the same key', { retry_after: 1 })
      }
      if (['request_in_progress', 'outcome_unknown'].includes(code)) this.#compareTags(record)
      if (code !== 'idempotency_conflict' || !id.tag || !record) throw error
      const isRetry = record.owner?.endsWith(id.tag) || record.fingerprint === id.parsedFingerprint?.()
      // If the fingerprints are equal, the values of a guard differ.
      if (!isRetry || fingerprint !== id.fingerprint || record.fingerprint === fingerprint) throw error
      // The request is the same. A parser has changed one fingerprint, for example by adding the location of an uploaded file.
      this.#changeOwner()
      return this.#reserve(wait, { lookup, pays: this.#ignoresGuards ? pays : undefined, fingerprint: record.fingerprint })
    }
    if (granted.question) return { ...granted, fingerprint }
    if (!granted.replayed) {
      this.seed = granted.step_seed
      this.earlierSteps = granted.steps ?? []
      this.token = granted.token
      this.attempt = granted.attempt
      this.wouldRefuse = granted.would_refuse ?? ''
      this.#extended(sent, granted)
    } else if (granted.owner) {
      this.#compareTags(granted)
    } else if (id.needsTag) {
      await this.#checkOwnerless()
    }
    return granted
  }

  /**
   * Verifies that the record of a replay without an owner has none, like an imported one. A node before 1.2.0 leaves out
   * every owner, so its replay could be the response to another request.
   * @returns {Promise<void>}
   */
  async #checkOwnerless() {
    const record = await this.client.get(this.id.key, this.options).catch(error => {
      if (error.code !== 'key_not_found') throw error // Otherwise, the record has just expired.
    })
    if (record?.owner) throw nodeTooOld('its replay has no owner')
  }

  /**
   * Throws a conflict if a record with this operation's fingerprint belongs to a different request.
   * @param {{ owner?: string }} [record]
   */
  #compareTags({ owner } = {}) {
    if (hasOtherTag(this.id, owner)) throw otherRequest()
  }

  async #renew(timeout) {
    const sent = performance.now()
    const { lease } = this.settings
    this.#extended(sent, await this.client.renew(this.id.key, this.token, { ...this.options, lease, timeout }))
  }

  #extended(sent, { lease_expires_at: time }) {
    const leaseEnds = Date.parse(time)
    if (this.#leaseEnds && leaseEnds - this.settings.lease >= this.#leaseEnds) this.#expired = true
    this.#leaseEnds = leaseEnds
    this.#granted = sent
  }

  #renewAfter(delay) {
    const { lease, onLapse, steps } = this.settings
    this.#timer = setTimeout(async () => {
      let next = lease / 3
      try {
        await this.#renew(lease / 3)
      } catch (error) {
        if (!this.#ending) return
        this.client.log.warn(`onced: renewing the lease of a running operation failed: ${error}`)
        const isLost = lostCodes.includes(error.code)
        // With onLapse: 'retry' or steps, another attempt can start when the lease ends.
        const isEnding = (onLapse === 'retry' || steps) && performance.now() > this.#granted + lease * 5 / 6
        if (isLost || isEnding) this.#lost.abort(error)
        if (isLost) return
        next = lease / 12
      }
      if (this.#ending) this.#renewAfter(next)
    }, Math.max(delay, 0)).unref()
  }

  /** Returns the requests that tell the cluster how the operation ended if the process exits now. */
  lastCalls() {
    const { outcome, reason, stop, response } = this.#ending ?? this.unstarted
    const { token, options, id: { key } } = this
    if (!token && outcome === 'executed') return []
    if (!token) return this.client.lastRequests(key, 'release', { owner: this.#owner }, options)
    if (outcome === 'not-executed') return this.client.lastRequests(key, 'release', { token }, options)
    const fields = completion(outcome === 'executed' ? response : { outcome, reason, stop })
    return this.client.lastRequests(key, 'complete', { token, ...fields }, options)
  }
}

// ---- deadline.cjs ---------------------------------------------------------------------------------------------------
//
// The timeout of a step, or of a call of once.

/**
 * Expires an operation after its timeout. Its signal also checks the clock whenever it is read, because in a process that
 * was frozen, something else can wake the function before the timer fires.
 * @param {import('./operation.cjs').Operation} operation
 * @param {number} timeout
 * @returns {() => void} ends the limit
 */
function limitTime(operation, timeout) {
  const { signal } = operation.reservation()
  const timer = setTimeout(() => operation.expire(), timeout)
  let deadline = performance.now() + timeout
  const end = () => {
    deadline = Infinity
    clearTimeout(timer)
  }
  for (const property of ['aborted', 'throwIfAborted']) {
    Object.defineProperty(signal, property, { get() {
      if (performance.now() >= deadline) {
        end()
        operation.expire()
      }
      return Reflect.get(AbortSignal.prototype, property, signal)
    } })
  }
  return end
}

// ---- redirects.cjs --------------------------------------------------------------------------------------------------
//
// Responses that a framework lets its handlers throw.

/** The digest of the errors of Next.js, for redirect and for functions such as notFound. */
const nextDigest = /^NEXT_(?:REDIRECT;\w+;(?<location>.*)|HTTP_ERROR_FALLBACK);(?<status>\d+);?$/s

/** @type {(thrown: any) => Response | undefined} */
function thrownResponse(thrown) {
  if (isResponse(thrown)) return thrown
  const isOfSvelteKit = thrown?.constructor?.name === 'Redirect'
  const { status, location } = isOfSvelteKit ? thrown : nextDigest.exec(thrown?.digest)?.groups ?? {}
  return status && new Response(null, {
    status,
    headers: location && { location: location.replace(/[^ -~]+/g, encodeURI) },
  })
}

/**
 * Reports whether a response is a redirect that was not fetched, and that has no outcome of its own.
 * @type {(response?: Response) => boolean}
 */
const isOwnRedirect = response => response?.status.toString()[0] === '3' &&
  !response.url && !response.headers.has('onced-outcome')

/** ThrownRedirect is the result of a function that has thrown a redirect. Each call of once throws it again. */
class ThrownRedirect {
  /**
   * Throws its argument unless that is a redirect. It also throws SvelteKit's, which a later call could not create again.
   * @param {any} thrown
   */
  constructor(thrown) {
    if (!isOwnRedirect(thrownResponse(thrown)) || thrown.location) throw thrown
    this.value = thrown.digest ?? thrown
  }
}

// ---- perform.cjs ----------------------------------------------------------------------------------------------------
//
// Runs a function under a reservation, for Client.once and for steps.

/** @import { Operation } from './operation.cjs' */
/** @import { Response } from './types.cjs' */

/**
 * Throws an error unless a value is a function that can be an operation.
 * @param {string} caller
 * @param {unknown} fn
 */
function checkFunction(caller, fn) {
  if (typeof fn !== 'function' || is.isGeneratorFunction(fn)) {
    throw new TypeError(`onced: ${caller} requires a function that does its work when it is called`)
  }
}

/** @type {(value: unknown) => unknown} returns a value unless it is code, such as the result of () => charge */
function checkResult(value) {
  if (typeof value !== 'function' && !is.isGeneratorObject(value)) return value
  throw new TypeError('onced: the result is a function or a generator, so its work may not have run')
}

/** @type {(value: unknown, response: Response) => unknown} returns a result as its replays will */
const asStored = (value, response) => response.body_omitted ? value : resultOf(/** @type {any} */ (completion)(response).response, response)

/** @type {(value: unknown, operation: Operation) => Promise<Response>} returns the response that stores a result */
async function encodeResult(value, { client, settings: { declined, log = client.log } }) {
  if (value instanceof ThrownRedirect) { // The option declined is not called for a redirect.
    const response = await encodeResult(value.value, /** @type {any} */ ({ client, settings: {} }))
    response.headers['onced-thrown'] = 'redirect'
    return response
  }
  if (!isResponse(value)) return withMark(responseOf(value), declined && await markOfResult(declined, value, log))
  await keepBody(value)
  const response = responseOf(value)
  if (!value.url && value.headers.get('onced-outcome') === 'declined') return withMark(response, 'declined')
  return withMark(response, declined && await markOfResult(declined, asStored(value, response), log))
}

/**
 * Returns the stored result of an operation, or runs fn and stores its result.
 * @param {Operation} operation
 * @param {(reservation: any) => unknown} fn
 * @returns {Promise<unknown>}
 */
async function perform(operation, fn) {
  const stored = await operation.reserve()
  if (stored) return operation.replay(stored.response)
  const { timeout, steps, onLapse } = operation.settings
  const endLimit = timeout ? limitTime(operation, timeout) : undefined
  let value
  operation.frame.mayHaveEffect = !steps
  try {
    value = checkResult(await fn(operation.reservation()))
  } catch (error) {
    // The refusal of an inner call says nothing about what fn did before it. With steps, their records do.
    const outcome = error instanceof NotExecuted || steps && isGuardRefusal(error) ? 'not-executed' : 'unknown'
    const stop = await operation.endSteps()
    await within(callTimeout, operation.record({ outcome, reason: operation.reasonOf(error) }))
    if (stop) throw stop.error
    if (steps && !operation.mayHaveRunBefore) throw error
    throw afterPossibleEffect(error, operation.canRecover || onLapse === 'retry')
  } finally {
    operation.frame.mayHaveEffect = false
    endLimit?.()
  }
  const stop = await operation.endSteps()
  const response = await encodeResult(value, operation)
  const result = await within(callTimeout, operation.record({ outcome: 'executed', response }))
  if (stop) throw stop.error
  if (result?.other) return operation.replay(result.other.response)
  if (!result?.recorded) throw outcomeUnknown(operation.canChange(result))
  return asStored(value, response)
}

// ---- lookups.cjs ----------------------------------------------------------------------------------------------------
//
// Lookups ask the user's function whether an operation has happened.
//
// The node decides when to ask, lets one lookup run at a time, and knows whether "not found" counts yet. This module
// only runs the function, and sends an answer. Anything but a clear result or an explicit "not found" settles nothing.

/** @import { Answer, Backend, Find, Log, Place, Question, Refusal, Response } from './types.cjs' */

const maxQuestions = 3 // of one call

/** Lookup is a user's function, and what the cluster knows about it. */
class Lookup {
  /**
   * @param {Find} find
   * @param {object} options
   * @param {Log} options.log
   * @param {string} [options.name] of those who look keys up in the background
   * @param {boolean} [options.byAccount]
   * @param {(found: unknown, isBackground: boolean) => Response} [options.encode] throws an error if a value is not a result
   * @param {(found: unknown) => unknown} [options.declined]
   */
  constructor(find, { log, name, byAccount = false, encode = responseOf, declined }) {
    this.find = find
    this.log = log
    this.name = name
    this.byAccount = byAccount
    this.encode = encode
    this.declined = declined
  }

  /**
   * Reserves a key, and answers the questions that come first.
   * @template {{ question?: Question }} Result
   * @param {Backend} client
   * @param {Place} place
   * @param {number} wait
   * @param {(wait: number, lookup: object) => Promise<Result>} reserve makes one call, with a new owner
   * @returns {Promise<Result>}
   */
  async reserve(client, place, wait, reserve) {
    const { account } = place
    const field = { name: this.name, account, by_account: this.byAccount || !account }
    const waitUntil = performance.now() + wait
    for (let asked = 0; asked < maxQuestions; asked++) {
      const result = await reserve(asked ? Math.max(waitUntil - performance.now(), 0) : wait, field)
      if (!result.question) return result
      await this.settle(client, { ...result.question, account })
    }
    throw new OncedError('outcome_unknown', 'lookups have not settled the outcome yet', { retry_after: 1 })
  }

  /**
   * Runs the function, and sends its answer. Errors are only logged, because the node asks again.
   * @param {Backend} client
   * @param {Question} question
   * @param {AbortSignal} [background] ends a lookup in the background
   * @returns {Promise<void>}
   */
  async settle(client, question, background) {
    const place = { scope: question.scope, account: question.account }
    let { answer } = await this.ask(question, background)
    while (!background?.aborted) {
      try {
        return void await client.answer(question, answer, place, background)
      } catch (error) {
        const { code } = /** @type {Refusal} */ (error)
        const shorter = ['response_too_large', 'invalid_request'].includes(code) && shorten(answer.response)
        if (code === 'stale_token' || background?.aborted) return // Someone else has settled the key, or will.
        if (!shorter) return this.log.warn(`onced: storing the result of a lookup failed: ${error}`)
        answer = { ...answer, response: shorter }
      }
    }
  }

  /**
   * Returns how an operation has ended whose response says that nothing has happened. Its handler has responded, so
   * "not found" counts at once.
   * @param {import('./operation.cjs').Operation} operation
   * @returns {Promise<import('./types.cjs').Ending>}
   */
  async verifyRelease({ id: { key, account, request }, attempt, settings }) {
    const { answer } = await this.ask({ key, account, request, attempt, within: `${lookupTime(Number(settings.timeout))}ms` })
    return { ...answer, outcome: answer.outcome === 'not_executed' ? 'not-executed' : answer.outcome }
  }

  /**
   * Runs the function. Returns the answer for the node, and the value that its response stands for.
   * @param {Omit<Question, 'scope' | 'token'>} question
   * @param {AbortSignal} [background]
   * @returns {Promise<{ answer: Answer, found?: unknown }>}
   */
  async ask({ key, account, request, attempt, within: limit }, background) {
    const controller = new AbortController()
    const { signal } = controller
    const abort = () => controller.abort(new Error(`no result within ${limit}`))
    const aborted = new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)))
    const timer = setTimeout(abort, parseDuration(limit))
    if (background) timer.unref()
    background?.addEventListener('abort', abort)
    try {
      const finding = new Frame().run(() => this.find({ key, account, request, attempt, signal }))
      const found = await Promise.race([aborted, finding])
      if (found === null) return { answer: { outcome: 'not_executed' } }
      const flaw = flawOfFinding(found)
      if (flaw) throw new TypeError(`it returned ${flaw}; return what it found, or null if the operation has not happened`)
      const response = this.encode(found, Boolean(background))
      const mark = await Promise.race([aborted, markOfResult(this.declined, found, this.log)])
      return { answer: { outcome: 'executed', response: withMark(response, mark) }, found }
    } catch (error) {
      if (error instanceof NotExecuted) return { answer: { outcome: 'not_executed' } }
      if (!background?.aborted) this.log.error(`onced: the lookup of the key ${JSON.stringify(key)} failed:`, error)
      return { answer: { outcome: 'unknown', reason: signal.aborted ? 'the lookup took too long' : 'the lookup failed' } }
    } finally {
      clearTimeout(timer)
      background?.removeEventListener('abort', abort)
    }
  }
}

/** @type {(found: any) => Response} A value that cannot be encoded could mean "nothing", so it does not settle a step. */
function foundStep(found) {
  const response = responseOf(found)
  if (!response.body_omitted) return response
  throw new TypeError('its result cannot be encoded as JSON; return plain data, or null if the step has not happened')
}

/**
 * Returns what a value is if it may as well mean "not found" or "failed", or undefined if it is a result.
 * @param {unknown} found
 * @returns {string | undefined}
 */
function flawOfFinding(found) {
  if (!found) return found === '' ? 'an empty string' : String(found)
  if (Array.isArray(found) && found.length === 0) return 'an empty array'
  const object = /** @type {Record<string, unknown>} */ (found)
  if (Object.getPrototypeOf(found) === Object.prototype && Object.keys(object).length === 0) return 'an empty object'
  if ([object.rows, object.data].some(list => Array.isArray(list) && list.length === 0)) return 'a search result without matches'
  const isOfAxios = object.config && object.request && typeof object.status === 'number'
  if (isOfAxios && (Number(object.status) >= 300 || flawOfFinding(object.data))) return 'an HTTP response without a result'
  if (typeof found === 'function' || typeof found === 'symbol' || is.isGeneratorObject(found)) return 'code instead of data'
  if (found instanceof Error || is.isNativeError(found)) return 'an error'
  return isResponse(found) ? 'the Response of fetch' : undefined
}

/**
 * Returns the response that the lookup of a middleware has found, as it is stored.
 * @param {any} found
 * @param {{ maxResponse: number, keepHeaders: string[], omitResponse?: boolean }} settings
 * @param {boolean} mayHaveLabels
 * @returns {Response}
 */
function foundResponse(found, settings, mayHaveLabels) {
  const { status, headers: given = {}, body = '', ...others } = Object.hasOwn(found, 'status') ? found : { status: 0 }
  if (!Number.isInteger(status) || status < 200 || status > 999 || Object.keys(others).length > 0) {
    throw new TypeError('it must return a response, such as { status: 201, body: charge }, or null')
  }
  /** @type {Response['headers']} */
  const headers = {}
  for (const [name, value] of given?.[Symbol.iterator] ? given : Object.entries(given ?? {})) {
    http.validateHeaderName(name) // Otherwise, every replay would fail.
    http.validateHeaderValue(name, value)
    headers[name.toLowerCase()] = value
  }
  if (status === 404 || outcomeOf(status, headers['onced-outcome']) !== 'executed') {
    throw new TypeError(`its response with status ${status} is not a result; return null if the operation has not happened`)
  }
  if (typeof body?.then === 'function' || body?.[Symbol.asyncIterator]) {
    throw new TypeError('its body is a promise or a stream; expected text, bytes, or a value for JSON')
  }
  const isJSON = typeof body !== 'string' && !is.isUint8Array(body)
  const flaw = Object.hasOwn(found, 'body') && typeof found.body !== 'string' && flawOfFinding(found.body)
  if (flaw) throw new TypeError(`its body is ${flaw}; return null if the operation has not happened`)
  if (isJSON) headers['content-type'] ??= 'application/json'
  const bytes = Buffer.from(isJSON ? JSON.stringify(body) : body)
  const response = { status, headers: replayable(headers, settings), body: bytes, body_omitted: bytes.length > settings.maxResponse }
  return toStore(response, markOf(status, headers['onced-outcome'], mayHaveLabels), settings)
}

// ---- steps.cjs ------------------------------------------------------------------------------------------------------
//
// Steps.
//
// A retry of an operation with steps runs its function again. Each step is an ordinary record, so a finished one
// returns its stored result. The node ties the steps to their operation, and refuses those of an older attempt.
//
// If a step may have happened, or onced cannot run it, the operation is stopped. The handler can catch the error, but
// its response is discarded, because it would become the final result of an operation that is not finished.

/** @import { Backend, Ending, Identity, Log, Refusal, Settings } from './types.cjs' */

/**
 * @typedef {object} Stop why an operation is stopped
 * @property {string} step
 * @property {string} reason for the record
 * @property {unknown} error for the caller of once
 * @property {Error} problem for an HTTP client
 * @property {number} [token] of the step's attempt, if its outcome is unknown
 * @property {boolean} [isPermanent] Every later attempt with this code would stop here, too.
 */

const stepScope = 'onced:step'
const stepOptions = { lookup: undefined, onLapse: 'hold', timeout: undefined, declined: undefined, pays: false }

/** @type {WeakMap<Log, Set<string>>} the names of the steps whose lost result has been logged */
const loggedLosses = new WeakMap()

/**
 * Returns the key of a step. It has the form of a random UUID, which providers accept as an idempotency key.
 * @param {string} seed
 * @param {string} name
 * @returns {string}
 */
function stepKey(seed, name) {
  const bytes = createHash('sha256').update(`${seed}\n${name}`).digest().subarray(0, 16)
  bytes[6] = bytes[6] & 0x0f | 0x40
  bytes[8] = bytes[8] & 0x3f | 0x80
  return bytes.toString('hex').replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-')
}

/** Step is the record of one step. */
class Step extends Operation {
  /**
   * @param {SteppedOperation} operation
   * @param {string} name
   * @param {unknown} options
   */
  constructor(operation, name, options) {
    const { client, settings, id, token, seed, stepPayment } = operation
    const { lease, timeLimit, log = client.log } = settings
    const { lookup, onLapse, timeout, declined, pays } = readOperationOptions(options, { ...stepOptions, timeout: timeLimit })
    if (typeof pays !== 'boolean') throw new TypeError('onced: the option pays of a step must be true or false')
    if (pays && !stepPayment) throw new TypeError('onced: a step with pays requires a named operation that has the option pays')
    super(client, {
      scope: stepScope, lease, wait: 0, onLapse, timeout, declined, log,
      lookup: lookup && new Lookup(lookup, { log, byAccount: true, declined, encode: foundStep }),
    }, { key: stepKey(seed, name), account: id.account, fingerprint: '', tag: '', payment: pays ? stepPayment : undefined })
    this.fields = { step: { name, key: id.key, scope: settings.scope, token } }
    this.name = name
    this.operation = operation
    this.reasonOf = operation.reasonOf
  }

  /** @type {Operation['abandon']} */
  async abandon(cause) {
    await this.operation.beforeRelease(this)
    return super.abandon(cause)
  }

  /** @type {Operation['replay']} asks the lookup for a result that was not kept */
  async replay(response) {
    const { id: { key, account }, settings: { lookup, timeout } } = this
    if (!response.body_omitted || isErased(response) || !lookup) return super.replay(response)
    const { attempt, request } = await this.client.get(key, this.options)
    const limit = lookupTime(Number(timeout))
    const { answer, found } = await new Lookup(lookup.find, { log: lookup.log }).ask({ key, account, request, attempt, within: `${limit}ms` })
    if (answer.response) return asStored(found, answer.response)
    throw new OncedError('response_not_kept', answer.reason ?? 'the lookup found nothing', { retry: 'same_key' })
  }

  /** @param {Ending} ending */
  async record(ending) {
    const cause = ending.response?.body_omitted ? 'cannot be encoded as JSON' : 'is too large'
    const result = await super.record(ending) // It omits a body that the node refuses.
    const { onLapse, lookup, log = this.client.log } = this.settings
    if (ending.response?.body_omitted && onLapse !== 'retry' && !loggedLosses.get(log)?.has(this.name)) {
      const names = loggedLosses.getOrInsert(log, new Set())
      addBounded(names, this.name)
      log.warn(`onced: the result of the step ${JSON.stringify(this.name)} was not kept, because it ${cause}, so a later attempt ` +
        `needs ${lookup ? "the step's lookup" : 'an operator'} to continue; return only the plain data that you need, such as an ID`)
    }
    return result
  }

  /** The operation announces its unknown step. */
  announce() {}
}

/** SteppedOperation is an operation that has effects only in its steps. */
class SteppedOperation extends Operation {
  /** @type {Stop | undefined} */
  stoppedBy
  /** @type {Identity['payment']} for the step that pays; only a named operation has it */
  stepPayment
  /** @type {Map<unknown, { name: string, refusal: Refusal }>} the steps that will never run, by the error that they threw */
  refusedSteps = new Map()
  /** @type {Set<string>} */
  #names = new Set()
  /** @type {Set<Promise<unknown>>} */
  #running = new Set()
  #hasEnded = false // The handler has ended, so no step can start.
  #isDecided = false // A late step cannot stop the operation anymore.
  #hasLeftBranch = false // The handler has ended during a step, whose branch may have had more.
  #hasStarted = false // A step of this attempt has a record.

  /**
   * @param {Backend} client
   * @param {Settings} settings
   * @param {Identity} id
   */
  constructor(client, settings, id) {
    super(client, settings, id)
    this.fields = { steps: true, onLapse: undefined }
  }

  get mayHaveRunBefore() {
    return this.#hasStarted || this.attempt > 1
  }

  /** @returns {string | undefined} a step that an earlier attempt began, and that this one has not reached */
  get skippedStep() {
    return this.earlierSteps.find(name => !this.#names.has(name))
  }

  /** Only a named operation refuses a step inside another one. */
  get isInsideStep() {
    return false
  }

  /** @type {(step: Operation) => Promise<void>} a named operation can delay the release of a step */
  async beforeRelease() {}

  reservation() {
    return { ...super.reservation(), step: this.#step.bind(this) }
  }

  /**
   * Waits for the steps that still run. Returns why the operation is stopped, if it is.
   * @param {number} [limit] in milliseconds
   * @returns {Promise<Stop | undefined>}
   */
  async endSteps(limit) {
    this.#hasEnded = true
    this.#hasLeftBranch = this.#running.size > 0
    const ends = Promise.allSettled(this.#running)
    await (limit === undefined ? ends : within(limit, ends))
    this.closeSteps()
    return this.stoppedBy
  }

  /** Refuses further steps, and ignores how the running ones end. */
  closeSteps() {
    this.#hasEnded = this.#isDecided = true
  }

  /** @param {Ending} ending */
  async record(ending) {
    if (this.stoppedBy) return super.record({ outcome: 'unknown', reason: this.stoppedBy.reason, stop: ending.stop })
    if (ending.outcome === 'not-executed' && this.#hasStarted) {
      return super.record({ outcome: 'unknown', reason: `the operation gave up after a step: ${ending.reason}` })
    }
    if (ending.outcome === 'executed' && this.skippedStep && !this.#hasLeftBranch) {
      this.#warn(`has skipped the step ${JSON.stringify(this.skippedStep)}, which an earlier attempt began; ` +
        'if the step was renamed, it may have run twice')
    }
    const task = {} // delays a shutdown until the second call, too
    shutdown.begin(task)
    try {
      const result = await super.record(ending)
      // The node refuses a result while a step of any attempt may be running, or may have happened.
      if (ending.outcome === 'executed' && ['outcome_unknown', 'request_in_progress'].includes(result.refusal?.code)) {
        await super.record({ outcome: 'unknown', reason: 'the operation ended while a step was running or unknown' })
      }
      return result
    } finally {
      shutdown.end(task)
    }
  }

  /** @param {{ attempt: number, token?: number, reason: string }} unknown */
  announce(unknown) {
    if (!this.stoppedBy) return super.announce(unknown)
    const { step, token = unknown.token } = this.stoppedBy
    announceUnknown(this, { key: this.id.key, ...this.options, step, attempt: unknown.attempt, reason: unknown.reason }, token)
  }

  /**
   * @param {string} name
   * @param {(reservation: object) => unknown} fn
   * @param {unknown} [options]
   * @returns {Promise<unknown>}
   */
  async #step(name, fn, options) {
    if (this.stoppedBy) throw this.stoppedBy.error
    let step
    try {
      checkName('the name of a step', name)
      checkFunction('step', fn)
      if (this.#hasEnded) throw new Error(`onced: the step "${name}" comes after the end of its operation; await it earlier`)
      if (this.#names.has(name)) throw new Error(`onced: the step "${name}" is repeated; give each step its own name`)
      if (this.isInsideStep) throw new Error(`onced: the step "${name}" is inside another step, where a resume would skip it`)
      this.#names.add(name)
      step = new Step(this, name, options)
    } catch (error) {
      throw this.#stop(String(name).slice(0, 64), 'is not used correctly', error)
    }
    const running = noteError(() => this.runStep(step, name, fn), this.frame)
    this.#running.add(running)
    return running.finally(() => this.#running.delete(running))
  }

  /**
   * @param {Operation} step
   * @param {string} name
   * @param {(reservation: object) => unknown} fn
   * @returns {Promise<unknown>}
   */
  async runStep(step, name, fn) {
    const canChange = Boolean(step.settings.lookup) || step.settings.onLapse === 'retry'
    let hasThrown = false
    try {
      const result = await perform(step, async ({ key, attempt, token, signal }) => {
        this.#hasStarted = true
        try {
          return checkResponse(await step.frame.run(() => fn({ key, attempt, token, signal }), canChange), step.frame)
        } catch (error) {
          hasThrown = true
          if (error instanceof NotExecuted) await this.beforeRelease(step)
          const isUnknown = !(error instanceof NotExecuted) && step.settings.onLapse === 'hold'
          if (!isUnknown) throw error
          throw this.#stop(name, 'has failed, and may have happened', afterPossibleEffect(error, canChange),
            { token, problem: outcomeUnknown(canChange) })
        }
      })
      this.#hasStarted = true
      return result
    } catch (error) {
      if (hasThrown) throw error
      if (!(error instanceof OncedError)) throw this.#stop(name, 'is not used correctly', error)
      const refusal = /** @type {any} */ (error)
      const isCanceled = refusal.code === 'payment_canceled'
      if (!isCanceled && refusal.code !== 'step_not_executed') throw this.#stopAfterRefusal(name, refusal)
      const thrown = isCanceled ? refusal : new NotExecuted(`the step "${name}" was not executed in an earlier attempt`)
      this.refusedSteps.set(thrown, { name, refusal })
      throw thrown
    }
  }

  /**
   * Stops the operation with an error that describes the operation, and not the record of a step.
   * @param {string} name
   * @param {Refusal} refusal
   * @returns {unknown}
   */
  #stopAfterRefusal(name, refusal) {
    const { code, record, retryAfter = 1 } = refusal
    name = record?.step?.name ?? name // Another step can be the obstacle.
    const isRunning = code === 'request_in_progress'
    const isUnknown = code === 'outcome_unknown' && refusal.fromNode
    const what = isRunning ? 'is still running' : isUnknown ? 'may have happened'
      : code !== 'response_not_kept' ? `could not finish (${code})`
        : `is done, but its result was not kept${refusal.retry === 'stop' ? '' : `, and ${refusal.detail}`}`
    const isPermanent = ['invalid_request', 'response_not_kept'].includes(code) && refusal.retry === 'stop'
    const isFinal = isUnknown && refusal.retry === 'stop' || isPermanent
    const advice = isFinal ? { retry: 'stop' } : { retry: 'same_key', retry_after: retryAfter }
    const error = new OncedError(isRunning ? code : 'outcome_unknown', `the step "${name}" ${what}`, advice)
    Object.assign(error, { cause: refusal })
    return this.#stop(name, code === 'invalid_request' && isPermanent ? `was refused: ${refusal.detail}` : what, error,
      { problem: error, isPermanent, token: isUnknown ? record?.token : undefined })
  }

  /**
   * Stops the operation, unless it is stopped already. Returns the error.
   * @param {string} step
   * @param {string} what has happened to the step
   * @param {unknown} error
   * @param {{ problem?: Error, token?: number, isPermanent?: boolean }} more
   * @returns {unknown}
   */
  #stop(step, what, error, { problem = outcomeUnknown(true), token, isPermanent } = {}) {
    if (this.stoppedBy || this.#isDecided) return error
    const reason = `the step ${JSON.stringify(step)} ${what}`
    this.stoppedBy = { step, reason, error, problem, token, isPermanent }
    this.logStop(this.stoppedBy)
    return error
  }

  /** @param {Stop} stop */
  logStop({ reason, error, problem }) {
    this.#warn(`is stopped, because ${reason}:`, error === problem ? String(problem.cause) : error)
  }

  /** @type {(text: string, ...details: unknown[]) => void} */
  #warn(text, ...details) {
    const { log = this.client.log } = this.settings
    log.warn(`onced: the operation with the key ${JSON.stringify(this.id.key)} ${text}`, ...details)
  }
}

/**
 * @param {Backend} client
 * @param {Settings} settings
 * @param {Identity} id
 * @returns {Operation}
 */
const newOperation = (client, settings, id) => new (settings.steps ? SteppedOperation : Operation)(client, settings, id)

// ---- attempt.cjs ----------------------------------------------------------------------------------------------------
//
// One attempt of a named operation (spec §3.20), for a caller or in the background.
//
// It stores a result, or releases the key after an error that precedes all steps. In every other case, it reports an
// unknown outcome, so that the node plans a resume, and its caller gets operation_pending.

/** @import { Operation } from './operation.cjs' */
/** @import { Backend, CallField, Identity, Response, Settings, StoredResponse } from './types.cjs' */

/** @typedef {{ reason: string, cause?: unknown, stop?: boolean, isRejected?: boolean }} Failure isRejected releases the key. */
/** @typedef {{ response: Response, value?: unknown, canceled?: unknown }} Finish */

/** How long the branches of a function that has returned can take to reach their next step, unless a step has thrown. */
const branchTime = 1000

/** After this time without a step, the parallel branches count as ended. */
const quietTime = 250

/** @type {AsyncLocalStorage<Operation>} */
const enclosingStep = new AsyncLocalStorage()

/** @type {WeakSet<Settings>} the operations whose lack of a payment step has been logged */
const unmarked = new WeakSet()

/** @type {(detail: string) => Response} */
const canceledResponse = detail => ({
  status: 409,
  headers: { 'content-type': 'application/problem+json', 'onced-outcome': 'declined' },
  body: JSON.stringify({ code: 'payment_canceled', detail }),
})

/** @type {(response: StoredResponse) => unknown} like resultOf, but throws the error of a canceledResponse */
function replayCall(response) {
  const { code, detail } = response.status === 409 && parseObject(bytesOf(response)) || {}
  if (code === 'payment_canceled') throw new OncedError(code, detail)
  return resultOf(response)
}

class Attempt extends SteppedOperation {
  /** @type {((timeout: number) => void) | undefined} is called for each step that is sent to the node */
  onStep
  /** @type {Set<Operation>} the steps that have been sent to the node, and have not ended */
  #active = new Set()
  /** @type {Set<Operation>} those that are to be released */
  #unexecuted = new Set()
  /** @type {(() => void)[]} those who wait for the next change */
  #waiters = []
  /** @type {{ error: unknown } | undefined} why no new step can start */
  #barrier
  /** @type {((failure: Failure) => void) | undefined} is set until the attempt is over */
  #giveUp
  /** @type {NodeJS.Timeout | undefined} */
  #watchdog
  #patience
  #sentSteps = 0
  #isParallel = false
  #hasFailedStep = false
  #hasPaymentStep = false

  /**
   * @param {Backend} client
   * @param {Settings} settings
   * @param {Identity} id
   * @param {CallField} operation
   * @param {Identity['payment']} payment for the step that pays
   */
  constructor(client, settings, id, operation, payment) {
    super(client, settings, id)
    Object.assign(this.fields, { operation })
    this.stepPayment = payment
    this.unstarted = processEnded
    this.#patience = Number(settings.timeout)
  }

  /**
   * Returns the stored result, or runs fn and stores its result.
   * @param {(context: object) => unknown} fn
   * @param {number} wait
   * @returns {Promise<unknown>}
   */
  async run(fn, wait) {
    const stored = await this.reserve(wait)
    if (stored) return replayCall(stored.response)
    const { signal } = this.reservation()
    /** @type {Finish | Failure} */
    const end = await new Promise(resolve => {
      this.#giveUp = resolve
      signal.addEventListener('abort', () => resolve({ reason: 'its lease was lost', cause: signal.reason }))
      this.#noteProgress()
      this.#call(fn).then(resolve, cause => resolve({ reason: 'its result could not be read', cause }))
    })
    this.#giveUp = undefined
    this.#barrier ??= { error: new Error('onced: this attempt of the operation is over, so it starts no further step') }
    this.#noteProgress()
    this.closeSteps()
    if ('response' in end) return this.#finish(end)
    return failedResponse(await this.#fail(end), this.frame)
  }

  /** @type {(cause: unknown) => Promise<unknown>} */
  abandon(cause) {
    return this.#fail({ reason: 'its function could not start', cause })
  }

  /** The end of the attempt logs the cause. */
  logStop() {}

  get isInsideStep() {
    return this.#active.has(/** @type {Operation} */ (enclosingStep.getStore()))
  }

  /** A message can quote the input, and reasons reach notifications. */
  reasonOf() {
    return 'its function threw an error'
  }

  /**
   * Lets the other branches take their steps first. A released step never runs again if its attempt then starts another one.
   * @param {Operation} step
   */
  async beforeRelease(step) {
    this.#unexecuted.add(step)
    this.#noteProgress()
    for (let seen = 0; this.#isParallel && this.#giveUp && seen !== this.#sentSteps; await sleep(quietTime)) {
      await this.#until(() => [...this.#active].every(other => this.#unexecuted.has(other)))
      seen = this.#sentSteps
    }
    if (!this.#giveUp) await this.stopped // From then on, the node starts no step.
  }

  /** @type {SteppedOperation['runStep']} */
  async runStep(step, name, fn) {
    if (!this.earlierSteps.includes(name)) { // It may be an earlier step with a new name.
      if (this.skippedStep) await this.#until(() => !this.skippedStep || this.stoppedBy || this.#barrier)
      const obstacle = this.stoppedBy ?? this.#barrier
      if (obstacle) throw obstacle.error
    }
    this.#sentSteps++
    this.onStep?.(Number(step.settings.timeout))
    this.#isParallel ||= this.#active.size > 0
    this.#hasPaymentStep ||= Boolean(step.id.payment)
    this.#active.add(step)
    this.#noteProgress()
    try {
      return await super.runStep(step, name, reservation => this.#startStep(() => enclosingStep.run(step, fn, reservation)))
    } catch (error) {
      this.#hasFailedStep = true
      throw error
    } finally {
      this.#active.delete(step)
      this.#noteProgress()
    }
  }

  /** @type {(fn: () => unknown) => Promise<unknown>} gives a reserved step its whole timeout */
  async #startStep(fn) {
    if (!this.#giveUp) throw new NotExecuted('the attempt was over before the step could start')
    this.#noteProgress()
    try {
      return await fn()
    } finally {
      this.#noteProgress()
    }
  }

  /** @type {(fn: (context: object) => unknown) => Promise<Finish | Failure>} */
  async #call(fn) {
    const reservation = this.reservation()
    /** @type {typeof reservation.step} */
    const step = (...args) => {
      const result = reservation.step(...args)
      result.catch(() => {}) // A step can fail before the function awaits it, which would end the process.
      return result
    }
    let value
    try {
      value = checkResult(await fn({ ...reservation, step, account: this.id.account }))
      checkResponse(value, this.frame)
    } catch (error) {
      return this.#afterError(error)
    }
    if (!this.#hasFailedStep) this.#patience = Math.min(this.#patience, branchTime)
    await this.#awaitBranches()
    if (this.stoppedBy) return this.#afterError(this.stoppedBy.error)
    return { value, response: await encodeResult(value, this) }
  }

  /** @type {(error: any) => Promise<Finish | Failure>} */
  async #afterError(error) {
    this.#barrier ??= { error }
    const own = this.refusedSteps.get(error) ?? this.refusedSteps.get(error?.cause)
    const isCanceled = own?.refusal.code === 'payment_canceled'
    this.#noteProgress()
    await (isCanceled ? this.#awaitBranches() : this.#until(() => this.#active.size === 0))
    const { stoppedBy } = this
    const isRejected = this.#sentSteps === 0 && this.earlierSteps.length === 0 && error?.code !== 'operation_pending' // of a nested call
    if (stoppedBy && !isRejected) return { reason: stoppedBy.reason, cause: stoppedBy.error, stop: stoppedBy.isPermanent }
    if (isCanceled) return { canceled: own.refusal, response: canceledResponse(own.refusal.detail) }
    if (own) return { reason: `its function needs the step ${JSON.stringify(own.name)}, which cannot run anymore`, cause: error, stop: true }
    return { reason: this.reasonOf(), cause: error, isRejected }
  }

  /** Waits until all earlier steps are reached, and none runs. Promise.all can reject while other branches go on. */
  async #awaitBranches() {
    this.#noteProgress()
    do {
      await this.#until(() => this.#active.size === 0 && (!this.skippedStep || this.stoppedBy))
      await nextTurn() // A branch can now call its next step.
    } while (this.#active.size > 0 && this.#giveUp)
    this.#patience = Number(this.settings.timeout)
    this.#noteProgress()
    await this.endSteps()
  }

  /** @type {(condition: () => unknown) => Promise<void>} also returns when the attempt is over */
  async #until(condition) {
    while (this.#giveUp && !condition()) await new Promise(resolve => this.#waiters.push(() => resolve(undefined)))
  }

  /** Wakes those who wait, and restarts the watchdog. */
  #noteProgress() {
    for (const wake of this.#waiters.splice(0)) wake()
    clearTimeout(this.#watchdog)
    if (!this.#giveUp) return
    const limits = [...this.#active].map(step => Math.max(Number(step.settings.timeout), Number(this.settings.timeout)))
    const limit = Math.max(this.#patience, ...limits)
    this.#watchdog = setTimeout(() => {
      const stop = Boolean(this.skippedStep) && this.#waiters.length > 0 && this.#active.size === 0 && !this.stoppedBy
      const reason = stop
        ? `its function has skipped the step ${JSON.stringify(this.skippedStep)}, which an earlier attempt began`
        : `no step has started or ended for ${limit} ms`
      this.#giveUp?.({ reason, stop, cause: this.#barrier?.error })
      this.expire()
    }, limit)
  }

  /** @type {(finish: Finish) => Promise<unknown>} */
  async #finish({ value, response, canceled }) {
    const result = await within(callTimeout, this.record({ outcome: 'executed', response }))
    if (!result?.recorded) throw this.#pending({ reason: 'its result could not be stored', cause: result?.refusal })
    if (canceled) {
      this.#log('warn', 'has ended without its payment:', String(canceled))
      throw canceled
    }
    const isUnmarked = this.stepPayment && this.#sentSteps > 0 && !this.#hasPaymentStep && !response.headers['onced-outcome']
    if (isUnmarked && !unmarked.has(this.settings)) {
      unmarked.add(this.settings)
      this.#log('error', 'has pays, but none of its steps has { pays: true }, so a resume can charge an order that is already paid')
    }
    return asStored(value, response)
  }

  /** @type {(failure: Failure) => Promise<unknown>} records a failure, and returns the error for the caller */
  async #fail(failure) {
    const { reason, cause, stop, isRejected } = failure
    if (isRejected) this.stoppedBy = undefined // A step that is not used correctly has not begun.
    const outcome = isRejected ? 'not-executed' : 'unknown'
    const result = await within(callTimeout, this.record({ outcome, reason, stop: stop || undefined }))
    return isRejected && result?.recorded && this.lastRecord?.state !== 'unknown' ? cause : this.#pending(failure)
  }

  /** @type {(failure: Failure) => Error} */
  #pending({ reason, cause = new Error(reason) }) {
    const isStopped = Boolean(this.lastRecord?.operation?.stopped) // After stop, another process may still continue.
    this.#log(isStopped ? 'error' : 'warn', `${isStopped ? 'waits for a person' : 'is pending'}, because ${reason}:`, cause)
    return Object.assign(operationPending(isStopped), { cause })
  }

  /** @type {(level: 'warn' | 'error', what: string, ...more: unknown[]) => void} */
  #log(level, what, ...more) {
    logCall(this.client, level, String(this.settings.name), this.id.key, what, ...more)
  }
}

/** @type {(client: Backend, level: 'warn' | 'error', name: string, key: string, what: string, ...more: unknown[]) => void} */
function logCall({ log }, level, name, key, what, ...more) {
  const message = `onced: the operation ${JSON.stringify(name)} with the key ${JSON.stringify(String(key))} ${what}`
  log[level](more.length > 0 ? message.replaceAll('%', '%%') : message, ...more) // With more arguments, it is a format.
}

// ---- subject.cjs ----------------------------------------------------------------------------------------------------
//
// Labels and guards (spec §3.16): checks their options, and turns them into the subject of a reserve.

/** @import { Guard, Subject } from './types.cjs' */

const maxLabels = 8
const maxLabelValue = 255 // bytes
const maxGuardName = 512 // bytes
const labelName = /^[A-Za-z][\w.-]{0,63}$/
const expectedLabelName = 'a letter, and then up to 63 letters, digits, dots, underscores, or hyphens'

/** What programs write for a value that they lack. The Go package stored is the reference. */
const placeholder = /^(?:undefined|null|None|nil|NaN|\[object Object\]|<no value>)$|^(?:\{\{|\$\{|<%|<\?)/
const joinedPlaceholder = /(?<![A-Za-z0-9])(?:undefined|None|\[object Object\])(?![A-Za-z0-9])/

/** @type {(value: unknown) => string} returns a valid value as the cluster stores it, which is a UUID in lowercase */
const labelText = value => String(value).replace(/^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i, uuid => uuid.toLowerCase())

/** @type {(value: unknown) => boolean} whether a value is an object that has only its members, unlike a promise or a Map */
const isPlainObject = value => Object.prototype.toString.call(value) === '[object Object]'

/** @type {(subject?: { oncePer?: Guard, oneAtATime?: Guard }) => Guard[]} */
const guardsOf = ({ oncePer, oneAtATime } = {}) => [oncePer, oneAtATime].filter(guard => guard !== undefined)

/** @type {(a: Guard, b: Guard) => boolean} */
const isSameGuard = (a, b) => a.label === b.label && a.name === b.name && a.acrossAccounts === b.acrossAccounts

/**
 * Returns why a text is not one line of at most max bytes, or undefined if it is.
 * @param {string} text
 * @param {number} max
 * @returns {string | undefined}
 */
function flawOfLine(text, max) {
  if (text === '') return 'is empty'
  if (Buffer.byteLength(text) > max) return `is longer than ${max} bytes`
  if (/\p{Surrogate}/u.test(text)) return 'is not valid Unicode'
  return /[^\x20-\x7e\x80-\uffff]/.test(text) ? 'contains a control character' : undefined
}

/**
 * Returns why a value cannot be that of a label, or undefined if it can.
 * @param {unknown} value
 * @returns {string | undefined}
 */
function flawOfLabel(value) {
  if (value === undefined || value === null) return 'is missing'
  if (typeof value === 'number' && !Number.isSafeInteger(value)) return 'is a fraction or an imprecise number'
  if (!['string', 'number', 'bigint'].includes(typeof value)) return 'is neither a string nor an integer'
  const text = String(value)
  if (placeholder.test(text) || joinedPlaceholder.test(text)) return 'is a placeholder, which all operations would share'
  return /^ | $/.test(text) ? 'begins or ends with a space' : flawOfLine(text, maxLabelValue)
}

/**
 * Returns the guard that an option describes. Throws a TypeError if it is invalid.
 * @param {string} option
 * @param {any} value
 * @returns {Guard | undefined}
 */
function readGuard(option, value) {
  if (value === undefined || value === null) return undefined
  const invalid = (/** @type {string} */ flaw) => new TypeError(`onced: ${option} ${flaw}`)
  const fields = typeof value === 'string' ? { label: value } : value
  if (!isPlainObject(fields)) throw invalid('must be the name of a label, or { label, name, acrossAccounts }')
  const { label, name, acrossAccounts = false, ...others } = fields
  const [other] = Object.keys(others)
  if (other !== undefined) throw invalid(`has no field ${other}; expected label, name, acrossAccounts`)
  if (typeof label !== 'string' || !labelName.test(label)) throw invalid(`needs the name of a label: ${expectedLabelName}`)
  if (typeof acrossAccounts !== 'boolean') throw invalid('has an acrossAccounts that is neither true nor false')
  const flaw = name !== undefined && (typeof name === 'string' ? flawOfLine(name, maxGuardName) : 'is not a string')
  if (flaw) throw invalid(`has a name that ${flaw}`)
  return { label, name, acrossAccounts }
}

/**
 * Returns the guards in the options of an operation. Throws a TypeError if they are invalid.
 * @param {{ labels?: unknown, oncePer?: unknown, oneAtATime?: unknown }} options
 * @returns {{ oncePer?: Guard, oneAtATime?: Guard }}
 */
function readGuards(options) {
  const oncePer = readGuard('oncePer', options.oncePer)
  const oneAtATime = readGuard('oneAtATime', options.oneAtATime)
  const guard = oncePer ?? oneAtATime
  if (guard && !options.labels) {
    throw new TypeError(`onced: the guard needs the label ${guard.label}, but the option labels is not set`)
  }
  if (oncePer && oneAtATime && oncePer.name === oneAtATime.name && !isSameGuard(oncePer, oneAtATime)) {
    throw new TypeError('onced: oncePer and oneAtATime have the same name, but they differ; give one of them another name')
  }
  return { oncePer, oneAtATime }
}

/**
 * Returns the subject of an operation, or undefined if it has no valid label. Throws an OncedError if a guard lacks its
 * value. Other labels must not fail an operation, so those without a valid value are left out.
 * @param {any} values of the labels, by name
 * @param {{ oncePer?: Guard, oneAtATime?: Guard }} guards with their names
 * @param {(mistake: string) => void} onMistake is told about labels that are left out whatever their values
 * @returns {Subject | undefined}
 */
function subjectOf(values, { oncePer, oneAtATime }, onMistake) {
  if (!isPlainObject(values)) throw new TypeError("onced: the labels must be an object, such as { order: 'A-1042' }")
  const given = new Map(Object.entries(values))
  const needed = guardsOf({ oncePer, oneAtATime }).map(({ label }) => label)
  for (const name of needed) {
    const flaw = flawOfLabel(given.get(name))
    if (flaw) throw new OncedError('invalid_request', `the value of the label ${name} ${flaw}; nothing was started`)
  }
  const names = [...new Set([...needed, ...given.keys()])]
  const invalid = names.find(name => !labelName.test(name))
  if (invalid !== undefined) onMistake(`the name of a label is ${JSON.stringify(invalid.slice(0, 80))}; expected ${expectedLabelName}`)
  if (names.length > maxLabels) onMistake(`the operation has ${names.length} labels; the maximum is ${maxLabels}`)
  const kept = names.filter(name => labelName.test(name) && !flawOfLabel(given.get(name))).slice(0, maxLabels)
  if (kept.length === 0) return undefined
  return { labels: Object.fromEntries(kept.map(name => [name, labelText(given.get(name))])), oncePer, oneAtATime }
}

/**
 * Gives each guard without a name that of its route.
 * @param {{ oncePer?: Guard, oneAtATime?: Guard }} guards
 * @param {() => string | undefined} route
 * @param {string} fix says what to do if the route is not known
 * @returns {{ oncePer?: Guard, oneAtATime?: Guard }}
 */
function nameGuards({ oncePer, oneAtATime }, route, fix) {
  /** @type {(option: string, guard?: Guard) => Guard | undefined} */
  const named = (option, guard) => {
    if (!guard || guard.name) return guard
    const name = route()
    if (name) return { ...guard, name }
    throw new TypeError(`onced: ${option} requires a name, as in { label: '${guard.label}', name: 'payment' }, ${fix}`)
  }
  return { oncePer: named('oncePer', oncePer), oneAtATime: named('oneAtATime', oneAtATime) }
}

/**
 * Returns the subject in the options of once or reserve.
 * @param {{ labels?: unknown, oncePer?: unknown, oneAtATime?: unknown, route?: string }} options
 * @returns {Subject | undefined}
 */
function readSubject(options) {
  if (options.labels === undefined && options.oncePer === undefined && options.oneAtATime === undefined) return undefined
  const guards = nameGuards(readGuards(options), () => options.route, 'because the operation has no route')
  return subjectOf(options.labels ?? {}, guards, mistake => { throw new TypeError(`onced: ${mistake}`) })
}

/** @type {(subject?: Subject) => object | undefined} returns a subject as fields of the API */
function subjectFields(subject) {
  /** @type {(guard?: Guard) => object | undefined} */
  const fields = guard => guard && { label: guard.label, name: guard.name, ...guard.acrossAccounts && { across_accounts: true } }
  return subject && { labels: subject.labels, once_per: fields(subject.oncePer), one_at_a_time: fields(subject.oneAtATime) }
}

// ---- input.cjs ------------------------------------------------------------------------------------------------------
//
// The input of a named operation. It is plain JSON, so that a process in any language can resume the operation.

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

// ---- payment.cjs ----------------------------------------------------------------------------------------------------
//
// The option pays (spec §3.19).
//
// The node takes the order, and decides what its status means. This module only runs the user's lookup, and repeats the
// reserve with the answer.

/** @import { Backend, Log, PaymentField, Pays, Question, Refusal } from './types.cjs' */

const maxOrderParts = 4
const maxOrderInput = 16 << 10 // bytes
const observedLookupTime = 1000 // by which a lookup can delay a request that runs in any case
const orderStatuses = ['paid', 'unpaid', 'failed', 'pending']

/**
 * Returns the option pays with its defaults. Throws a TypeError if it is invalid.
 * @param {any} value
 * @param {boolean} hasRequest whether the order is a function of a request
 * @param {string[]} [more] the further fields that it can have
 * @returns {Pays | undefined}
 */
function readPays(value, hasRequest, more = ['lookupName']) {
  if (value === undefined) return undefined
  if (!isPlainObject(value)) throw new TypeError('onced: pays must be an object, as in { order, lookup }')
  const { order, lookup, proof = false, name = 'payment', ...others } = value
  const other = Object.keys(others).find(field => !more.includes(field))
  refuseFlaws([
    [other !== undefined, `pays has no field ${other}; expected ${['order, lookup, proof, name', ...more].join(', ')}`],
    [hasRequest && typeof order !== 'function', 'pays.order must be a function of the request, as in req => req.params.order'],
    [!hasRequest && typeof order === 'function', "pays.order is a function; once expects the order itself, such as 'A-1042'"],
    [typeof lookup !== 'function', `pays.lookup must be a function of the order that returns one of ${orderStatuses.join(', ')}`],
    [typeof proof !== 'boolean', 'pays.proof must be true or false'],
  ])
  const lookupName = others.lookupName === undefined ? undefined : checkName('pays.lookupName', others.lookupName)
  return { order, lookup, lookupName, proof, name: checkName('pays.name', name) }
}

/**
 * Returns the parts of an order as text. Throws an OncedError if one is invalid.
 * @param {unknown} order
 * @returns {string[]}
 */
function partsOfOrder(order) {
  const invalid = (/** @type {string} */ flaw) => new OncedError('invalid_request', `${flaw}; nothing was started`)
  const parts = Array.isArray(order) ? order : [order]
  if (parts.length === 0 || parts.length > maxOrderParts) throw invalid(`the order has ${parts.length} parts instead of 1 to ${maxOrderParts}`)
  return Array.from(parts, (part, i) => {
    const flaw = flawOfLabel(part)
    if (flaw) throw invalid(`${parts.length > 1 ? `part ${i + 1} of ` : ''}the order ${flaw}`)
    return labelText(part)
  })
}

/** Payment is the order that one operation pays. */
class Payment {
  /**
   * @param {Pays} pays whose order is a value
   * @param {string | undefined} account
   * @param {Log} log
   */
  constructor({ order, lookup, lookupName, proof, name, within }, account, log) {
    /** @type {PaymentField} for a reserve without an answer */
    this.field = { order: partsOfOrder(order), name, proof, within }
    const input = lookupName && JSON.stringify({ order, account }, (_, value) => typeof value === 'bigint' ? { bigint: `${value}` } : value)
    if (input && Buffer.byteLength(input) <= maxOrderInput) this.field.lookup = { name: lookupName, input }
    this.find = (/** @type {AbortSignal} */ signal) => lookup(order, { signal, account })
    this.log = log
  }

  /**
   * Reserves a key, and answers the questions about its order. It returns a question about the key.
   * @template {{ question?: Question }} Result
   * @param {number} wait
   * @param {(wait: number, pays: PaymentField, previous?: Result) => Promise<Result>} reserve makes one call, with a new owner
   * @returns {Promise<Result>}
   */
  async reserve(wait, reserve) {
    const waitUntil = performance.now() + wait
    let result = await reserve(wait, this.field)
    for (let late = 0; result.question?.order;) {
      if (wait === 0 && ++late > maxQuestions) {
        throw new OncedError('request_in_progress', 'the order has changed during each of its lookups', { retry_after: 1 })
      }
      const answer = { token: result.question.token, status: await this.status(parseDuration(result.question.within)) }
      wait = Math.max(waitUntil - performance.now(), 0)
      result = await reserve(wait, { ...this.field, answer }, result)
    }
    return result
  }

  /** @returns {Promise<PaymentField>} the field for an operation that runs in any case, and therefore gets no question */
  async observe() {
    return { ...this.field, answer: { status: await this.status(observedLookupTime) } }
  }

  /**
   * Is like observe, but throws the refusal of an order that may be paid. It needs no cluster.
   * @param {number} timeout of the operation
   * @returns {Promise<PaymentField>}
   */
  async admit(timeout) {
    const status = await this.status(lookupTime(timeout))
    if (status === 'unpaid' || status === 'failed') return { ...this.field, answer: { status } }
    if (status === 'paid') throw alreadyPaid()
    throw new OncedError('guard_in_progress', 'A payment of the order may still succeed.', { retry_after: 1 })
  }

  /**
   * Runs the lookup. After a failure, it logs the reason and returns "unknown".
   * @param {number} limit in milliseconds
   * @returns {Promise<string>}
   */
  async status(limit) {
    const controller = new AbortController()
    const { signal } = controller
    const aborted = new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)))
    const timer = setTimeout(() => controller.abort(new Error(`no result within ${limit} ms`)), limit)
    try {
      const status = await Promise.race([aborted, this.find(signal)])
      if (typeof status === 'string' && orderStatuses.includes(status)) return status
      const text = typeof status === 'string' ? JSON.stringify(status.slice(0, 40)) : status ? `a value of the type ${typeof status}` : status
      throw new TypeError(`it returned ${text}; expected one of ${orderStatuses.join(', ')}`)
    } catch (error) {
      // The first argument of console.error is a format, so it must not contain the order.
      this.log.error('onced: the lookup of an order failed:', JSON.stringify(this.field.order.join('/')), error)
      return 'unknown'
    } finally {
      clearTimeout(timer)
    }
  }
}

/**
 * Starts to settle the interrupted payments that have the lookupName and the name of pays.
 * @param {Backend} client
 * @param {Pays} pays
 * @param {Log} log
 * @returns {() => Promise<void>} stops it
 */
function lookUpOrders(client, pays, log) {
  /** @type {(question: Question, background?: AbortSignal) => Promise<void>} Errors are only logged, because the node asks again. */
  const handle = async (question, background) => {
    try {
      const { order, account } = JSON.parse(String(question.input), (_, value) => value?.bigint ? BigInt(value.bigint) : value)
      const status = await new Payment({ ...pays, order }, account, log).status(parseDuration(question.within))
      await client.answer(question, { order_status: status, proof: pays.proof }, { scope: question.scope, account }, background)
    } catch (error) {
      const isOutdated = /** @type {Refusal} */ (error).code === 'stale_token'
      if (!isOutdated && !background?.aborted) log.warn(`onced: storing the status of an order failed: ${error}`)
    }
  }
  const query = { name: checkName('pays.lookupName', pays.lookupName), scope: '', order: pays.name }
  return registerOrders({ client, query, lookup: { find: pays.lookup, log }, handle })
}

// ---- named.cjs ------------------------------------------------------------------------------------------------------
//
// Client.operation: checks the options and the calls of a named operation, and starts its attempts.

/** @import { RunningCall } from './running.cjs' */
/** @import { Backend, Question, Refusal } from './types.cjs' */

const namedOptions = {
  timeout: undefined, scope: '', lease: '10s', wait: '10s', retention: '24h', tombstone: '0s', declined: undefined,
  onUnknown: undefined, labels: undefined, oncePer: undefined, oneAtATime: undefined, pays: undefined, resumes: undefined,
}

/** @type {(options: any) => any} */
function readNamedOptions(options) {
  const { timeout, labels, pays, scope, resumes } = readOptions(options ?? {}, namedOptions)
  refuseFlaws([
    [!timeout, "a named operation requires timeout, the longest time that a step can take, as in timeout: '30s'"],
    [typeof scope !== 'string', 'scope must be a string'],
    [resumes !== undefined && typeof resumes !== 'boolean', 'resumes must be true or false'],
    [labels !== undefined && typeof labels !== 'function', 'labels must be a function of the input, as in cart => ({ order: cart.order })'],
    [isPlainObject(pays) && typeof pays.order !== 'function', 'pays.order must be a function of the input, as in cart => cart.order'],
    [typeof pays?.within === 'number' && pays.within < 1000, "pays.within is a number, which means milliseconds; add the unit, as in '15m'"],
  ])
  const settings = readOperationOptions(options, { ...namedOptions, steps: true })
  nameGuards(readGuards(settings), () => undefined, 'because the operation has no route')
  const within = pays?.within === undefined ? undefined : `${milliseconds('within', pays.within)}ms`
  return { ...settings, pays: readPays(pays, true, ['within']), within }
}

/** @type {(options: any) => string} returns the account in the options of a call */
function callerOf(options) {
  if (!isPlainObject(options) || Object.keys(options).some(name => name !== 'account')) {
    throw new TypeError('onced: the third argument of a named operation must be { account }, without other options')
  }
  const account = customerOf(options.account)
  if (account) return account
  throw new OncedError('unauthenticated', 'the request does not belong to an account')
}

/**
 * Starts to resume the operations with a name, and returns the function that calls one.
 * @param {Backend} client
 * @param {string} name
 * @param {(context: object, input: unknown) => unknown} fn
 * @param {unknown} options
 * @returns {((key: string, input: unknown, options?: unknown) => Promise<unknown>) & { close(): Promise<void> }}
 */
function registerOperation(client, name, fn, options) {
  checkName('the name of an operation', name)
  checkFunction('operation', fn)
  const { pays, within, labels, oncePer, oneAtATime, resumes, ...settings } = { ...readNamedOptions(options), name }
  if (resumes === undefined) refuseIfServerless()

  /**
   * Each of the user's functions gets its own copy of the input, so that none sees the changes of another.
   * @type {(running: RunningCall, key: string, account: string, input: string, resume?: number) => Promise<unknown>}
   */
  async function attempt(running, key, account, input, resume) {
    const order = await pays?.order(JSON.parse(input))
    const payment = (/** @type {string=} */ within) => pays && new Payment({ ...pays, order, within }, account, client.log)
    const subject = labels && !resume ? readSubject({ labels: await labels(JSON.parse(input)) ?? {}, oncePer, oneAtATime }) : undefined
    const id = { key, account, fingerprint: '', tag: '', subject, payment: resume ? undefined : payment(undefined) }
    const field = resume ? { name, resume } : { name, account, input }
    const next = new Attempt(client, settings, id, field, payment(within))
    next.onStep = timeout => { running.timeout = Math.max(running.timeout, timeout) }
    return next.run(context => runInside(running, () => fn(context, JSON.parse(input))), resume ? 0 : settings.wait)
  }

  /** @type {(key: string, account: string, input: string, resume?: number) => Promise<unknown>} */
  function start(key, ...more) {
    joinShutdown()
    /** @type {RunningCall} */
    const running = { owners: registration.owners, timeout: settings.timeout, warn: what => logCall(client, 'warn', name, key, what) }
    return trackCall(running, attempt(running, key, ...more))
  }

  /** @type {(question: Question) => Promise<void>} */
  async function resume({ key, account = '', input = '', token }) {
    try {
      await runCall(() => start(key, account, input, token))
    } catch (error) {
      // Either someone else has the operation, or the attempt has logged its end.
      if (['stale_token', 'operation_pending', 'payment_canceled'].includes(/** @type {Refusal} */ (error)?.code)) return
      logCall(client, 'error', name, key, 'has failed in the background:', error)
    }
  }

  /** @type {(key: string, input: unknown, options?: unknown) => Promise<unknown>} */
  async function call(key, input, options) {
    const account = callerOf(options ?? {})
    if ((key ?? '') === '') throw new OncedError('idempotency_key_required', 'the request has no idempotency key')
    registration.polls ??= true
    return runCall(() => start(key, account, encodeInput(input)))
  }

  const query = { name, scope: settings.scope }
  const registration = registerResumes({ client, query, lookup: { find: fn, log: client.log }, call, handle: resume, polls: resumes })
  /** @type {typeof call} */
  const callLatest = (...args) => noteError(() => (servingFor(registration).call ?? call)(...args))
  return Object.assign(callLatest, { close: registration.close })
}

// ---- uncompared.cjs -------------------------------------------------------------------------------------------------
//
// The warning about parts of a request that neither its fingerprint nor its tag covers.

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

// ---- once.cjs -------------------------------------------------------------------------------------------------------
//
// Client.once and Client.lookup.

/** @import { Backend, Find } from './types.cjs' */

const onceOptions = { ...operationOptions, declined: undefined }

/** The property with the name and the options of a function that Client.lookup has returned. */
const registeredAs = Symbol.for('onced.lookup')

/**
 * Runs fn once for each key, and returns its result.
 * @param {Backend} client
 * @param {string} key
 * @param {(reservation: object) => unknown} fn
 * @param {{ request?: unknown, account?: unknown }} given
 * @returns {Promise<unknown>}
 */
async function performOnce(client, key, fn, given = {}) {
  checkFunction('once', fn)
  const { request = null, account: customer, ...options } = given
  const account = customerOf(customer)
  if ('account' in given && !account) {
    throw new OncedError('unauthenticated', 'the account is empty; if the work belongs to no account, omit the option')
  }
  const settings = readOperationOptions(options, onceOptions)
  const isPlain = isPlainJSON(request, true)
  if (!isPlain) warnOfUncompared(request, client.log)
  const subject = readSubject(settings)
  const pays = readPays(settings.pays, false)
  const payment = pays && new Payment(pays, account, client.log)
  if (settings.lookup) {
    const { name, scope = settings.scope, declined } = settings.lookup[registeredAs] ?? {}
    if (scope !== settings.scope) {
      throw new TypeError(`onced: the lookup has the scope ${JSON.stringify(scope)}, but the call has ` +
        `${JSON.stringify(settings.scope)}; pass the same scope to client.lookup and to once`)
    }
    if (name && settings.declined && !declined) { // A decline that is found in the background would block other keys.
      throw new TypeError('onced: the call has the option declined, but its lookup does not; pass it to client.lookup, too')
    }
    settings.declined ??= declined
    settings.lookup = new Lookup(settings.lookup, {
      log: client.log, name, byAccount: settings.lookupByAccount, declined: settings.declined,
    })
  }
  const id = { key, account, subject, payment, ...identifyValue(request, isPlain) }
  const operation = newOperation(client, settings, id)
  const canChange = operation.canRecover || settings.onLapse === 'retry'
  const { frame } = operation
  /** @type {typeof fn} */
  const run = reservation => frame.run(() => fn(reservation), canChange)
    .then(value => checkResponse(value, frame), thrown => new ThrownRedirect(thrown)) // which throws any other error again
  return runCall(() => perform(operation, run)).catch(error => failedResponse(error, frame))
}

/** @type {typeof performOnce} */
const runOnce = (...args) => noteError(() => performOnce(...args))

/**
 * Starts background lookups with a function, and returns the value for the option lookup of once.
 * @param {Backend} client
 * @param {string} name
 * @param {Find} find
 * @param {{ scope?: string, declined?: (result: unknown) => unknown }} [options]
 * @returns {Find & { close(): Promise<void> }}
 */
function registerLookup(client, name, find, options) {
  checkFunction('lookup', find)
  const { scope, declined } = readOptions(options, { scope: '', declined: undefined })
  const close = register(client, new Lookup(find, { log: client.log, name, declined }), scope)
  return Object.assign(find.bind(undefined), { close, [registeredAs]: { name, scope, declined } })
}

// ---- client.cjs -----------------------------------------------------------------------------------------------------
//
// The client of the HTTP API.

const reportTimeout = 2000

/** The options of reserve that the API gets in another form. */
const notFields = ['scope', 'account', 'wait', 'labels', 'oncePer', 'oneAtATime']

/**
 * Client calls the nodes of a cluster. It repeats each call on one node after the other until the outcome is known. The
 * results are the JSON of the API (spec §5).
 */
class Client {
  #current = 0 // the index of the node that gets the next call
  #reportsTo = 0 // the index of the node that gets the next report
  #searching = false // for the leader
  #cancels = new Set()
  #binding
  #isOwn = (_, index) => !this.#binding.isForeign(index)
  #outage
  #batches = new Batches(
    () => this.#binding.enforcedAt(this.#current),
    (body, limit) => this.#sendBatch(body, limit),
    message => this.log.warn(message),
  )
  // Idle connections are closed before a node does so. Otherwise, it could close one that is about to be used.
  // A connection outlasts the request that has opened it.
  #agents = [http, https].map(({ Agent }) => {
    const agent = new Agent({ keepAlive: true, timeout: 60_000 })
    const connect = agent.createConnection.bind(agent)
    return Object.assign(agent, { createConnection: (...args) => detached(() => connect(...args)) })
  })

  constructor(options) {
    const { nodes, token, clusterId, log, timeout, onUnknown } = readOptions(options, clientOptions)
    this.nodes = parseNodes(nodes ?? (process.env.ONCED_NODES || 'http://127.0.0.1:8480'))
    this.token = token ?? process.env.ONCED_TOKEN
    this.realm = String(this.nodes.map(({ host, port }) => `${host}:${port}`).sort())
    Object.assign(this, { log, timeout, onUnknown })
    const pin = clusterId || process.env.ONCED_CLUSTER_ID?.trim()
    this.#binding = new Binding(this.nodes, pin, log, (request, limit) => this.#send(request, limit))
    this.#outage = new Outage(this.#binding)
  }

  /** @returns {string | undefined} the ID of the cluster in use, once it is chosen */
  get clusterId() {
    const { name } = this.#binding
    return name === unknownCluster ? undefined : name
  }

  /** Reserves a key. The result is a reservation or, if replayed is true, the stored response. */
  async reserve(key, options = {}) {
    const { scope, account, wait = 0, fingerprint = '', owner = randomUUID() } = options
    if (!options[byOperation]) noteCall()
    const sent = performance.now()
    const maxWait = milliseconds('wait', wait)
    const fields = Object.assign(apiFields(options, notFields), subjectFields(readSubject(options)), { fingerprint, owner })
    const body = left => Object.assign(fields, { wait: `${left}ms` })
    const { pays, lookup, lease } = options
    const isValid = ({ token, replayed, response, question }) => {
      return question ? (question.order ? pays : lookup) && question.token > 0 : replayed ? response : token > 0
    }
    // If an answer were sent twice, the node would not pause before the next lookup.
    const more = { wait: maxWait, mayJoin: true, begins: !fields.step, mayWithholdWait: !pays?.answer }
    try {
      const result = await this.#call(key, 'reserve', body, { scope, account }, isValid, more)
      if (result.question) return result
      if (result.repeated && performance.now() - sent > milliseconds('lease', lease ?? '30s') / 2) {
        const late = new OncedError('unavailable', 'the lease may have ended before the reservation arrived')
        throw Object.assign(late, { uncertain: true })
      }
      return result
    } catch (error) {
      if (error.uncertain) this.#cancel(key, owner, { scope, account })
      throw explainRefusal(error)
    }
  }

  /** Records how an operation ended: with a response { status, headers, body }, or { outcome: 'unknown', reason }. */
  complete(key, token, response, options) {
    return this.#call(key, 'complete', () => ({ token, ...completion(response) }), options, undefined, { mayJoin: true })
  }

  /** Makes the key unused again, because nothing happened. */
  release(key, token, options) {
    return this.#call(key, 'release', () => ({ token }), options, undefined, { mayJoin: true })
  }

  /** Starts a new lease. */
  renew(key, token, { lease, timeout, ...options } = {}) {
    const body = () => ({ token, ...apiFields({ lease }) })
    return this.#call(key, 'renew', body, options, result => result.lease_expires_at, { timeout })
  }

  /** Returns the record of a key. */
  get(key, options) {
    return this.#call(key, '', undefined, options)
  }

  /** Runs fn once for each key, and returns its result. Later calls return the stored result. */
  once(key, fn, options) {
    return runOnce(this, key, fn, options)
  }

  /** Starts background lookups with a function, and returns the value for the option lookup of once. */
  lookup(name, find, options) {
    return registerLookup(this, name, find, options)
  }

  /** Settles the interrupted payments of the calls of once that have the same lookupName in pays. */
  lookUpOrders(pays) {
    return { close: lookUpOrders(this, readPays(pays ?? null, false), this.log) }
  }

  /** Registers an operation that any process with its name can finish, and returns the function that calls it. */
  operation(name, fn, options) {
    return registerOperation(this, name, fn, options)
  }

  /** Returns the keys that the cluster wants to be looked up. The signal ends the call. */
  questions(body, background) {
    const requests = () => this.#requestsTo('/v1/lookups', body)
    const isValid = result => parseDuration(String(result.poll_after)) >= 0
    return this.#call('', '', undefined, undefined, isValid, { requests, background, timeout: tryTimeout })
  }

  /** Sends the result of a lookup. */
  answer({ key, token }, answer, options, background) {
    const body = () => ({ token, ...answer, ...answer.response && completion(answer.response) })
    const timeout = Math.min(this.timeout, callTimeout)
    return this.#call(key, 'answer', body, options, undefined, { background, timeout })
  }

  /** Stops its lookups and resumes, waits for its named operations and its calls in the background, and closes the connections. */
  async close() {
    for (const poller of pollersOf(this)) poller.stop()
    await awaitCalls(this)
    await Promise.all(this.#cancels)
    this.#outage.probes.abort()
    for (const agent of this.#agents) agent.destroy()
  }

  /** Returns the same request for each node. */
  requests(key, call, body, { scope, account } = {}) {
    // Proxies would resolve the keys "." and "..".
    const name = encodeURIComponent(checkKey(key)).replace(/^\.+$/, dots => '%2E'.repeat(dots.length))
    const path = `/v1/keys/${name}${call && '/' + call}${scope ? '?scope=' + encodeURIComponent(scope) : ''}`
    return this.#requestsTo(path, body, account)
  }

  #requestsTo(path, body, account) {
    const headers = { 'content-type': 'application/json', 'onced-cluster': this.#binding.name }
    if (this.token) headers.authorization = `Bearer ${this.token}`
    const tenant = accountOf(account)
    if (tenant) headers['onced-tenant'] = tenantOf(tenant)
    const request = { method: body ? 'POST' : 'GET', path, headers, body: body && JSON.stringify(body) }
    return this.nodes.map(node => Object.assign({}, node, request))
  }

  /** Like requests, for a process that exits and cannot check the nodes anymore. */
  lastRequests(key, call, body, options) {
    return this.requests(key, call, body, options).filter(this.#isOwn)
  }

  /**
   * Returns the requests that report counts of observed requests, for each node that may belong to the cluster.
   * @param {{ route: string, result: string, count: number }[]} observed
   * @returns {object[]}
   */
  reportRequests(observed) {
    return this.#requestsTo('/v1/reports', { observed }).filter(this.#isOwn)
  }

  /**
   * Sends such counts to one node, once. Returns whether it has accepted them. If not, the next call tries another one.
   * @param {{ route: string, result: string, count: number }[]} observed
   * @returns {Promise<boolean>}
   */
  async report(observed) {
    await this.#binding.bind()
    const index = this.#reportsTo
    const request = this.#requestsTo('/v1/reports', { observed })[index]
    const { status } = await this.#binding.call(index, request, reportTimeout)
    if (status !== 204) this.#reportsTo = (index + 1) % this.nodes.length
    return status === 204
  }

  /**
   * Sends a report to one node after the other, and returns whether one has accepted it. It does not keep the process alive.
   * @param {{ warnings: object[] } | { unmatched: object[] }} report
   * @param {AbortSignal} signal
   * @returns {Promise<boolean>}
   */
  async reportMistakes(report, signal) {
    await this.#binding.bind()
    for (const [index, request] of this.#requestsTo('/v1/reports', report).entries()) {
      if ((await this.#binding.call(index, { ...request, signal }, reportTimeout)).status === 204) return true
    }
    return false
  }

  /**
   * Sends a call until a node accepts or refuses it. isValid checks that a response is from a node.
   * A call with the signal background ends with it, logs nothing, and does not
   * keep the process alive. With mayJoin, its first try can be part of a batch. A long outage refuses a call that begins an
   * operation at once. With mayWithholdWait, a load balancer gets the wait only after a node has said that the key is busy.
   */
  async #call(key, name, body, options, isValid = record => record.key, more = {}) {
    const { wait = 0, timeout = this.timeout, background, mayJoin, begins } = more
    let mayWithholdWait = wait > 0 && more.mayWithholdWait
    const { requests = wait => this.requests(key, name, body?.(wait), options) } = more
    const waitUntil = performance.now() + wait
    const deadline = waitUntil + timeout
    let uncertain = false // An earlier try may have taken effect, or still can.
    let reason
    const isHurried = begins && this.#outage.hurries(wait, timeout)
    const joined = mayJoin && !isHurried && timeout >= minBatchedTimeout && this.#batches.join(name, checkKey(key), body, options)
    if (joined) {
      const share = readShare(await joined, isValid, wait)
      if (share.result) return share.result
      uncertain = Boolean(share.uncertain)
      reason = 'its batch took too long'
      if ((await joined).json?.status === 409) mayWithholdWait = false
    }
    if (this.#outage.isDown(this.#current)) this.#switchFrom(this.#current)
    const first = this.#current
    const nodes = this.nodes.map((_, i) => ({ index: (first + i) % this.nodes.length, tries: 0, notBefore: 0 }))
    let foreign // a refusal by another cluster or for a low feature level, which says more than later failures
    const awaitChoice = async survey => {
      const detail = await within(deadline - performance.now(), survey, Boolean(background))
      if (!detail) return
      throw Object.assign(new OncedError('unavailable', detail, { retry_after: 1 }), { uncertain, fromNode: true })
    }
    if (!this.clusterId) {
      requests(0) // Invalid arguments must not wait for the cluster.
      reason = 'no node has named its cluster'
      await awaitChoice(this.#binding.bind())
    }
    for (let failures = 0; ;) {
      const now = performance.now()
      const candidates = nodes.filter(({ index, tries }) => !isHurried || !tries && !this.#outage.isSilent(index))
      const node = candidates.sort((a, b) => a.notBefore - b.notBefore)[0]
      if (!node || Math.max(node.notBefore, now) >= deadline || background?.aborted) break
      if (node.notBefore > now) await sleep(node.notBefore - now, Boolean(background))
      const waitLeft = Math.max(0, Math.floor(waitUntil - performance.now()))
      const left = deadline - waitLeft - performance.now()
      // Leave time for the nodes that have not been tried.
      const limit = Math.min(tryTimeout, nodes.filter(node => !node.tries).length > 1 ? left / 2 : left)
      const withholdsWait = mayWithholdWait && this.#binding.isBalanced
      const nodeWait = withholdsWait ? 0 : waitLeft
      const request = requests(nodeWait)[node.index]
      if (nodeWait) request.check = abandon => this.#outage.check(node.index, limit, abandon)
      if (background) request.signal = background
      let result
      try {
        this.#batches.inFlight++
        result = await this.#binding.call(node.index, request, Math.max(limit, 50) + nodeWait)
      } finally {
        this.#batches.inFlight--
      }
      if (result.status < 500) this.#outage.responded(node.index)
      if (result.role === 'follower' && !background) detached(() => this.#findLeader(node.index))
      if (result.status < 300 && result.json && isValid(result.json)) return result.json
      if (withholdsWait && isBusy(result.status, result.json)) {
        mayWithholdWait = false
        continue
      }
      const error = errorOf(result)
      if (error) throw Object.assign(error, { uncertain })
      const refused = result.json?.refused
      if (!refused) uncertain ||= !result.unsent
      reason = `${request.host}:${request.port}: ${result.error ?? result.json?.detail ?? `status ${result.status}`}`
      if (refusalReason(result.json)) {
        const isFinal = refused !== 'no_leader' || await within(deadline - performance.now(), this.#outage.isTotal(node, nodes))
        // Another call may have switched to a node before it was known to be down.
        if (this.#outage.isDown(this.#current)) this.#current = node.index
        if (isFinal) throw turnedAway(result.json, uncertain)
        if (nodes.length === 1) continue // The other nodes behind a load balancer need no pause.
      }
      if (result.json?.retry === 'stop') foreign = reason
      if (result.refusal) {
        if (this.clusterId && result.refusal.identity.cluster) foreign = reason
        await awaitChoice(this.#binding.rebind(node.index, result.refusal))
        if (result.refusal.named !== this.#binding.name) { // The earlier tries were meant for another cluster.
          for (const other of nodes) Object.assign(other, { tries: 0, notBefore: 0 })
          foreign = undefined
          continue
        }
      }
      const delay = Math.min(50 * 2 ** node.tries++, 1000) * (1 + Math.random()) / 2
      node.notBefore = performance.now() + Math.max(delay, 1000 * (result.json?.retry_after ?? 0))
      // Several nodes may be down. A node that refuses the cluster's ID is up, so it needs no probe.
      // Behind a load balancer, probes could use up the turns of the right cluster.
      if (++failures > 1 && !result.refusal) this.#outage.watchAll()
      if (this.nodes.length > 1 && this.#current === node.index) {
        this.#switchFrom(node.index)
        if (!background && !refused && this.#current !== node.index) this.log.warn(`onced: switching to another node, because a call failed: ${reason}`)
      } else if (this.nodes.length === 1 && node.tries === 1 && !background && !refused && !isHurried) { // Developers need the error early.
        const isDown = result.unsent && !result.refusal
        const hint = isDown ? '. Start it with "onced serve", or set ONCED_NODES to the address of a node.' : ''
        this.log.warn(`onced: a call to the node failed; trying again: ${reason}${hint}`)
      }
    }
    if (foreign && foreign !== reason) reason += `; ${foreign}`
    if (isHurried) {
      const detail = `all nodes are down: ${reason ?? 'no response in time'}`
      throw turnedAway({ detail, retry_after: 1, refused: 'no_leader' }, uncertain)
    }
    const error = new OncedError('unavailable', `no node processed the call in time: ${reason}`, { retry_after: 1 })
    throw Object.assign(error, { uncertain, fromNode: true })
  }

  /** Makes later calls start with the next node that is not down. */
  #switchFrom(index) {
    do this.#current = (this.#current + 1) % this.nodes.length
    while (this.#outage.isDown(this.#current) && this.#current !== index)
  }

  async #sendBatch(body, timeout) {
    const index = this.#current
    const request = Object.assign(this.#requestsTo('/v1/batch', {})[index], { body })
    const result = await this.#binding.call(index, request, timeout)
    if (result.role === 'follower') this.#findLeader(index)
    return result
  }

  /**
   * Sends a request once. If it has the index of a node instead of an address, it is a probe on a new connection. If it
   * has a signal, it runs in the background, and does not keep the process alive. check is like that of Outage.
   */
  #send({ body, index, check, ...options }, timeout) {
    const isProbe = index !== undefined
    if (isProbe) Object.assign(options, this.nodes[index])
    if (isProbe && this.token) options.headers = { authorization: `Bearer ${this.token}` }
    return new Promise(resolve => {
      let unsent = true
      const advice = error => /CERT|UNABLE_TO_VERIFY/.test(error.code) ? "; set ONCED_CA to the authority of the node's certificate" : ''
      const fail = (error, timedOut) => resolve({ error: (error.message || error.code) + advice(error), unsent, timedOut })
      const isSecure = options.protocol === 'https:'
      const agent = !isProbe && this.#agents[Number(isSecure)]
      const request = (isSecure ? https : http).request(Object.assign(options, { agent }), response => {
        const chunks = []
        response.on('data', chunk => chunks.push(chunk)).on('error', fail).on('end', () => {
          const { statusCode: status, headers: { 'onced-role': role, 'content-type': type } } = response
          const json = parseObject(Buffer.concat(chunks))
          resolve({ status, role, type, json, identity: identityOf(response.headers, status === 503 && json?.cluster) })
        })
      })
      const transferTime = (body?.length ?? 0) / 256 // at 256 KB per second
      const abandon = async () => {
        await scheduler.yield() // If a handler has blocked the event loop, the response can be waiting to be read.
        fail(new Error('no response in time'), true)
        request.destroy() // An error could reach a socket that has just lost its listeners, and end the process.
      }
      const timer = setTimeout(abandon, timeout + transferTime)
      const checks = check?.(abandon)
      if (checks) request.on('close', () => clearInterval(checks))
      if (options.signal) timer.unref()
      request.on('error', fail).on('close', () => clearTimeout(timer)).on('socket', socket => {
        if (options.signal) socket.unref()
        if (socket.connecting) socket.once('connect', () => { unsent = false })
        else unsent = false
      })
      request.end(body)
    })
  }

  /** Searches for the leader in the background, because a follower has to forward calls. */
  async #findLeader(follower) {
    if (this.#searching || this.nodes.length === 1 || this.#current !== follower) return
    this.#searching = true
    await Promise.all(this.requests('-', '').map(async (request, i) => {
      const { role } = await this.#binding.call(i, { ...request, path: '/readyz' }, 1000)
      if (role === 'leader' && this.#current === follower) this.#current = i
    }))
    setTimeout(() => { this.#searching = false }, 1000).unref()
  }

  /** Cancels a reserve that may have taken effect, so that no reservation remains. */
  #cancel(key, owner, options) {
    const task = { lastCalls: () => this.lastRequests(key, 'release', { owner }, options) }
    shutdown.begin(task)
    const cancel = this.#call(key, 'release', () => ({ owner }), options, undefined, { timeout: cancelTimeout })
      .catch(error => this.log.warn(`onced: a reservation can remain until its lease ends: ${error}`))
      .finally(() => {
        this.#cancels.delete(cancel)
        shutdown.end(task)
      })
    this.#cancels.add(cancel)
  }
}

// ---- memory-guards.cjs ----------------------------------------------------------------------------------------------
//
// The guards of the client in memory. The Go package fsm is the reference.

/** @import { Entry } from './memory.cjs' */
/** @import { Guard, Subject } from './types.cjs' */

/** @typedef {{ entry: Entry, label: string, code: string }} Obstacle a record for which a guard refuses another key */

/** What each refusal says about the other request. The later a code is, the less there is to wait for. */
const guardTexts = new Map([
  ['guard_in_progress', 'is still running'],
  ['guard_outcome_unknown', 'may have taken effect'],
  ['guard_already_done', 'has already been processed'],
])

/** @type {(entry: Entry) => boolean} whether an earlier attempt or a step may have had an effect */
const mayHaveHadEffect = ({ hasRunBefore, steps = [] }) => hasRunBefore || [...steps].some(step => !step.record.declined)

/** @type {(entry: Entry) => boolean} whether an operation with steps has stopped before it had any effect */
const isIdle = entry => Boolean(entry.isResumable) && !entry.call && entry.record.state === 'unknown' && !mayHaveHadEffect(entry)

/** @type {(entry: Entry) => boolean} whether it is a named operation that is running, or can be resumed */
const goesOn = ({ record: { operation } }) => Boolean(operation && !operation.stopped)

/** @type {(a: Subject | undefined, b: Subject | undefined) => boolean} whether guards of the same name have different values */
const contradicts = (a, b) => guardsOf(a).some(one => {
  return guardsOf(b).some(other => one.name === other.name && a?.labels[one.label] !== b?.labels[other.label])
})

/**
 * Returns the record that decides the refusal of a key, or undefined if its guards let it run.
 * @param {Entry[]} others
 * @param {string} tenant
 * @param {Subject} subject
 * @returns {Obstacle | undefined}
 */
function findObstacle(others, tenant, subject) {
  const obstacles = guardsOf(subject).flatMap(guard => others.flatMap(entry => {
    const { subject: theirs, record: { state, declined, tenant: owner } } = entry
    const isMember = theirs && guardsOf(theirs).some(one => one.name === guard.name &&
      theirs.labels[one.label] === subject.labels[guard.label] && (owner === tenant || one.acrossAccounts && guard.acrossAccounts))
    if (!isMember || declined || isIdle(entry) || state === 'completed' && guard !== subject.oncePer) return []
    const code = state === 'completed' ? 'guard_already_done' : state === 'unknown' && !goesOn(entry) ? 'guard_outcome_unknown' : 'guard_in_progress'
    return [{ entry, label: guard.label, code }]
  }))
  const order = [...guardTexts.keys()]
  return obstacles.sort((a, b) => order.indexOf(b.code) - order.indexOf(a.code))[0]
}

/**
 * Returns the refusal for an obstacle. As for a duplicate, an unknown outcome is final unless a retry can settle it.
 * @param {Obstacle} obstacle
 * @returns {Error & { retry?: string }}
 */
function guardRefusal({ entry: { record, isResumable }, label, code }) {
  const isDone = code === 'guard_already_done'
  const canChange = code === 'guard_in_progress' || !isDone && !record.operation && (record.lookup || isResumable || record.on_lapse === 'retry')
  const advice = canChange ? 'Send it again in a moment.'
    : isDone ? 'Do not send it again, even with a new key.' : 'Do not send it again until that has been checked.'
  const detail = `Another request for the same ${label} ${guardTexts.get(code)}. This one was not started. ${advice}`
  return Object.assign(new OncedError(code, detail, canChange ? { retry_after: 1 } : { retry: 'stop' }), { fromNode: true })
}

// ---- memory-orders.cjs ----------------------------------------------------------------------------------------------
//
// The orders of the client in memory. The Go package fsm is the reference.

/** @import { Entry } from './memory.cjs' */

/**
 * @typedef {object} MemoryOrder
 * @property {string} name
 * @property {{ id: string, token: number }} [question] the open one, and the record that has it
 * @property {(() => void)[]} waiters
 */

/** @type {(order: MemoryOrder) => void} */
function endQuestion(order) {
  order.question = undefined
  for (const wake of order.waiters.splice(0)) wake()
}

/** @type {(code: string, retry?: string) => Error} */
function orderRefusal(code, retry) {
  const detail = code === 'guard_already_done' ? 'The order is already paid.' : 'It is not known yet whether the order is paid.'
  return Object.assign(new OncedError(code, `${detail} This request was not started.`, { retry }), { fromNode: true })
}

/**
 * Compares the result of a lookup with the records of its order. It changes nothing.
 * @param {Entry[]} entries
 * @param {string} status
 * @param {boolean} proof
 * @returns {{ code?: string, settled: Entry[] }} the refusal, and the records that the status changes
 */
function judgeOrder(entries, status, proof) {
  const standing = entries.filter(entry => !entry.record.declined && entry.record.order_status !== 'failed' && !isIdle(entry))
  if (standing.some(({ record }) => record.state === 'in_progress')) return { code: 'guard_in_progress', settled: [] }
  const open = standing.filter(entry => entry.record.state === 'unknown' && !entry.isResumable)
  if (status === 'paid') return { code: 'guard_already_done', settled: open }
  if (status !== 'unpaid' && status !== 'failed') return { code: 'guard_in_progress', settled: [] }
  const successes = standing.filter(({ record }) => record.state === 'completed')
  const settled = [...open, ...status === 'failed' ? successes : []].filter(entry => proof && entry.hasProof)
  if (settled.length === standing.length) return { settled }
  return { code: successes.some(entry => !settled.includes(entry)) ? 'guard_already_done' : 'guard_outcome_unknown', settled }
}

/**
 * Returns the question that precedes the payment of a named operation, or undefined if that step can start.
 * @param {Entry} operation
 * @param {string} step
 * @param {string} [status] the answer
 * @returns {object | undefined}
 */
function passPayment(operation, step, status) {
  const { record: { attempt, token }, steps = [], payment } = operation
  if (payment !== step && [...steps].some(({ record }) => record.step?.name === payment && !record.declined)) {
    throw new OncedError('invalid_request', 'an earlier step with pays was not declined', { retry: 'stop' })
  }
  if (attempt > 1) {
    if (status === 'paid') operation.canceled ??= 'The order was paid in another way.'
    if (operation.isReplaced) operation.canceled ??= 'A newer request for this order has replaced this one.'
    if (operation.canceled) {
      operation.record.steps = [...new Set(operation.record.steps).add(step)] // A later attempt passes it on its way to an undo.
      throw new OncedError('payment_canceled', `${operation.canceled} This request has charged nothing.`)
    }
    if (!status) return { order: true, token, within: '10s' }
    if (status !== 'unpaid' && status !== 'failed') throw orderRefusal('guard_in_progress')
  }
  operation.payment = step
}

// ---- memory.cjs -----------------------------------------------------------------------------------------------------
//
// A client for unit tests that keeps its records in memory.
//
// It replaces the calls of the API, so the middleware, once, lookups, and steps run the same code as with a cluster. No
// time passes for it: leases and records do not expire, and "not found" and "unpaid" count at once.

/** @import { MemoryOrder } from './memory-orders.cjs' */
/** @import { Answer, CallField, KeyRecord, PaymentField, Place, Question, Subject } from './types.cjs' */

/**
 * @typedef {object} Entry
 * @property {KeyRecord} record
 * @property {boolean} [isResumable] It was reserved with steps.
 * @property {Subject} [subject]
 * @property {MemoryOrder} [order]
 * @property {boolean} [hasProof]
 * @property {boolean} [hasRunBefore] An earlier attempt without steps may have had an effect.
 * @property {boolean} [isAsked] A lookup is running.
 * @property {boolean} [hasFailed] A lookup has settled nothing, so the next reserve, which is its caller's, is refused.
 * @property {Set<Entry>} [steps] those that are not released; undefined until the first one starts
 * @property {string[]} [released] the steps that the current attempt has released
 * @property {string[]} [skipped] released steps after which their attempt has started another one
 * @property {Entry} [operation] of a step
 * @property {CallField} [call] of a named operation
 * @property {string} [payment] the step that has started as its payment
 * @property {boolean} [isOffered] Its attempt has no caller that would get an error.
 * @property {boolean} [isReplaced] Another key has tried to pay its order.
 * @property {string} [canceled] why its payment does not start anymore
 * @property {(() => void)[]} waiters
 */

/** @type {(tenant: string, scope: string, key: string, fingerprint: string) => string} */
const stepSeed = (...parts) => createHash('sha256').update(['onced step v1', ...parts].join('\n')).digest('hex')

/** @type {(code: string, detail: string, entry?: Entry, retry?: string) => Error} */
function memoryRefusal(code, detail, entry, retry) {
  return Object.assign(new OncedError(code, detail, { retry }), { record: structuredClone(entry?.record), fromNode: true })
}

/** @type {(entry: Entry, hasLookup?: boolean) => Error} returns the refusal for a record that is running or unknown */
function unsettled(entry, hasLookup = Boolean(entry.record.lookup)) {
  if (entry.call) return operationPending(!goesOn(entry))
  if (entry.record.state === 'in_progress' || entry.isAsked) {
    return memoryRefusal('request_in_progress', 'the first request with this key is still running', entry)
  }
  const retry = hasLookup || entry.isResumable ? 'same_key' : 'stop'
  return memoryRefusal('outcome_unknown', 'the operation may have happened', entry, retry)
}

/** @type {(operation: Entry, states: string[], isExempt?: (step: Entry) => boolean) => void} throws if a step without retry has such a state */
function checkSteps({ steps = new Set() }, states, isExempt = () => false) {
  const step = [...steps].find(one => !isExempt(one) && one.record.on_lapse !== 'retry' && states.includes(one.record.state))
  if (step) throw unsettled(step)
}

/** @type {(entry: Entry | MemoryOrder, wait: number) => Promise<boolean | undefined> | false} reports whether an entry changes in time */
const changes = (entry, wait) => wait > 0 && within(wait, new Promise(resolve => entry.waiters.push(() => resolve(true))))

/** @type {(entry: Entry) => boolean} Nothing resumes it in the background, so it is useless to wait for it. */
const awaitsResume = entry => goesOn(entry) && entry.record.state === 'unknown'

/** @type {(account: unknown) => string} */
function tenantIn(account) {
  const text = accountOf(account)
  return text ? tenantOf(text) : 'default'
}

class MemoryClient extends Client {
  /** @type {Map<string, Entry>} */
  #entries = new Map()
  /** @type {Set<string>} */
  #staged = new Set()
  /** @type {Map<string, MemoryOrder>} */
  #orders = new Map()
  #lastToken = 0

  /** @param {unknown} [options] */
  constructor(options) {
    const settings = readOptions(options, { log: console, onUnknown: undefined })
    super({ ...settings, nodes: 'http://memory.invalid', clusterId: '0'.repeat(32) })
    this.realm = randomUUID()
    Object.assign(this, { questions: undefined })
  }

  /**
   * Makes the next request with a key, or with that step of it, find an unknown outcome.
   * @param {string} key
   * @param {Place & { step?: string }} [options]
   */
  stageUnknown(key, { account, ...options } = {}) {
    const { scope, step } = readOptions(options, { scope: '', step: undefined })
    this.#staged.add(this.#idOf(key, { scope, account }) + (step === undefined ? '' : checkName('the name of a step', step)))
  }

  /** Runs each unfinished named operation once, as a cluster would in the background. */
  async resume() {
    for (const { call, record: { key, scope, token, attempt, state } } of [...this.#entries.values()].filter(goesOn)) {
      const poller = pollersOf(this).filter(({ polls }) => polls !== false)
        .find(({ query }) => query.operations && query.name === call?.name && query.scope === scope)
      if (state === 'unknown') await poller?.handle({ ...call, key, scope, token, attempt, within: '10s' })
    }
  }

  /**
   * @param {string} key
   * @param {any} options the fields of the call
   * @returns {Promise<any>}
   */
  async reserve(key, options = {}) {
    if (!options[byOperation]) noteCall()
    const { pays, observeGuards, step, operation: call } = options
    if (step && pays) return this.#reserve(key, { ...options, pays: undefined, payment: pays }, false)
    if (call?.resume) options = { ...options, fingerprint: this.#held(key, call.resume, options, ['unknown']).record.fingerprint }
    else if (call) options = { ...options, fingerprint: 'call:' + identifyValue([call.name, JSON.parse(call.input)]).fingerprint }
    const order = pays && this.#orderOf(pays)
    const isAnswered = order?.question && order.question.token === pays.answer?.token
    if (isAnswered) endQuestion(order)
    return this.#reserve(key, options, order && !observeGuards, isAnswered ? pays.answer.status : undefined)
  }

  /** @type {(key: string, options: any, mustAsk: boolean, status?: string) => Promise<any>} status is that of the order */
  async #reserve(key, options, mustAsk, status) {
    const { scope = '', account, fingerprint = '', wait = 0, lookup, steps, step, pays } = options
    const order = pays && this.#orderOf(pays)
    const id = this.#idOf(key, options)
    const asked = readSubject(options)
    if (asked && step) throw memoryRefusal('invalid_request', 'a step cannot have labels or guards; give them to its operation')
    const operation = step && this.#held(step.key, step.token, { scope: step.scope, account }, ['in_progress'])
    if (operation?.skipped?.includes(step.name)) throw memoryRefusal('step_not_executed', 'the operation has continued without it')
    if (this.#staged.delete(step ? this.#idOf(step.key, { scope: step.scope, account }) + step.name : id)) {
      this.#change(this.#start(key, options, operation, asked), { state: 'unknown', unknown_reason: 'it was staged' })
    }
    const entry = this.#entries.get(id)
    if (entry) {
      const { record, record: { state, response, token, attempt, request } } = entry
      if (record.fingerprint !== fingerprint || contradicts(entry.subject, asked) || entry.order !== order && entry.order?.name === order?.name) {
        throw memoryRefusal('idempotency_conflict', 'the key was first used for a different request', entry)
      }
      if (record.order_status === 'paid') throw orderRefusal('guard_already_done')
      const runsAgain = step && options.onLapse === 'retry' && response?.body_omitted
      if (state === 'completed' && !runsAgain) {
        return { outcome: 'replayed', replayed: true, owner: record.owner, response: structuredClone(response) }
      }
      if (state === 'in_progress' || entry.isAsked) {
        if (await changes(entry, milliseconds('wait', wait))) return this.reserve(key, options)
        throw unsettled(entry)
      }
      if (record.operation?.stopped) throw unsettled(entry)
      const isTakenOver = entry.isResumable ? steps : runsAgain || record.on_lapse === 'retry'
      if (!isTakenOver) {
        if (mustAsk && entry.order === order && !lookup && !entry.isResumable) return this.#passOrder(key, options, status)
        const mayAsk = lookup && !entry.isResumable && !entry.hasFailed
        entry.hasFailed = false
        if (!mayAsk) throw unsettled(entry, Boolean(lookup))
        entry.isAsked = true
        return { outcome: 'lookup', replayed: false, question: { scope, key, token, attempt, request, within: '10s' } }
      }
    }
    // A step that may be repeated must not keep a retry from the lookup of a later one.
    const isRepeated = entry || operation?.call && operation.record.steps?.includes(step.name)
    if (operation) checkSteps(operation, ['unknown'], other => other === entry || Boolean(isRepeated && other.record.lookup))
    const question = options.payment && passPayment(operation, step.name, options.payment.answer?.status)
    if (question) return { outcome: 'lookup', replayed: false, question }
    const isGuarded = guardsOf(entry?.subject).length > 0
    const subject = isGuarded ? entry?.subject : asked ?? entry?.subject
    // An operation that may have had an effect can always continue, or two of them could block each other for good.
    const mustPass = subject && !(entry && isGuarded && !isIdle(entry))
    const obstacle = mustPass ? findObstacle([...this.#entries.values()].filter(one => one !== entry), tenantIn(account), subject) : undefined
    if (obstacle && !options.observeGuards) {
      const [refusal, limit, began] = [guardRefusal(obstacle), milliseconds('wait', wait), performance.now()]
      if (refusal.retry !== 'same_key' || awaitsResume(obstacle.entry) || !await changes(obstacle.entry, limit)) throw refusal
      return this.reserve(key, { ...options, wait: Math.max(limit - (performance.now() - began), 0) })
    }
    if (mustAsk && !(entry?.isResumable && !isIdle(entry))) return this.#passOrder(key, options, status)
    const observed = order && options.observeGuards && judgeOrder(this.#entriesOf(order), pays.answer?.status ?? 'unpaid', pays.proof)
    const code = obstacle?.code ?? observed?.code
    const { record } = Object.assign(this.#start(key, options, operation, subject), { isOffered: Boolean(options.operation?.resume) })
    const ignored = code && { would_refuse: code }
    Object.assign(record, ignored)
    const { token, owner, attempt, tenant } = record
    const seed = steps && { step_seed: stepSeed(tenant, scope, String(key), fingerprint), steps: record.steps }
    return { outcome: 'reserved', replayed: false, repeated: false, key, token, owner, attempt, ...seed, ...ignored }
  }

  /** @type {(key: string, options: any, status?: string) => Promise<any>} asks about the order, or applies the answer */
  async #passOrder(key, options, status) {
    const [id, order] = [this.#idOf(key, options), this.#orderOf(options.pays)]
    const entries = this.#entriesOf(order)
    for (const entry of entries.filter(goesOn)) entry.isReplaced = true
    if (entries.some(awaitsResume)) throw orderRefusal('guard_in_progress')
    if (order.question || entries.some(({ record }) => record.state === 'in_progress')) {
      const [limit, began] = [milliseconds('wait', options.wait), performance.now()]
      if (!await changes(order, limit)) throw orderRefusal(order.question?.id === id ? 'request_in_progress' : 'guard_in_progress')
      return this.reserve(key, { ...options, wait: Math.max(limit - (performance.now() - began), 0) })
    }
    if (!status) {
      order.question = { id, token: ++this.#lastToken }
      return { outcome: 'lookup', replayed: false, question: { order: true, token: order.question.token, within: '10s' } }
    }
    const { code, settled } = judgeOrder(entries, status, options.pays.proof)
    for (const [other, entry] of [...this.#entries].filter(([, one]) => settled.includes(one))) {
      const isFreed = status !== 'paid' && entry.record.state === 'unknown'
      if (isFreed) this.#entries.delete(other)
      /** @type {Partial<KeyRecord>} one that paid has settled keeps that status, because it has no response */
      const settledAs = entry.record.order_status === 'paid' ? { declined: true } : { order_status: status === 'paid' ? status : 'failed' }
      this.#change(entry, isFreed ? {} : { state: 'completed', ...settledAs })
    }
    if (!code) return this.#reserve(key, options, false)
    const own = this.#entries.get(id)
    if (own && !own.isResumable && code !== 'guard_already_done') throw unsettled(own, code === 'guard_in_progress')
    throw orderRefusal(code, code === 'guard_outcome_unknown' && !entries.some(one => one.record.unfinished && !one.call) ? 'stop' : undefined)
  }

  /** @type {(pays: PaymentField) => MemoryOrder} */
  #orderOf({ name, order: parts }) {
    return this.#orders.getOrInsert(JSON.stringify([name, parts]), { name, waiters: [] })
  }

  /** @type {(order: MemoryOrder) => Entry[]} */
  #entriesOf(order) {
    return [...this.#entries.values()].filter(entry => entry.order === order)
  }

  /** @type {(key: string, token: number, response: any, place?: Place) => Promise<KeyRecord>} */
  async complete(key, token, response, place) {
    const entry = this.#held(key, token, place)
    if (response.outcome && entry.record.operation) {
      const isStuck = [...entry.steps ?? []].some(({ record }) => record.state === 'unknown' && record.on_lapse !== 'retry' && !record.lookup)
      entry.record.operation.stopped = isStuck ? 'step' : undefined // The reason code takes time.
    }
    if (response.outcome) return this.#change(entry, { state: 'unknown', unknown_reason: response.reason })
    checkSteps(entry, ['in_progress', 'unknown'])
    const stored = /** @type {any} */ (completion(response)).response
    const isDeclined = (entry.subject || entry.operation || entry.order) && declines(stored) && !mayHaveHadEffect(entry)
    const hasUndoneSteps = entry.order && !isDeclined && declines(stored) && (entry.hasProof || response.headers?.['onced-outcome'])
    if (hasUndoneSteps || entry.canceled) entry.record.order_status = 'failed'
    delete entry.record.operation
    const blocks = entry.subject && { blocks: entry.subject.oncePer && !isDeclined || undefined }
    return this.#change(entry, { state: 'completed', response: stored, ...isDeclined && { declined: true }, ...blocks })
  }

  /** @type {(key: string, token: number, place?: Place) => Promise<unknown>} */
  async release(key, token, place) {
    const entry = this.#held(key, token, place)
    if (entry.steps) return this.#change(entry, { state: 'unknown', unknown_reason: 'it was released after a step' })
    if (entry.isOffered && !entry.isReplaced) return this.#change(entry, { state: 'unknown', unknown_reason: 'its resume has failed' })
    this.#entries.delete(this.#idOf(key, place))
    entry.operation?.steps?.delete(entry)
    if (entry.record.state === 'in_progress') entry.operation?.released?.push(String(entry.record.step?.name))
    this.#change(entry, {})
    return { key, state: 'absent' }
  }

  /** @type {(key: string, token: number, place?: Place) => Promise<KeyRecord>} */
  async renew(key, token, place) {
    return structuredClone(this.#held(key, token, place).record)
  }

  /** @type {(key: string, place?: Place) => Promise<KeyRecord>} */
  async get(key, place) {
    const entry = this.#entries.get(this.#idOf(key, place))
    if (!entry) throw memoryRefusal('key_not_found', 'the key has no record')
    return structuredClone(entry.record)
  }

  /** @type {(question: Question, answer: Answer, place: Place) => Promise<unknown>} */
  async answer({ key, token }, { outcome, response }, place) {
    const entry = this.#held(key, token, place)
    entry.isAsked = false
    entry.hasFailed = outcome === 'unknown'
    if (outcome === 'unknown') return this.#change(entry, {})
    return response ? this.complete(key, token, response, place) : this.release(key, token, place)
  }

  async report() {
    return true
  }

  reportRequests() {
    return []
  }

  lastRequests() {
    return []
  }

  /** @type {(key: string, place?: Place) => string} */
  #idOf(key, { scope, account } = {}) {
    this.requests(key, '') // checks the key
    return JSON.stringify([accountOf(account) ?? '', scope || '', String(key)])
  }

  /** @type {(key: string, token: number, place?: Place, states?: string[]) => Entry} */
  #held(key, token, place, states = ['in_progress', 'unknown']) {
    const entry = this.#entries.get(this.#idOf(key, place))
    if (entry?.record.token === token && states.includes(entry.record.state)) return entry
    throw memoryRefusal('stale_token', 'the caller no longer holds the reservation')
  }

  /** @type {(key: string, options: any, operation?: Entry, subject?: Subject) => Entry} starts the next attempt */
  #start(key, options, operation, subject) {
    const { scope = '', fingerprint = '', owner = randomUUID(), onLapse, route, request, lookup, steps, step } = options
    const id = this.#idOf(key, options)
    const entry = this.#entries.get(id) ?? /** @type {Entry} */ ({ waiters: /** @type {Entry['waiters']} */ ([]) })
    entry.hasRunBefore ||= Boolean(entry.record) && !entry.isResumable
    entry.record = {
      key: String(key), scope, tenant: tenantIn(options.account), state: 'in_progress', fingerprint, owner,
      attempt: (entry.record?.attempt ?? 0) + 1, token: ++this.#lastToken, created_at: new Date().toISOString(),
      on_lapse: onLapse, route, request: operation?.record.request ?? request, lookup, steps: entry.record?.steps,
      step: step && { name: step.name, key: step.key, scope: step.scope },
      ...subjectFields(subject), ...guardsOf(subject).length > 0 && { blocks: true },
    }
    this.#entries.set(id, Object.assign(entry, { isResumable: steps, operation, subject, released: [] }))
    entry.call ??= options.operation
    if (entry.call) entry.record.operation = { name: entry.call.name }
    if (options.pays) Object.assign(entry, { order: this.#orderOf(options.pays), hasProof: options.pays.proof })
    if (operation) {
      (operation.steps ??= new Set()).add(entry)
      operation.skipped = [...operation.skipped ?? [], ...operation.released ?? []]
      operation.record.steps = [...new Set(operation.record.steps).add(step.name)]
    }
    return entry
  }

  /** @type {(entry: Entry, fields: Partial<KeyRecord>) => KeyRecord} */
  #change(entry, fields) {
    const record = Object.assign(entry.record, fields)
    record.unfinished = (entry.steps || entry.call) && record.state === 'unknown' || undefined
    if (entry.order) endQuestion(entry.order) // Its lookup may have missed this change.
    for (const wake of entry.waiters.splice(0)) wake()
    return structuredClone(record)
  }
}

// ---- koa.cjs --------------------------------------------------------------------------------------------------------
//
// Watches the errors of Koa.

/**
 * Runs the middleware after onced in Koa.
 * @param {object} call the result of adapt
 * @param {Watch} watch
 * @param {HeldResponse} held
 * @returns {Promise<void>}
 */
async function runKoa(call, watch, held) {
  const { request: ctx, req, res, next, middleware } = call
  // Koa omits the body, or the response to an error, if the connection is not writable.
  const isWritable = () => Reflect.get(Object.getPrototypeOf(ctx.response), 'writable', ctx.response)
  const writable = () => held.hidesDisconnect ? !res.writableEnded : isWritable()
  Object.defineProperty(ctx.response, 'writable', { configurable: true, get: writable })
  const { onerror } = ctx
  ctx.onerror = error => {
    if (error === undefined || error === null) return
    if (error === (req.stream ?? req.socket)?.errored) return ctx.app.emit('error', error, ctx) // The handler continues.
    watch.passOn(error)
    return onerror.call(ctx, error)
  }

  // koa-compose hides its functions, which can include both a handler and its error handler.
  const raised = []
  const apply = (raise, self, args) => {
    try {
      return raise.apply(self, args)
    } catch (error) {
      raised.push(error)
      throw error
    }
  }
  for (const name of ['throw', 'assert']) ctx[name] = new Proxy(ctx[name], { apply })

  watchKoaSteps(ctx.app.middleware, koaPrecedesRoute)
  let router = watchKoaRouter(ctx.router)
  const set = value => { router = watchKoaRouter(value) } // A router sets ctx.router before it lists its functions.
  Object.defineProperty(ctx, 'router', { configurable: true, enumerable: true, get: () => router, set })

  // For its first requests, a router has already listed functions that were not wrapped yet. If the handler does not
  // take next, nothing can follow it, so the wrapped ones are called from here instead.
  const rest = restOfKoaRoute(ctx, middleware)
  const dispatch = i => rest[i](ctx, async () => dispatch(i + 1))
  await (rest.length > 1 && rest.at(-1).length === 1 ? dispatch(0) : next())
  for (const error of raised) watch.passOn(error)
  call.mayBeComposed = () => mayBeComposed(ctx, watch)
  // Only an error of earlier middleware can still change a success. An unwrapped function can have caught an error.
  if (ctx.status < 300 || !enteredKoaRoutes.has(watch) && koaStepsAfter(ctx, middleware) > 1) watch.mayFree = false
}

/** @type {WeakSet<Watch>} those for which a wrapped function of a router has run */
const enteredKoaRoutes = new WeakSet()

/** @type {WeakMap<Watch, Function>} the wrapped function that was entered last */
const lastKoaSteps = new WeakMap()

/**
 * Reports whether the handler may be inside koa-compose, where an error handler can turn its error into a response unseen.
 * All functions that it returns have the same code.
 * @param {any} ctx
 * @param {Watch} watch
 * @returns {boolean}
 */
function mayBeComposed(ctx, watch) {
  const code = String(ctx.app.compose?.([]))
  const isComposed = step => String(step[unwrapped] ?? step) === code
  if (lastKoaSteps.has(watch)) return isComposed(lastKoaSteps.get(watch)) && !watch.isInCheck()
  // The function that contains the handler was entered before the middleware, or before it was wrapped.
  const routes = koaLayers(ctx).filter(({ methods }) => methods.length > 0)
  if (routes.length > 0) return routes.some(({ stack }) => isComposed(stack.at(-1)))
  return ctx.app.middleware.some(step => isComposed(step) && !koaPrecedesRoute(ctx, step))
}

/**
 * Returns how many functions of the request's router follow the middleware.
 * @param {any} ctx
 * @param {Function} middleware
 * @returns {number}
 */
function koaStepsAfter(ctx, middleware) {
  const steps = koaLayers(ctx).flatMap(({ stack }) => stack.map(step => step[unwrapped] ?? step))
  return steps.includes(middleware) ? steps.length - 1 - steps.indexOf(middleware) : 0
}

/** @type {(ctx: any) => any[]} */
const koaLayers = ctx => ctx.matched?.filter(({ methods }) => methods.length === 0 || methods.includes(ctx.method)) ?? []

/**
 * Returns the functions after the middleware in the current route, or none if its position is not certain.
 * @param {any} ctx
 * @param {Function} middleware
 * @returns {Function[]}
 */
function restOfKoaRoute(ctx, middleware) {
  const isMiddleware = step => (step[unwrapped] ?? step) === middleware
  const layers = koaLayers(ctx)
  const uses = [...ctx.app.middleware, ...layers.flatMap(({ stack }) => stack)].filter(isMiddleware)
  const route = layers.find(({ stack }) => stack.some(isMiddleware))
  const isCurrent = route?.methods.length > 0 && route.path === ctx._matchedRoute && ctx.router?.stack.includes(route)
  return uses.length === 1 && isCurrent ? route.stack.slice(route.stack.findIndex(isMiddleware) + 1) : []
}

/** @type {WeakMap<object, number>} how many layers of each router are wrapped; an application can add more */
const koaRouterSizes = new WeakMap()

/**
 * Wraps the functions of all routes of @koa/router. Returns the router.
 * @param {any} router
 * @returns {any}
 */
function watchKoaRouter(router) {
  if (!Array.isArray(router?.stack) || koaRouterSizes.get(router) === router.stack.length) return router
  koaRouterSizes.set(router, router.stack.length)
  for (const { stack, methods } of router.stack) {
    watchKoaSteps(stack, ctx => methods.length > 0 || koaLayers(ctx).some(namesMethod), methods.length > 0)
  }
  return router
}

/** @type {(layer: any) => boolean} A route of router.all can be a fallback, such as a 405, after the real handler. */
const namesMethod = ({ methods }) => methods.length > 0 && !methods.includes('OPTIONS')

/**
 * Reports whether a function of app.use is koa-jwt, or is followed by a route for the request. If not, it can be the
 * handler.
 * @param {any} ctx
 * @param {Function} step
 * @returns {boolean}
 */
function koaPrecedesRoute(ctx, step) {
  const steps = ctx.app.middleware
  const later = steps.slice(steps.indexOf(step) + 1)
  return step.name === 'jwt' || later.some(({ router }) => router?.match?.(ctx.path, ctx.method).pathAndMethod?.some(namesMethod))
}

/**
 * Wraps the functions in a list of Koa middleware.
 * @param {Function[]} steps
 * @param {(ctx: any, step: Function) => boolean} precedesHandler
 * @param {boolean} [isRoute] whether the last function is a handler
 */
function watchKoaSteps(steps, precedesHandler, isRoute = false) {
  steps.forEach((step, i) => { steps[i] = watchedKoaStep(step, precedesHandler, isRoute && i === steps.length - 1) })
}

const unwrapped = Symbol('the function that a replacement calls')

/**
 * Returns a replacement for a Koa middleware. It is a proxy, because routers read the function's properties.
 * @param {Function} step
 * @param {(ctx: any, step: Function) => boolean} precedesHandler
 * @param {boolean} isHandler
 * @returns {Function}
 */
function watchedKoaStep(step, precedesHandler, isHandler) {
  if (step[unwrapped]) return step
  const observe = async (watch, ctx, next) => {
    if (isHandler) watch.start()
    lastKoaSteps.set(watch, step)
    watch.isInCheck = () => !isHandler && precedesHandler(ctx, proxy)
    if (precedesHandler !== koaPrecedesRoute) enteredKoaRoutes.add(watch)
    let hasCaught = false
    const rethrow = error => {
      hasCaught = true
      throw error
    }
    try {
      return await step(ctx, () => Promise.resolve(next()).then(result => {
        watch.hasStarted = true
        return result
      }, rethrow))
    } catch (error) {
      if (hasCaught) watch.passOn(error)
      else watch.fail(error, () => precedesHandler(ctx, proxy))
      throw error
    }
  }
  const proxy = new Proxy(step, {
    get: (_, name) => name === unwrapped ? step : step[name],
    apply: (_, self, args) => {
      const watch = watches.get(args[0]?.req)
      return watch ? observe(watch, ...args) : step.apply(self, args)
    },
  })
  return proxy
}

// ---- get-routes.cjs -------------------------------------------------------------------------------------------------
//
// Notices a guard on a GET route, such as the address to which a provider returns a customer. It protects nothing there.

/** @import { Rule } from './rules.cjs' */
/** @import { Log } from './types.cjs' */

/**
 * Reports whether the middleware is one of the functions of a route that takes GET, but not POST. A middleware for a
 * whole router passes GET requests on purpose. Fastify does not reveal the difference.
 * @param {any} call the result of adapt
 * @returns {boolean}
 */
function isOnGetRoute({ framework, request, middleware }) {
  if (framework === 'koa') {
    /** @type {{ methods: string[], stack: any[] }[]} */
    const routes = request.matched ?? []
    return routes.some(({ methods, stack }) => isForGet(methods) && stack.some(step => (step[unwrapped] ?? step) === middleware))
  }
  /** @type {{ method?: string, handle: Function }[]} */
  const steps = request.route?.stack ?? []
  return isForGet(steps.filter(({ handle }) => handle === middleware).map(({ method }) => method?.toUpperCase()))
}

/** @type {(methods: (string | undefined)[]) => boolean} */
const isForGet = methods => methods.includes('GET') && !methods.includes('POST')

/**
 * Returns a function that takes each call, and warns once if its GET route has a guard.
 * @param {Rule[]} rules
 * @param {Log} log
 * @returns {(call: any) => void}
 */
function checkGetRoutes(rules, log) {
  let mayWarn = rules.some(rule => rule.isGuarded && !rule.template)
  return call => {
    if (!mayWarn || call.req.method !== 'GET' || !isOnGetRoute(call)) return
    mayWarn = false
    log.warn('onced: a GET route has pays or a guard, but the middleware never protects a GET, so each request runs again; ' +
      'call once in the handler, and move that option there')
  }
}

// ---- nest.cjs -------------------------------------------------------------------------------------------------------
//
// Watches the errors of Nest, which catches them before Express or Fastify see them.
//
// Only an application can register a filter or an interceptor, and a middleware does not get the application. So this
// module wraps three methods of Nest's classes. They are searched before the first request. Each request then shows
// whether the copy of Nest that handles it is among them, because Nest sets a status between the guards and the handler.

/** @import { Watch } from './watch.cjs' */

/** @type {WeakSet<Watch>} those whose request has passed the guards of a wrapped copy of Nest */
const pastNestGuards = new WeakSet()

/** @type {Map<string, boolean>} whether the copy of Nest that a file would import is wrapped */
const nestImporters = new Map()

const nestFile = /[\\/]@nestjs[\\/]core[\\/]/

/** @type {(response: any) => Watch | undefined} */
const watchOfResponse = response => watches.get(response?.raw?.req ?? response?.req)

/** @type {() => boolean} Nest needs the package reflect-metadata. */
const mayHaveNest = () => 'getMetadata' in Reflect

/**
 * Wraps the copies of Nest that the process has required. require.cache lacks ES modules, so it also wraps those that
 * the program and the file that has created the middleware would import.
 * @param {{ middleware: Function, creator?: string }} call Each middleware searches at its first request.
 */
function watchNest({ middleware, creator }) {
  if (!mayHaveNest() || !isFirstVisit(middleware)) return
  const main = resolvePath(process.argv[1] ?? 'index.js')
  const required = Object.keys(createRequire(main).cache ?? {}).filter(file => nestFile.test(file) && /core.index\.js$/.test(file))
  for (const file of [...required, main, creator ?? main]) wrapNestOf(file)
}

/**
 * Wraps the copy of Nest that a file would import, and reports whether it is wrapped.
 * @param {string} file
 * @returns {boolean}
 */
function wrapNestOf(file) {
  if (nestImporters.has(file)) return Boolean(nestImporters.get(file))
  try {
    const load = (/** @type {string} */ name) => createRequire(file)(`@nestjs/core/${name}.js`)
    nestImporters.set(file, wrapNestClasses(
      load('exceptions/exceptions-handler').ExceptionsHandler.prototype,
      load('router/router-response-controller').RouterResponseController.prototype,
      load('interceptors/interceptors-consumer').InterceptorsConsumer.prototype))
  } catch {
    nestImporters.set(file, false) // If a request needs this copy, watchNestStatus notices.
  }
  return wrapNestOf(file)
}

/** @type {(exceptions: any, responses: any, interceptors: any) => boolean} reports whether the prototypes have the methods */
function wrapNestClasses(exceptions, responses, interceptors) {
  const [{ next }, { setStatus }, { intercept }] = [exceptions, responses, interceptors]
  if (!next || !setStatus || !intercept) return false
  if (!isFirstVisit(exceptions)) return true
  /** @type {(error: unknown, host: any) => unknown} */
  exceptions.next = function (error, host) {
    failInNest(error, host.getArgs())
    return next.call(this, error, host)
  }
  /** @type {(response: unknown, status: number) => unknown} */
  responses.setStatus = function (response, status) {
    passNestGuards(watchOfResponse(response))
    return setStatus.call(this, response, status)
  }
  /** @type {(list: unknown[], args: unknown[], ...rest: unknown[]) => unknown} */
  interceptors.intercept = function (list, args, ...rest) {
    const isWatched = list?.length > 0 && watchOfResponse(args[1])
    return intercept.call(this, isWatched ? [...list, innermostInterceptor] : list, args, ...rest)
  }
  return true
}

/** @param {Watch | undefined} watch */
function passNestGuards(watch) {
  if (!watch) return
  pastNestGuards.add(watch)
  watch.start()
}

/** @type {(error: unknown, args: any[]) => void} */
function failInNest(error, [request, response]) {
  const watch = watchOfResponse(response)
  if (!watch) return
  // For Fastify, the guards are part of the handler. Pipes run after the guards, but before the controller.
  if (request.raw && !pastNestGuards.has(watch) || request[Symbol.for('nestjs:rejected-by-pipes')]) watch.hasStarted = false
  watch.fail(error, () => true, true)
}

/** Sees the error of a handler before another interceptor replaces it, or turns it into a response. */
const innermostInterceptor = {
  /** @type {(context: any, next: any) => unknown} */
  intercept(context, next) {
    const source = next.handle()
    return new source.constructor((/** @type {any} */ subscriber) => {
      watchOfResponse(context.getArgs()[1])?.start() // An interceptor can call the handler again.
      return source.subscribe({
        next: (/** @type {unknown} */ value) => subscriber.next(value),
        complete: () => subscriber.complete(),
        error(/** @type {unknown} */ error) {
          failInNest(error, context.getArgs())
          subscriber.error(error)
        },
      })
    })
  },
}

/**
 * Notices a copy of Nest that is not wrapped when it sets the status of a response. If the stack has its files, it is
 * wrapped now. A bundle has only the names of its methods.
 * @param {any} response of Express or Fastify
 * @param {Watch} watch
 */
function watchNestStatus(response, watch) {
  if (!mayHaveNest()) return
  for (const name of ['status', 'code']) {
    const original = response[name]
    if (typeof original !== 'function') continue
    response[name] = function setsStatus(/** @type {unknown[]} */ ...args) {
      if (!pastNestGuards.has(watch)) checkNestCallers(callersOf(setsStatus), watch)
      return original.apply(this, args)
    }
  }
}

/** @type {(callers: { name: string, file: string }[], watch: Watch) => void} */
function checkNestCallers(callers, watch) {
  const names = callers.map(({ name }) => name).join(' ')
  const [isStart, isError] = [/\bstatus setStatus\b/.test(names), /\b(catch|invokeCustomFilters) next\b/.test(names)]
  const file = callers.find(caller => nestFile.test(caller.file))?.file
  if (file ? !wrapNestOf(file) : isStart || isError && !watch.hasFailed) watch.miss('Nest')
  else if (isError && !watch.hasFailed) watch.mayFree = false // The copy was wrapped too late for this request.
  if (isStart) passNestGuards(watch)
}

/** @type {(handle: Function) => boolean} Nest copies the metadata of a controller's method to the function of its route. */
const isNestRoute = handle => mayHaveNest() && ['path', 'method'].every(name => /** @type {any} */ (Reflect).hasOwnMetadata(name, handle))

/** @type {(handle: Function) => boolean} reports whether Nest runs a middleware in it, or the guards and the handler of a route */
const isNestFunction = handle => isNestRoute(handle) || /ExecutionContextHost|exceptionsHandler\.next\(/.test(String(handle))

/** @type {(handle: Function) => boolean} reports whether Nest runs a middleware in it, or responds with 404 */
const isNestHelper = handle => !isNestRoute(handle) && (isNestFunction(handle) || /handledRequests|registeredPrefixes/.test(String(handle)))

// ---- express.cjs ----------------------------------------------------------------------------------------------------
//
// Watches the errors of Express.

/**
 * Wraps the layers of each router that a request enters. An application can mount routers of another copy of Express,
 * and the middleware can run before Express. A router sets req.params before it calls a layer.
 * @param {any} req
 * @param {Watch} watch
 */
function watchExpress(req, watch) {
  const watchCurrent = () => [routerOf(req), req.route].forEach(router => watchLayers(router, watch))
  const setEarlier = Object.getOwnPropertyDescriptor(req, 'params')?.set // of another middleware
  let { params } = req
  const set = value => {
    params = value
    setEarlier?.(value)
    watchCurrent()
  }
  Object.defineProperty(req, 'params', { configurable: true, enumerable: true, get: () => params, set })
  watchCurrent()
}

/**
 * Wraps the methods with which the layers of Express 4 and 5 call their functions.
 * @param {any} router or a route
 * @param {Watch} watch
 */
function watchLayers(router, watch) {
  const first = router?.stack?.[0]
  if (typeof first?.handle !== 'function' || Object.getPrototypeOf(first) === Object.prototype) return // Connect has no class.
  const layer = Object.getPrototypeOf(first)
  const names = layer.handleRequest ? ['handleRequest', 'handleError'] : ['handle_request', 'handle_error']
  if (!names.every(name => layer[name])) return watch.miss('Express')
  if (!isFirstVisit(layer)) return
  const [handleRequest, handleError] = names.map(name => layer[name])
  layer[names[0]] = function (req, res, next) {
    const watch = watches.get(req)
    const isWatched = watch && this.handle.length < 4 // Error handlers are skipped.
    return handleRequest.call(this, req, res, isWatched ? enterLayer(this, req, watch, next) : next)
  }
  layer[names[1]] = function (error, req, res, next) { // also gets the errors of res.render and res.sendFile
    const watch = watches.get(req)
    watch?.fail(error)
    return handleError.call(this, error, req, res, !watch ? next : other => {
      if (other) watch.passOn(other)
      return next(other)
    })
  }
}

/**
 * Returns the router of a request's application. In Express 4, reading app.router is an error.
 * @param {any} req
 * @returns {any}
 */
const routerOf = ({ app }) => app?._router ?? app?.router

/**
 * Notes that Express calls the function of a layer. Returns the function that the layer gets as next.
 * @param {any} layer
 * @param {any} req
 * @param {Watch} watch
 * @param {Function} next
 * @returns {(error?: unknown) => void}
 */
function enterLayer(layer, req, watch, next) {
  const steps = req.route?.stack?.filter(({ method, handle }) => {
    return handle.length < 4 && (!method || method === req.method.toLowerCase())
  }) ?? []
  // What route.all adds after the functions for the method can be a fallback, such as a 405.
  const handler = steps.findLast(({ method }) => method) ?? steps.at(-1)
  const isBeforeHandler = steps.slice(0, steps.indexOf(handler)).includes(layer)
  const isOfNest = isNestFunction(layer.handle)
  watchLayers(layer.handle, watch)
  if (!isOfNest && steps.includes(layer) && !isBeforeHandler) watch.start()
  const precedesHandler = () => isOfNest || isBeforeHandler || precedesRoute(routerOf(req), layer, req)
  watch.isInCheck = precedesHandler
  return error => {
    if (error && error !== 'route' && error !== 'router') watch.fail(error, precedesHandler)
    return next(error)
  }
}

/**
 * Reports whether a layer of app.use is followed by a route or a router for the path. If not, it can be the handler.
 * Below a path, a route must name the method, because any other one can be a fallback, such as a 404.
 * @param {any} router
 * @param {any} layer
 * @param {any} req
 * @returns {boolean}
 */
function precedesRoute(router, layer, req) {
  const stack = router?.stack ?? []
  if (!stack.includes(layer)) return stack.some(({ handle }) => precedesRoute(handle, layer, req))
  // The router has moved the part of the path that the layer matches to the end of baseUrl.
  const segments = req.baseUrl.match(/\/[^/]*/g) ?? []
  let { path } = req
  while (segments.length > 0 && matchedBy(layer, path) === undefined) path = segments.pop() + path
  const leadsToRoute = (later, path) => {
    const { route, handle, name } = later
    const matched = route || handle.stack || name === 'mounted_app' ? matchedBy(later, path) : undefined
    if (matched === undefined || !req.baseUrl) return matched !== undefined
    if (route) return route.methods[req.method.toLowerCase()] && !route.methods.trace // app.all names every method.
    const rest = path.slice(matched.length).replace(/^\/?/, '/')
    return handle.stack?.some(inner => leadsToRoute(inner, rest)) ?? matched !== '' // An application hides its routes.
  }
  try {
    return stack.slice(stack.indexOf(layer) + 1).some(later => leadsToRoute(later, path))
  } catch {
    return false // A parameter in the path is malformed.
  }
}

/** @type {(layer: any, path: string) => string | undefined} returns the beginning of a path if a layer matches it */
function matchedBy(layer, path) {
  const copy = Object.create(layer) // In some versions, match writes to its layer.
  const match = copy.match(path)
  return match ? match.path ?? copy.path : undefined
}

// ---- fastify.cjs ----------------------------------------------------------------------------------------------------
//
// Watches the errors of Fastify.

/**
 * Watches requests that reach the middleware without Fastify's objects: in front of Fastify, or through @fastify/middie,
 * as in Nest. Fastify publishes the objects before it calls the handler.
 */
function watchFastifyLater() {
  if (!isFirstVisit(watchFastifyLater)) return
  subscribe('tracing:fastify.request.handler:start', ({ request, reply }) => {
    const watch = watches.get(request.raw)
    if (!watch || watch.call.reply || watch.call.fastify) return
    watch.call.fastify = request.server
    watchFastify({ request, reply }, watch)
  })
}

/**
 * Wraps the handler of a Fastify route, and reply.send, through which Fastify passes errors.
 * @param {{ request: any, reply: any }} call
 * @param {Watch} watch
 */
function watchFastify({ request, reply }, watch) {
  const symbol = (object, name) => Object.getOwnPropertySymbols(object).find(({ description }) => description === name)
  const route = request[symbol(request, 'fastify.context')]
  if (route && isFirstVisit(route)) {
    const { handler } = route
    route.handler = function (request, reply) {
      watches.get(request.raw)?.start()
      return handler.call(this, request, reply)
    }
  }
  const isError = symbol(reply, 'fastify.reply.isError') // set if the payload was thrown
  if (!route || !isError) watch.miss('Fastify')
  watchNestStatus(reply, watch)
  watch.response = reply
  watch.isInCheck = () => Boolean(route)
  const { send } = reply
  let isSending = false
  reply.send = payload => {
    const isHandlingError = reply[symbol(reply, 'fastify.reply.nextErrorHandler')] !== undefined
    const isThrown = reply[isError] || payload instanceof Error
    if (isSending && !isHandlingError && !reply.sent) { // The response is still in a hook, such as compression.
      if (isThrown) request.log.error({ err: payload }, 'the handler failed after its response')
      if (isError) reply[isError] = false
      return reply
    }
    if (isHandlingError) watch.passOn(payload) // Errors in the response's stream or hooks have no other sign.
    else if (isThrown) watch.fail(payload, () => Boolean(route), true)
    isSending = !isThrown
    try {
      return send.call(reply, payload)
    } catch (error) {
      isSending = false
      throw error
    }
  }
}

// ---- watch.cjs ------------------------------------------------------------------------------------------------------
//
// Thrown errors.
//
// Frameworks turn a thrown error into a response, often with the error's own status. The 429 of a payment provider's
// second call would then free the key of a charge that has happened. So the middleware watches each error on its way
// to the error handler. No framework tells a middleware about the errors after it, so the module of each one wraps the
// place that calls the handlers. The wrappers do nothing for requests that are not protected. If a known framework
// handles a request without them, any status can come from an error, so only the header Onced-Outcome frees the key.

/** What the user can do if the errors of a framework are not seen. */
const hookAdvice = {
  Express: 'use Express 4 or 5',
  Fastify: 'use Fastify 5, and add the middleware as a hook',
  Hono: 'add the middleware to its routes, wrap no function named fetch',
  Koa: 'add the middleware to Koa, give a mounted application a router, and keep handlers out of koa-compose',
  Nest: 'keep @nestjs/core out of the bundle, and use Nest 11 or 12',
}

/** The files that send the responses of frameworks. The middleware can be in front of one without getting its objects. */
const senders = {
  Fastify: /node_modules[\\/]fastify[\\/]/,
  Hono: /node_modules[\\/]@hono[\\/]node-server[\\/]/,
  Koa: /node_modules[\\/]koa[\\/]/,
}

/** Watch sees the errors that are thrown after the middleware, and decides what they mean for the key. */
class Watch {
  hasStarted = false // The route's handler has been called.
  #isHandlerCalled = false // Unlike hasStarted, it is not set when a middleware of Koa continues after next.
  /** @type {() => boolean} reports whether the function that was entered last is certainly not the route's handler */
  isInCheck = () => false
  mayFree = true // A status such as 429 means that nothing happened.
  #onlyLogin = false // Of these statuses, only 401 does.
  #mayStore = true // A status such as 404 is the result.
  #mayConflict = true // So is 409, with which a provider says that its operation is still running.
  #surprises = [] // the errors that were not made to refuse a request; they can be bugs after a charge
  hasOncePer = false // A 4xx lets another key run, and no steps say what has happened.
  isCutOff = false // An error has interrupted the response.
  refusal // of a guard, which the handler has thrown
  #report // the header Onced-Outcome at the time of an error, because Koa then removes all headers
  frame // of a protected handler
  #threwInner = false // An error handler would take the error of an inner call for that of the handler.
  #errors = new Set()
  #isBlind = false // The framework can handle an error unseen.
  call
  response // the object that has the headers
  #held

  /**
   * @param {object} call the result of adapt
   * @param {HeldResponse | TappedResponse} held
   */
  constructor(call, held) {
    this.call = call
    this.response = call.reply ?? call.res
    this.#held = held
  }

  /** @returns {Promise<unknown>} the result of the middleware's next function */
  async run() {
    const { call } = this
    if (call.isStandard) return call.next(this) // It passes each error to fail.
    watches.set(call.req, this)
    // After an error of the source, Nest ends the response as if it were complete.
    call.res.on('pipe', source => source.once?.(errorMonitor, error => this.#held.isEventStream && this.fail(error)))
    this.#watchSender()
    try {
      watchExpress(call.req, this)
      if (call.framework === 'koa') return await runKoa(call, this, this.#held)
      if (call.framework === 'fastify') watchFastify(call, this)
      else if (call.framework === 'none' || isBehindMiddie(call)) watchFastifyLater()
      watchNestStatus(call.res, this)
      watchNest(call)
      return await call.next()
    } catch (error) {
      this.fail(error)
      throw error
    }
  }

  /** @returns {boolean} whether an error was seen */
  get hasFailed() {
    return this.#errors.size > 0
  }

  /** @returns {boolean} whether the handler may have made the response itself, rather than a check or an error */
  get mayHaveResponded() {
    if (this.hasFailed) return this.hasStarted && this.#report === undefined
    return this.#isHandlerCalled || !this.isInCheck()
  }

  /**
   * Notes that a framework can handle an error of this request unseen.
   * @param {keyof hookAdvice} framework
   */
  miss(framework) {
    this.mayFree = false
    this.#isBlind = true
    this.call.warnings.add('hook', framework, `cannot see the errors that handlers throw in ${framework}, so a status such as ` +
      `401 or 429 does not free a key, and its outcome is unknown; ${hookAdvice[framework]}, or set ` +
      'Onced-Outcome: not-executed if nothing has happened')
  }

  /** Checks which framework sends a status that would free the key or its guard. */
  #watchSender() {
    const { call, call: { res, res: { writeHead } } } = this
    const check = res.writeHead = (status, ...rest) => {
      const isReported = () => res.hasHeader('onced-outcome') ||
        headerEntries(rest.find(argument => typeof argument === 'object')).some(([name]) => /^onced-outcome$/i.test(name))
      const frees = outcomeOf(Number(status)) === 'not-executed' || this.#opensGuard(status) && status !== 402
      const framework = frees && !this.hasFailed && !isReported() && unwatchedFramework(call, Number(status), callersOf(check))
      if (framework) this.miss(framework)
      return writeHead.call(res, status, ...rest)
    }
  }

  /** @type {(status: number) => boolean} */
  #opensGuard(status) {
    return this.hasOncePer && declinesByStatus(status)
  }

  /** Notes that the route's handler is called. Its response is the result, even if an earlier error was ignored. */
  start() {
    this.hasStarted = this.#isHandlerCalled = this.#mayStore = this.#mayConflict = true
    this.#surprises = []
    this.refusal = undefined
    this.#threwInner = false
  }

  /**
   * Notes an error. Only the first place that sees it knows where it comes from.
   * @param {any} error
   * @param {() => boolean} [precedesHandler] reports whether that place is certainly not the route's handler
   * @param {boolean} [isGuard] whether that place is made for checks. Middleware of Express and Koa can be a controller
   *   that charges and leaves the response to the last function, so it is only trusted to refuse a login.
   */
  fail(error, precedesHandler = () => false, isGuard = false) {
    // A handler can end its event stream in a finally block, just before its error arrives here.
    if (this.#held.isComplete && !this.#held.isEventStream) return
    this.#report = this.response.getHeader('onced-outcome')
    if (this.#errors.has(error)) return
    this.#errors.add(error)
    this.#threwInner ||= !this.#report && this.frame?.isInner(error)
    this.isCutOff ||= this.#held.status > 0
    const isRefusal = !this.hasStarted && isRefusalError(error) && precedesHandler()
    this.mayFree &&= isRefusal
    this.#onlyLogin ||= !isGuard
    this.refusal = [...causesOf(error)].find(isGuardRefusal) ?? this.refusal
    if (this.refusal) throwers.set(this.refusal, this.frame)
    this.#mayConflict &&= isRefusal || isHTTPError(error) || isGuardRefusal(error)
    this.#mayStore &&= this.refusal?.retry !== 'same_key' // The advice to wait must not become a final result.
    this.#mayStore &&= isRefusal || isHTTPError(error) || !isFailedCall(error)
    if (!isRefusal && !isHTTPError(error) && !this.refusal) this.#surprises.push(error)
  }

  /**
   * Reports whether a status would open once_per or pays, although it comes from an error that does not mean a decline.
   * @param {number} status
   * @returns {boolean}
   */
  hidesError(status) {
    const errors = this.#isBlind ? [undefined] : this.#surprises
    return this.#opensGuard(status) && errors.some(error => ![402, error?.status, error?.statusCode].includes(status))
  }

  /**
   * Notes an error that an error handler passes on. If it replaces an earlier one, it means the same.
   * @param {unknown} error
   */
  passOn(error) {
    if (this.#errors.size > 0) this.#errors.add(error)
    this.fail(error)
  }

  /**
   * Returns the outcome of a response.
   * @param {number} status
   * @param {unknown} report the header Onced-Outcome
   * @returns {string}
   */
  outcome(status, report = this.#report) {
    if (this.#threwInner && String(report) !== 'executed') return 'unknown'
    if (report === undefined && this.frame?.statuses.has(status)) return 'unknown'
    const outcome = outcomeOf(status, report)
    const frees = outcome === 'not-executed' || this.#opensGuard(status) && status !== 402 && !this.refusal // see mark
    if (report === undefined && frees && this.frame?.lastError) return 'unknown'
    const isTrusted = outcome === 'executed'
      ? this.#mayStore && (status !== 409 || this.#mayConflict) && !this.hidesError(status)
      : this.mayFree && (status === 401 || !this.#onlyLogin)
    return report !== undefined || isTrusted && !this.isCutOff ? outcome : 'unknown'
  }

  /**
   * Returns the mark of the stored response.
   * @param {number} status
   * @param {unknown} report the header Onced-Outcome
   * @returns {string | undefined}
   */
  mark(status, report = this.#report) {
    // The status of an inner refusal says nothing about what the handler did before it.
    return markOf(status, report ?? (this.refusal && 'executed'), Boolean(this.call.match))
  }
}

/** @type {(call: any) => boolean} Fastify's plugins for the middleware of Express put its logger on the response. */
const isBehindMiddie = ({ framework, res }) => framework === 'express' && Boolean(res.log)

/**
 * Returns the name of the framework that sends a response if its errors are not watched.
 * @param {any} call the result of adapt
 * @param {number} status
 * @param {{ file: string }[]} callers
 * @returns {string | undefined}
 */
function unwatchedFramework(call, status, callers) {
  const { framework, request } = call
  if (framework === 'koa' && request.mountPath && !request._matchedRoute) return 'Koa' // koa-mount hides its functions.
  if (status !== 401 && call.mayBeComposed?.()) return 'Koa' // A forged webhook must not block the key of the real one.
  const watched = call.fastify || isBehindMiddie(call) ? 'fastify' : framework
  return Object.keys(senders).find(name => name.toLowerCase() !== watched && callers.some(({ file }) => senders[name].test(file)))
}

/**
 * Reports whether an error was made to become a response: by http-errors, which Express, Koa, and @fastify/sensible
 * use, by Fastify, by Nest, or by Hono. The status of any other error describes another service's response.
 * @param {any} error
 * @returns {boolean}
 */
function isHTTPError(error) {
  return typeof error?.expose === 'boolean' && typeof error.status === 'number' ||
    error?.name === 'FastifyError' || /^FST_/.test(error?.code) ||
    typeof error?.getResponse === 'function' && ('getStatus' in error || 'res' in error)
}

/**
 * Reports whether an error, or one of its causes, can be from a call to another service that has not given a final
 * result. Stripe's errors have a statusCode, those of axios and got have a response, and AWS's have $metadata.
 * @param {any} error
 * @returns {boolean}
 */
function isFailedCall(error) {
  return [...causesOf(error)].some(one => {
    const { response, $metadata, headers, name, type, code } = one ?? {}
    const status = response?.status ?? response?.statusCode ?? $metadata?.httpStatusCode ?? one?.statusCode ??
      (headers && one.status)
    const kinds = [name, type, code].filter(kind => typeof kind === 'string')
    return [401, 408, 409, 429].includes(status) || status >= 500 ||
      kinds.some(kind => /Timeout|Abort|Connection|^(ECONN|ETIMEDOUT|EPIPE|UND_ERR)/.test(kind))
  })
}

/** @type {(error: any) => Set<any>} returns an error and its causes */
function causesOf(error) {
  const causes = new Set([error])
  for (const one of causes) causes.add(one?.cause)
  return causes
}

/** The errors of common packages for authentication, uploads, and validation. */
const refusalNames = [
  'UnauthorizedError', 'AuthenticationError', 'InvalidTokenError', 'JsonWebTokenError', 'TokenExpiredError',
  'NotBeforeError', 'MulterError', 'ValidationError', 'ZodError',
]

/**
 * Reports whether an error is of a kind with which middleware refuses requests, rather than one of a failed call.
 * @param {any} error
 * @returns {boolean}
 */
function isRefusalError(error) {
  if (refusalNames.includes(error?.name) || /^FAST_JWT_/.test(error?.code)) return true
  // A service's own error class often has a statusCode, too. That of a library also has the response or its headers.
  const isOwnLogin = error?.statusCode === 401 && !['headers', 'response', 'raw', 'cause'].some(name => name in error)
  if (!isHTTPError(error)) return isOwnLogin || !isFailedCall(error)
  // ctx.throw(error) only adds properties to a foreign error. Body parsers do the same, with statuses that are stored.
  return !(Object.hasOwn(error, 'expose') && outcomeOf(error.status) === 'not-executed')
}

// ---- held.cjs -------------------------------------------------------------------------------------------------------
//
// Holds back the response of a handler until its outcome is stored.

/**
 * HeldResponse replaces the methods with which a handler writes its response, and keeps what they write until the
 * outcome is stored. Event streams and responses that are too large are sent immediately, except for their end.
 */
class HeldResponse {
  status = 0 // 0 until the handler starts its response
  onEnd = () => {} // called when the handler ends its response
  onAbort = () => {} // called when the connection is closed before that, and the handler has probably failed
  isStopped // if set, reports whether the response will be discarded
  #call
  #maxBody
  #original = {} // the methods that are replaced
  #headers = {}
  #reason // the text after the status
  #chunks = [] // the parts of the body that are not sent yet
  #events = [] // a copy of the parts of an event stream that are sent
  #expired = false // The timeout has passed.
  #toldOfClose = false // The handler knows that its connection is closed, so it may have ended its response early.
  #size = 0 // of the body so far
  #streaming = false
  #ended = false // The handler has ended its response.
  #released = false // The original methods are in use again.
  #hidden = false // The client has disconnected, but the handler does not know.
  #destroyed = false // by the handler
  #endCalled = false // The handler has called res.end, but middleware after onced can still be compressing.
  #drainListeners = [] // that middleware before onced has moved to its own stream
  #revealToRequest // see hideDisconnect

  constructor(call, maxBody) {
    const { req, res } = call
    this.#call = call
    this.watch = new Watch(call, this)
    this.#maxBody = maxBody
    const replacements = {
      writeHead: this.#start, flushHeaders: this.#startNow, write: this.#write, end: this.#end, emit: this.#emit,
      destroy: this.#destroy, on: this.#on,
    }
    for (const [name, replacement] of Object.entries(replacements)) {
      const original = this.#original[name] = res[name]
      res[name] = (...args) => this.#released ? original.apply(res, args) : replacement.apply(this, args)
    }
    if (call.isStandard) return // The rest is for code that sees res or the connection.
    let { end } = res
    const noteCall = outer => (...args) => {
      const result = outer.apply(res, args)
      this.#endCalled = this.status > 0
      return result
    }
    Object.defineProperty(res, 'end', { configurable: true, get: () => end, set: outer => { end = noteCall(outer) } })
    this.#revealToRequest = hideDisconnect(req, res, () => this.hidesDisconnect)
    // When the handler has ended a response, headersSent is false until it is sent. Otherwise, Express closes the
    // connection if the handler fails after that, and the client does not get the response.
    const properties = {
      headersSent: () => this.status > 0 && (this.#streaming || !this.isComplete),
      writableEnded: () => this.#ended,
      writableNeedDrain: original => !this.#hidden && original(),
    }
    for (const [name, value] of Object.entries(properties)) {
      const original = () => Reflect.get(Object.getPrototypeOf(res), name, res)
      Object.defineProperty(res, name, { configurable: true, get: () => this.#released ? original() : value(original) })
    }
  }

  get outcome() {
    const isTruncated = this.#ended && this.#size < this.#announced && ![204, 304].includes(this.status)
    return isTruncated || this.isBrokenOff ? 'unknown' : this.watch.outcome(this.status, this.#headers['onced-outcome'])
  }

  /** @returns {boolean} whether only a 401 or 429 says that nothing has happened, although the handler may have run */
  get mayHideEffect() {
    if (![401, 429].includes(this.status)) return false
    return this.outcome === 'not-executed' && this.#headers['onced-outcome'] === undefined && this.watch.mayHaveResponded
  }

  /** @returns {boolean} whether the response is an event stream that may lack its last events */
  get isBrokenOff() {
    return this.isEventStream && (this.#toldOfClose || this.watch.isCutOff)
  }

  /** Tells the handler of an event stream about a disconnect from now on, because the stream may have no end. */
  expire() {
    this.#expired = true
    if (!this.#hidden || this.#ended || !this.isEventStream) return
    this.#toldOfClose = true
    this.#reveal()
  }

  /** @returns {boolean} whether the handler has written its whole response, so that later errors do not matter */
  get isComplete() {
    return this.#ended || this.#endCalled
  }

  /** @returns {boolean} whether the handler must continue as if its client were still there */
  get hidesDisconnect() {
    return !this.#released && !this.#destroyed && !((this.#expired || this.#toldOfClose) && this.isEventStream)
  }

  get #announced() {
    return Number(this.#headers['content-length'] ?? 0)
  }

  /** Returns the response as it is stored. */
  stored(settings) {
    const headers = storedHeaders(this.#headers, this.#call, settings)
    const body = Buffer.concat([...this.#events, ...this.#chunks])
    return toStore({ status: this.status, headers, body, body_omitted: this.#size > this.#maxBody }, this.#mark, settings)
  }

  get #mark() {
    return this.watch.mark(this.status, this.#headers['onced-outcome'])
  }

  get #body() {
    return Buffer.concat(this.#chunks)
  }

  /** Sends the handler's response, or the end of it. */
  send(headers) {
    const { res } = this.#call
    this.#release()
    if (this.#streaming) return res.destroyed || this.#original.end.call(res, this.#body)
    const all = Object.assign(endToEnd(this.#headers), passedMark(this.status, this.#mark), headers)
    respond(res, { status: this.status, reason: this.#reason, headers: all, body: this.#body }, this.#original)
  }

  /** Sends another response instead. */
  replace(response) {
    const { req, res, headers } = this.#call
    this.#release()
    // The client must not take the response for a complete one. Without an error, HTTP/2 reports a normal end.
    if (this.#streaming) res.destroy(req.httpVersionMajor === 2 ? new Error('the response is not stored') : undefined)
    else respond(res, { ...response, headers: { ...headers, ...response.headers } }, this.#original)
  }

  /** Waits until the response is sent or the client is gone. */
  sent() {
    const { req: { socket }, res } = this.#call
    if (res.writableFinished || res.destroyed || socket.destroyed) return
    return new Promise(resolve => {
      const done = () => {
        socket.off('close', done)
        resolve()
      }
      socket.once('close', done) // A response that waits for an earlier one has no 'close' event.
      res.once('finish', done)
    })
  }

  #release() {
    this.#released = true
    this.#reveal()
  }

  /** Tells the handler that the client has disconnected. */
  #reveal() {
    const { res } = this.#call
    this.#revealToRequest?.()
    if (!this.#hidden) return
    this.#hidden = false
    for (const name of ['destroyed', '_closed']) Reflect.set(res, name, true)
    res.emit('close')
  }

  /** Replaces res.destroy, which also stream.pipeline calls if it cannot complete the response. */
  #destroy(error) {
    this.#destroyed = true
    this.#toldOfClose ||= !this.#ended
    this.#reveal()
    return this.#original.destroy.call(this.#call.res, error)
  }

  /**
   * Replaces res.on. The package compression takes the listeners for 'drain', where res.emit does not reach them.
   * @param {string} event
   * @param {Function} listener
   */
  #on(event, listener) {
    const { res } = this.#call
    const result = this.#original.on.call(res, event, listener)
    if (event === 'drain' && !res.rawListeners(event).includes(listener)) this.#drainListeners.push(listener)
    return result
  }

  /** Replaces res.writeHead. A second call has no effect. */
  #start(status, reason, headers) {
    const { req, res } = this.#call
    if (this.status) return res
    if (!(status >= 200 && status <= 999)) throw new RangeError(`invalid status code: ${status}`)
    if (typeof reason !== 'string') {
      headers = reason
      reason = req.httpVersionMajor === 2 ? undefined : res.statusMessage // HTTP/2 has no reasons.
    }
    for (const [name, value] of headerEntries(headers)) res.setHeader(name, value)
    this.status = Number(status)
    this.#reason = reason
    this.#headers = Object.assign({}, res.getHeaders())
    if (!this.isEventStream) return res
    this.#stream()
    if (this.#expired) setImmediate(() => this.expire()) // The client can have left before the stream began.
    return res
  }

  #startNow() {
    const { res } = this.#call
    if (!this.status) res.writeHead(res.statusCode) // which other middleware can have replaced, too
  }

  /** @returns {boolean} */
  get isEventStream() {
    return hasEvents(this.#headers)
  }

  #write(chunk, encoding, callback = encoding) {
    this.#startNow()
    if (this.#ended) return true
    this.#keep(chunk, encoding)
    if (typeof callback === 'function') process.nextTick(callback)
    if (!this.#streaming && this.#size > this.#maxBody) this.#stream()
    return !this.#streaming || this.#forward()
  }

  #end(chunk, encoding, callback) {
    const { res } = this.#call
    const onFinish = [chunk, encoding, callback].find(argument => typeof argument === 'function')
    if (this.#ended) return res
    this.#startNow()
    if (chunk && chunk !== onFinish) this.#keep(chunk, encoding)
    if (onFinish) res.once('finish', onFinish)
    this.#ended = true
    this.onEnd()
    return res
  }

  #keep(chunk, encoding) {
    const bytes = Buffer.from(chunk, encoding) // a copy, because the handler can reuse its buffer
    this.#chunks.push(bytes)
    this.#size += bytes.length
  }

  /** Starts to send the response before its end. */
  #stream() {
    const { res } = this.#call
    if (misleads(this.status, this.outcome) || this.isStopped?.()) { // The client will get an error instead.
      this.#chunks = []
      return
    }
    this.#streaming = true
    setHeaders(res, { ...omit(this.#headers, ['onced-outcome']), ...passedMark(this.status, this.#mark), ...markers(false) })
    this.#original.writeHead.call(res, this.status, this.#reason)
    this.#original.flushHeaders.call(res)
  }

  /** Sends what is kept, unless it is the end of the body. */
  #forward() {
    const { res } = this.#call
    if (this.#size === this.#announced) return true
    const bytes = this.#body
    this.#chunks = []
    if (this.#size > this.#maxBody) this.#events = []
    else this.#events.push(bytes)
    if (!this.#hidden) return res.destroyed || this.#original.write.call(res, bytes)
    if (!this.isEventStream || this.#size <= this.#maxBody) return true
    setImmediate(() => this.#drain()) // A stream without an end must not block the event loop.
    return false
  }

  #drain() {
    const { res } = this.#call
    res.emit('drain')
    for (const listener of this.#drainListeners.splice(0)) listener.call(res)
  }

  /**
   * Hides from the handler that the client has disconnected. Otherwise, streams would stop, and the response would
   * never end. To the handler, the response seems to wait for an earlier one on the same connection.
   */
  #emit(event, ...args) {
    const { req, res } = this.#call
    const isHTTP2 = req.httpVersionMajor === 2
    if (isHTTP2 && event === 'finish' && !this.#ended && this.hidesDisconnect) return true // It precedes 'close'.
    if (event !== 'close' || this.#ended) return this.#original.emit.call(res, event, ...args)
    const { readableEnded, errored } = req.socket ?? {} // If neither is set, the service has closed the connection.
    const isClosedByService = !isHTTP2 && !readableEnded && !errored
    if (isClosedByService || !this.hidesDisconnect) {
      this.#toldOfClose = true
      this.onAbort()
    }
    if (!this.hidesDisconnect) return this.#original.emit.call(res, event, ...args)
    this.#hidden = true
    Reflect.set(res, 'socket', null)
    for (const name of ['destroyed', '_closed']) Reflect.set(res, name, false)
    process.nextTick(() => this.#drain())
    return true
  }
}

/** @type {(headers: Record<string, unknown>) => boolean} */
const hasEvents = headers => /^\s*text\/event-stream\s*(;|$)/i.test(headers['content-type'])

/**
 * Hides a disconnect from code that watches the request or its connection, as frameworks do to cancel a handler or its
 * stream. Returns a function that delivers what was hidden.
 * @param {any} req
 * @param {any} res
 * @param {() => boolean} isHidden
 * @returns {() => void}
 */
function hideDisconnect(req, res, isHidden) {
  const { socket, destroy, stream: connection = socket } = req // In HTTP/2, each request has its own stream.
  if (!connection?.rawListeners) return () => {} // Tools that call an application directly have no connection.
  const { emit } = connection
  const postponed = []
  const events = ['close', 'error']
  const earlier = new Set(connection.rawListeners('close').concat(connection.rawListeners('error'))) // Node.js's own are among them.
  res.once('socket', () => earlier.add(connection.rawListeners('close').at(-1))) // after waiting for another response
  res.__onFinished = null // Otherwise, the package on-finished serves later callers with its earlier listener.
  const emitToEarlier = connection.emit = (event, ...args) => {
    for (const listener of events.includes(event) && isHidden() ? connection.rawListeners(event) : []) {
      if (earlier.has(listener)) continue
      connection.off(event, listener)
      postponed.push(() => listener.apply(connection, args))
    }
    return emit.call(connection, event, ...args)
  }

  req.destroy = (...args) => { // would discard the part of the body that the handler has not read yet
    if (args[0]?.code !== 'ECONNRESET' || !isHidden()) return destroy.apply(req, args)
    postponed.push(() => destroy.apply(req, args))
    return req
  }

  const state = { destroyed: false, readable: true, writable: true }
  const bind = value => typeof value === 'function' ? value.bind(socket) : value
  const openSocket = new Proxy(socket, { get: (_, name) => state[name] ?? bind(socket[name]) })
  let current = socket
  Object.defineProperty(req, 'socket', {
    configurable: true,
    get: () => current && isHidden() && !connection.writable ? openSocket : current,
    set: value => { current = value },
  })
  if (connection !== socket) {
    const isAborted = () => !isHidden() && Reflect.get(Object.getPrototypeOf(req), 'aborted', req)
    Object.defineProperty(req, 'aborted', { configurable: true, get: isAborted })
  }

  return () => {
    if (connection.emit === emitToEarlier) connection.emit = emit
    for (const deliver of postponed.splice(0)) process.nextTick(deliver)
  }
}

// ---- incoming.cjs ---------------------------------------------------------------------------------------------------
//
// Presents a standard Request to the middleware as a request of node:http.

/** @type {(request: Request, members: any) => void} It keeps the object, because frameworks add their own members. */
function override(request, members) {
  for (const name in members) Object.defineProperty(request, name, { configurable: true, value: members[name] })
}

/**
 * @param {Request} request
 * @param {{ arrayBuffer(): Promise<ArrayBuffer> }} reader of the body, which a framework can have cached
 * @returns {any}
 */
function incomingOf(request, reader = request) {
  const { method, url, signal } = request
  const headers = Object.fromEntries(request.headers)
  headers['accept-encoding'] = '' // A replay must be decompressed, because Next.js removes its Content-Encoding.
  return {
    method, url, signal, headers,
    rawHeaders: Object.entries(headers).flat(),
    socket: { readableEnded: true }, // A close counts as the client's disconnect.
    /** @type {(req: any, max: number, keepsOriginal: boolean) => Promise<Buffer | undefined>} replaces that of request.cjs */
    async readAhead(req, max, keepsOriginal) {
      const needsCopy = keepsOriginal || !headers['content-length'] // A copy is slower, but can stop at the limit.
      const reading = needsCopy && !request.bodyUsed ? readCopy(request.clone().body, max) : reader.arrayBuffer().then(Buffer.from)
      const bytes = await reading.finally(() => {
        if (signal.aborted) throw incompleteBody() // After a disconnect, Next.js passes an empty body.
      })
      if (bytes) keepReadable(request, bytes)
      req.readableLength = bytes?.length
      return bytes
    },
  }
}

/** @type {(copy: ReadableStream | null, max: number) => Promise<Buffer | undefined>} The original stays intact. */
async function readCopy(copy, max) {
  const bytes = await readUpTo(copy?.values({ preventCancel: true }), max)
  copy?.cancel().catch(() => {}) // This settles only when the original ends.
  return bytes
}

/** @type {PropertyDescriptor & ThisType<Request>} A new getter for each request would burden the garbage collector. */
const newStream = {
  get() {
    return this.clone().body
  },
}

/** @type {(request: Request, body: any) => void} lets the functions of the options and the handler each read the body */
function keepReadable(request, body) {
  const clone = () => new Request(request.url, { body, method: request.method, headers: request.headers })
  const text = async () => new TextDecoder().decode(body)
  Object.defineProperty(request, 'body', newStream)
  override(request, {
    clone, text,
    bodyUsed: false,
    json: () => text().then(JSON.parse),
    arrayBuffer: () => clone().arrayBuffer(),
    blob: () => clone().blob(),
    bytes: () => clone().bytes(),
    formData: () => clone().formData(),
  })
}

/** @type {(request: Request, reservation: any) => void} The reservation's signal does not abort after a disconnect. */
function showReservation(request, { key, signal }) {
  override(request, { signal })
  if (request.headers.get('idempotency-key') === key) return
  override(request, { headers: new Headers(request.headers) }) // The original can be immutable.
  request.headers.set('idempotency-key', key)
}

// ---- outgoing.cjs ---------------------------------------------------------------------------------------------------
//
// Turns what the middleware writes to a response of node:http into a standard Response.

const sendTime = 500 // for the framework to send the last response before a signal ends the process

class Outgoing extends ServerResponse {
  /** @type {PromiseWithResolvers<Response>} */
  result = Promise.withResolvers()
  /** @type {PassThrough | undefined} the body, if it is sent before its end */
  #stream
  #isLate = shutdown.isStopping() // Refusals must not prolong a shutdown.

  /** @type {(status: number) => any} */
  writeHead(status) {
    this.status = Math.min(status, 599) // A fetched Response can have one that its constructor refuses.
  }

  flushHeaders() {
    this.#stream = new PassThrough().on('drain', () => this.emit('drain'))
    this.#respond(Readable.toWeb(this.#stream))
    // A framework need not cancel the body of a client that has left.
    finished(this.#stream, { signal: this.req.signal }, () => this.#close())
  }

  /** @type {(chunk: Uint8Array) => any} */
  write(chunk) {
    return this.#stream?.write(chunk)
  }

  /** @type {(body?: any) => any} */
  end(body) {
    if (this.#stream) this.#stream.end(body)
    else this.#respond(body?.length ? body : null)
    this.destroyed = true // so that the middleware does not wait until it is sent
    this.emit('finish')
    if (this.#isLate || !shutdown.isStopping()) return
    shutdown.begin(this)
    setTimeout(shutdown.end, sendTime, this)
  }

  /** @type {(error?: Error) => any} */
  destroy(error) {
    this.result.reject(error)
    this.#close(error)
  }

  /** @param {Error} [error] */
  #close(error) {
    this.#stream?.destroy(error)
    this.destroyed = true
    this.emit('close')
    this.emit('drain')
  }

  /** @param {any} body */
  #respond(body) {
    /** @type {any[]} */
    const headers = Object.entries(this.getHeaders()).flatMap(([name, values]) => [values].flat().map(value => [name, value]))
    this.result.resolve(new Response(body, { status: this.status, headers }))
  }
}

// ---- wrapper.cjs ----------------------------------------------------------------------------------------------------
//
// Protects handlers that take a standard Request and return a Response.
//
// The middleware gets stand-ins for the objects of node:http, and the handler's Response is written to one of them.
// So every rule about keys, outcomes, and streams is that of the other frameworks.

/** @import { Watch } from './watch.cjs' */

/** @typedef {(call: any) => Promise<unknown>} Serve is the middleware, for a call as adapt returns it. */
/** @typedef {(watch?: Watch) => Response | Promise<Response>} Handler It gets no watch if the request only passes. */

/** @type {(cause: unknown) => Error} A framework could turn the cause itself into a status that looks like a result. */
const failure = cause => new Error(`onced: the outcome is unknown after ${cause}`, { cause })

/** @type {(handler: Function, serve: Serve) => (...args: any[]) => Promise<Response>} */
const wrap = (handler, serve) => async (...args) => {
  const [request, context] = args
  if (!request?.clone) throw new TypeError('onced: a wrapped handler takes a Request first')
  const call = { request, args, req: incomingOf(request), params: await context?.params }
  return exchange(request, call, serve, watch => {
    // This is probably app.fetch, which turns errors into responses before the wrapper sees them.
    if (/\bfetch$/.test(handler.name)) watch?.miss('Hono')
    return handler(...args)
  })
}

/**
 * Returns the response to a request.
 * @param {Request} request
 * @param {any} call the parts that depend on the framework
 * @param {Serve} serve
 * @param {Handler} handler
 * @returns {Promise<Response>}
 */
async function exchange(request, call, serve, handler) {
  const res = new Outgoing(call.req)
  const { promise, resolve, reject } = res.result
  /** @param {Watch} [watch] */
  const next = async watch => {
    if (watch?.frame) showReservation(request, call.request.onced)
    return watch ? relay(watch, handler) : resolve(handler())
  }
  if (call.earlier) res.setHeaders(call.earlier)
  serve(Object.assign(call, { isStandard: true, res, next, parsed: {}, headers: res.getHeaders() })).catch(reject)
  const response = await promise
  if (call.failure && response.status === 500) throw call.failure // so that the framework reports it
  return response
}

/** @type {(watch: any, handler: Handler) => Promise<void>} runs a handler, and writes its response */
async function relay(watch, handler) {
  const { res } = watch.call
  /** @type {any} */
  let response, isResult
  try {
    response = await handler(watch)
    if (response.url) watch.fail(response) // The status of another service can follow an effect.
    isResult = response.cookies && isOwnRedirect(response) // NextResponse.redirect uses 307, which would release the key.
  } catch (error) {
    if (!watch.frame) res.result.reject(error) // An observed request ends as without the middleware.
    response = thrownResponse(error)?.clone() // The framework can get the original.
    isResult = isOwnRedirect(response)
    if (!isResult) watch.fail(error)
    if (!response) watch.call.failure = failure(error)
    response ??= new Response(null, { status: 500 })
  }
  try {
    if (isResult) res.setHeader('onced-outcome', 'executed')
    res.setHeaders(headersOf(response))
    res.writeHead(response.status)
    if (response.body) res.flushHeaders()
    for await (const chunk of response.body ?? []) {
      if (res.destroyed) break
      if (!res.write(chunk)) await new Promise(resolve => res.once('drain', resolve))
    }
    res.end()
  } catch (error) {
    res.destroy(failure(error))
  }
}

// ---- hono.cjs -------------------------------------------------------------------------------------------------------
//
// The middleware in Hono.

/** @type {(c: any, next: () => Promise<void>, serve: import('./wrapper.cjs').Serve) => Promise<void>} */
async function serveHono(c, next, serve) {
  const { req } = c
  if (isSafe(req)) return next()
  const [matchResult] = Object.getOwnPropertySymbols(Object.getPrototypeOf(req))
  const call = {
    framework: 'hono',
    request: c,
    req: c.oncedRequest ??= incomingOf(req.raw, req), // Nested middlewares recognize a request by this object.
    params: req.param(),
    route: req[matchResult]?.[0][req.routeIndex][0][1].path, // as routePath of hono/route, which the client cannot import
    earlier: c.body().headers,
  }
  const response = await exchange(req.raw, call, serve, async watch => {
    c.set('onced', c.onced)
    await next()
    if (!c.finalized) throw new Error('no response')
    if (watch && c.error) { // Hono does not say which function threw, so the handler may have had its effect.
      watch.fail(c.error)
      watch.isCutOff ||= c.error.status >= 500 // as after a timeout, whatever status the error handler has chosen
    }
    return c.res
  })
  c.res = undefined // Otherwise, Hono would add the headers of the handler's response.
  c.res = response
}

// ---- keys.cjs -------------------------------------------------------------------------------------------------------
//
// Keys from a function.

// This ends the scope of such keys. Otherwise, a client of another route could send one in a header, and block it.
const functionScope = 'key:function'

/**
 * Returns the key that the option key finds in a request, or undefined if the request has none and needs none.
 * @param {{ req: http.IncomingMessage, request: unknown, parsed: any }} call
 * @param {Buffer | undefined} bytes the body, if no parser has consumed it
 * @param {{ key: Function, optional: boolean, maxRequest: number, log: Console }} settings
 * @returns {Promise<string | undefined>}
 */
async function keyFromFunction(call, bytes, settings) {
  const malformed = () => new OncedError('idempotency_key_invalid', 'the body cannot be parsed, so its key cannot be read')
  const read = () => settings.key(...call.args ?? [call.request])
  const id = await withBody(call, bytes, settings, { option: 'key', malformed, read })
  if (id !== undefined && id !== null && id !== '') return plainKey(utf8(textOfID(id)))
  if (!needsKey(call, settings)) return undefined
  const detail = 'the request lacks the ID that this service uses as its idempotency key'
  throw new OncedError('idempotency_key_required', detail)
}

/**
 * Calls the function of an option. While it runs, the request has a body, even if no parser has run.
 * @param {{ req: http.IncomingMessage, parsed: any }} call
 * @param {Buffer | undefined} bytes the body, if no parser has consumed it
 * @param {{ maxRequest: number }} settings
 * @param {{ option: string, read(): unknown, malformed(): Error }} reader
 * @returns {Promise<unknown>}
 */
async function withBody({ req, parsed, isStandard }, bytes, settings, { option, read, malformed }) {
  const original = Object.getOwnPropertyDescriptor(parsed, 'body')
  let result, body
  const get = () => {
    try {
      return body ??= parseBody(req, bytes, settings.maxRequest)
    } catch {
      throw malformed()
    }
  }
  if (bytes) Object.defineProperty(parsed, 'body', { configurable: true, get, set: value => { body = value } })
  try {
    result = await read()
  } catch (error) {
    if (isStandard) get() // The function has parsed the body itself, so its error may be that of a malformed one.
    throw error instanceof OncedError ? error : new Error(`the function ${option} failed`, { cause: error })
  } finally { // Later parsers skip a request that has a body.
    if (bytes) delete parsed.body
    if (original && bytes) Object.defineProperty(parsed, 'body', original)
  }
  if (bytes?.length && !isUnread(req)) throw new Error(`the function ${option} has read the request; let it use the body`)
  return result
}

/**
 * Returns what the usual parsers make of a body: JSON, the text fields of a form, or otherwise the bytes. A repeated
 * field is an array. Throws an error if the body is malformed.
 * @param {http.IncomingMessage} req
 * @param {Buffer} bytes
 * @param {number} maxOutputLength
 * @returns {unknown}
 */
function parseBody(req, bytes, maxOutputLength) {
  if (bytes.length === 0) return {}
  const coding = headerLines(req, 'content-encoding').join().toLowerCase() || 'identity'
  if (coding !== 'identity') bytes = zlib[decoders[coding] + 'Sync'](bytes, { maxOutputLength })
  const types = headerLines(req, 'content-type')
  if (/^\s*[\w.-]+\/([\w.-]+\+)?json\s*(;|$)/i.test(types[0])) return JSON.parse(new TextDecoder().decode(bytes))
  const kind = formType(types)
  if (!kind) return bytes
  const boundary = boundaryOf(req)
  const fields = formFields(types, bytes, boundary && splitParts(bytes.toString('latin1'), boundary))
  if (!fields) throw new Error('the form is malformed')
  const values = new Map()
  for (const { name, content, isFile } of fields) {
    if (isFile) continue
    const sent = kind === 'multipart' ? content : content.replace(/^[^=]*=?/, '')
    values.getOrInsert(name, []).push(fromUTF8(kind === 'multipart' ? sent : percentDecoded(sent) ?? sent))
  }
  return Object.fromEntries([...values].map(([name, list]) => [fromUTF8(name), list.length > 1 ? list : list[0]]))
}

/**
 * Returns the text of an ID. Throws an error if different IDs could have this text.
 * @param {unknown} id
 * @returns {string}
 */
function textOfID(id) {
  const invalid = what => new OncedError('idempotency_key_invalid', `the key is ${what}`)
  const expected = '; expected a string or an integer'
  if (typeof id === 'bigint' || Number.isSafeInteger(id)) return String(id)
  if (typeof id === 'number') throw invalid('a fraction or an imprecise number' + expected)
  if (typeof id !== 'string') throw invalid(`of the type ${Array.isArray(id) ? 'array' : typeof id}${expected}`)
  if (/[\p{Surrogate}\ufffd]/u.test(id)) throw invalid('not valid Unicode') // Parsers replace invalid bytes with U+FFFD.
  if (trim(id) !== id) throw invalid('padded with spaces') // All clients would share a blank field of a form.
  if (id.includes('[object Object]')) throw invalid('the text of an object' + expected)
  if (placeholder.test(id)) throw invalid('a placeholder, which all operations would share')
  return id
}

/**
 * Returns an ID as its key. One that is not a valid key, or looks like an encoded one, is preceded by its length, or
 * replaced by a digest. The Go package stored is the reference.
 * @param {string} id one byte per character
 * @returns {string}
 */
function plainKey(id) {
  const isValid = text => text.length <= 191 && /^(?!")[!-+\--~]+$/.test(text)
  const isEncoded = text => {
    const [head, length] = /^(0|[1-9]\d*):/.exec(text) ?? []
    const end = head?.length + Number(length)
    return end === text.length || end < text.length && isEncoded(text.slice(end))
  }
  if (isValid(id) && !id.startsWith('sha256:') && !isEncoded(id)) return id
  const joined = `${id.length}:${id}`
  return isValid(joined) ? joined : 'sha256:' + createHash('sha256').update(joined, 'latin1').digest('base64url')
}

// ---- names.cjs ------------------------------------------------------------------------------------------------------
//
// Names requests for reports as gateways do (internal/reports), so that the cluster can add up their counts.

const maxNames = 50
const maxSiblings = 8 // different segments after the same prefix; more are probably names, such as those of customers
const maxSegments = 12
const maxNameLength = 256 // A name has only ASCII characters.
const wordSegment = /^(?:|v\d[a-z\d.]{0,8}|[a-z]{2,12}\d|[A-Za-z$._:-]{1,32})$/

/** RequestNames groups requests by their path without IDs, so that one route results in few names. */
class RequestNames {
  /** @type {Set<string>} */
  #names = new Set()
  /** @type {Map<string, string[]>} the segments that follow a prefix */
  #children = new Map()

  /** @type {(method: string, path: string) => { name: string, isNew: boolean }} returns a name such as "POST /orders/{id}/pay" */
  name(method, path) {
    let name = `${method} `
    for (const [i, segment] of path.replace(/^\//, '').split('/', maxSegments + 1).entries()) {
      name += `/${i < maxSegments ? this.#generalize(name, segment) : '*'}`
    }
    if (name.length > maxNameLength) name = `${name.slice(0, maxNameLength - 3)}…`
    if (!this.#names.has(name) && this.#names.size >= maxNames) name = 'other'
    const isNew = !this.#names.has(name)
    this.#names.add(name)
    return { name, isNew }
  }

  /** @type {(prefix: string, segment: string) => string} */
  #generalize(prefix, segment) {
    const known = this.#children.get(prefix) ?? []
    if (known.includes(segment)) return segment
    const general = wordSegment.test(segment) ? segment : segment.replace(/^[^:]*/, '{id}') // as in "{id}:cancel"
    if (known.length === maxSiblings || general === '{id}' || !wordSegment.test(general.replace(/^\{id\}:/, ''))) return '{id}'
    const hasRoom = this.#names.size < maxNames && prefix.length < maxNameLength && this.#children.size < maxNames * maxSegments
    if (hasRoom && !known.includes(general)) this.#children.set(prefix, [...known, general])
    return general
  }
}

// ---- templates.cjs --------------------------------------------------------------------------------------------------
//
// Finds the template of the route that a middleware runs in, such as /orders/:order/pay.
//
// The template is the default name of a guard. If two spellings of a URL had different names, the second one could
// charge again. So it comes from the declarations of the application, never from the URL, and doubt means no template.

/** @type {(path: string) => string[]} */
const segmentsOf = path => path.split('/').filter(Boolean)

/**
 * Returns the template of a call's route, or undefined if it is not certain. A wildcard can stand for several operations.
 * @param {any} call the result of adapt
 * @returns {string | undefined}
 */
function templateOf(call) {
  if (typeof call.route !== 'string') return undefined
  const isWhole = ['fastify', 'hono'].includes(call.framework)
  const prefix = isWhole ? '' : call.framework === 'koa' ? koaPrefix(call) : expressPrefix(call)
  if (prefix === undefined || (prefix + call.route).includes('*')) return undefined
  return '/' + segmentsOf(`${prefix}/${call.route}`).join('/')
}

/**
 * Returns how many segments of a call's path can belong to the prefixes of its routers and plugins.
 * @param {any} call
 * @returns {number}
 */
function mountDepth({ framework, request, prefix = '' }) {
  if (framework === 'fastify') return segmentsOf(request.server?.prefix ?? '').length
  // The router of Koa puts its prefix into the path of each layer. That of router.use ends with a wildcard.
  const layers = framework === 'koa' ? request.matched ?? [] : []
  const depths = layers.map((/** @type {any} */ { methods, path, opts }) => {
    return segmentsOf(String(methods.length > 0 ? opts?.prefix ?? '' : path).replace(/[({].*/, '')).length
  })
  return segmentsOf(prefix).length + Math.max(0, ...depths)
}

/**
 * Returns the path at which the router of Koa is mounted. koa-mount reveals only the innermost one.
 * @param {any} call
 * @returns {string | undefined}
 */
function koaPrefix({ request: { matched = [], mountPath, path }, route, url, middleware }) {
  /** @type {(layer: any) => boolean} */
  const isCurrent = ({ methods, path, stack }) => {
    return methods.length > 0 && path === route && stack.some((/** @type {any} */ step) => (step[unwrapped] ?? step) === middleware)
  }
  if (!matched.some(isCurrent)) return undefined
  const [whole, inner, both] = [splitURL(url)[0].split('#')[0], path, `${mountPath}/${path}`].map(one => segmentsOf(one).join('/'))
  if (!mountPath || whole === inner) return ''
  return whole === both ? mountPath : undefined
}

/** @type {WeakMap<object, string | undefined>} the template of the mount path of each route of Express */
const mountPaths = new WeakMap()

/**
 * Returns the template of req.baseUrl.
 * @param {any} call
 * @returns {string | undefined}
 */
function expressPrefix({ req, req: { route, app, baseUrl = '' }, next, middleware }) {
  // req.route remains set after its route. Nest wraps the middleware, but passes the function next of the route.
  const isInRoute = next !== req.next || route.stack?.some((/** @type {any} */ { handle }) => handle === middleware)
  if (!isInRoute || !app) return undefined
  const prefix = mountPaths.getOrInsertComputed(route, () => mountPathOf(app, route))
  if (prefix === undefined) return undefined
  // A function can call a router, and an application remembers only its last mount path.
  const [declared, actual] = [prefix, baseUrl].map(path => segmentsOf(path.toLowerCase()))
  const fits = declared.length === actual.length && declared.every((part, i) => part.includes(':') || part === actual[i])
  return fits ? prefix : undefined
}

/**
 * Returns the paths at which an application and the routers of a route are mounted. If there are several ways to the
 * route, they can be the same operation or different ones, so the result is undefined.
 * @param {any} app
 * @param {object} route
 * @returns {string | undefined}
 */
function mountPathOf(app, route) {
  /** @type {(router: any, outer: any[]) => any[][]} */
  const ways = (router, outer) => router.stack.flatMap((/** @type {any} */ layer) => {
    if (layer.route === route) return [outer]
    return Array.isArray(layer.handle.stack) && !outer.includes(layer) ? ways(layer.handle, [...outer, layer]) : []
  })
  const [layers = [], ...others] = ways(app._router ?? app.router, [])
  const paths = layers.map(pathOfLayer)
  for (let inner = app; inner.parent; inner = inner.parent) paths.unshift(inner.mountpath)
  return others.length === 0 && paths.every(path => typeof path === 'string') ? paths.join('/') : undefined
}

/**
 * Returns the path that a layer of app.use was declared with, if that is known. Express 4 keeps only its regular expression.
 * @param {any} layer
 * @returns {unknown}
 */
function pathOfLayer({ rawPath, slash, regexp, keys }) {
  if (slash || regexp?.fast_slash) return ''
  if (!regexp) return rawPath
  const names = keys.map((/** @type {{ name: string }} */ { name }) => name)
  const path = /^\^(.*)\\\/\?\(\?=\\\/\|\$\)$/.exec(regexp.source)?.[1]
    .replace(/(?:\(\?:\\\/|\\\/\(\?:)\(\[\^\\?\/\]\+\?\)\)/g, () => `/:${names.shift()}`)
    .replace(/\\([/.-])/g, '$1')
  return path !== undefined && /^[\w/:.~@-]*$/.test(path) ? path : undefined
}

// ---- rules.cjs ------------------------------------------------------------------------------------------------------
//
// The labels, guards, and orders of a middleware: which ones apply to a request, and their values.

/** @import { Guard, Log, Pays, Subject } from './types.cjs' */

/**
 * @typedef {object} Rule the labels and guards of a middleware, or of one of its routes
 * @property {(request: unknown, params: object) => unknown} [labels]
 * @property {Pays} [pays]
 * @property {Guard} [oncePer]
 * @property {Guard} [oneAtATime]
 * @property {boolean} isGuarded
 * @property {string} scope the option, for the names of the guards
 * @property {Set<string>} warnings those that are logged
 * @property {string} [pattern] of a route, as the option has it
 * @property {string} [method] of a route
 * @property {string} [template] of a route
 */

/** @typedef {{ rule: Rule, params: Record<string, string>, relativePath?: string, isJoined?: boolean }} Match */

const maxWarnings = 10 // of one rule
const routePattern = /^(?!GET |HEAD |OPTIONS |TRACE )([A-Z]+) (\/|(?:\/(?::\w+|[^\s/:*?#%(){}]+))+\/?)$/

/**
 * Returns the rules in the settings of a middleware: those of its routes, and then its own.
 * @param {any} settings
 * @returns {Rule[]}
 */
function readRules({ labels, oncePer, oneAtATime, pays, routes = {}, scope }) {
  /** @type {(options: any, method?: string, template?: string) => Rule} */
  const read = (options, method, template) => {
    const guards = readGuards(options)
    const pays = readPays(options.pays, true)
    if (typeof options.labels !== 'function' && !(pays && options.labels === undefined)) {
      throw new TypeError('onced: labels must be a function of the request, as in req => ({ order: req.params.order })')
    }
    const isGuarded = guardsOf(guards).length > 0 || Boolean(pays)
    return { ...guards, pays, labels: options.labels, isGuarded, scope, warnings: new Set(), method, template }
  }
  if (!isPlainObject(routes)) throw new TypeError("onced: routes must be an object, as in { 'POST /orders/:order/pay': { ... } }")
  const own = { labels, oncePer, oneAtATime, pays }
  const rules = Object.entries(routes).map(([route, options]) => {
    const [, method, path] = routePattern.exec(route) ?? []
    if (path) return { ...read(readOptions(options, own), method, '/' + segmentsOf(path).join('/')), pattern: route }
    throw new TypeError(`onced: routes has ${JSON.stringify(route)}; expected a method other than GET, and a whole path ` +
      "whose segments are text or parameters, as in 'POST /orders/:order/pay'")
  })
  return Object.values(own).some(option => option !== undefined) ? [...rules, read(own)] : rules
}

/**
 * Returns the rule that applies to a call: that of its route, or else the middleware's own.
 * @param {any} call the result of adapt
 * @param {Rule[]} rules
 * @param {boolean} hasKey
 * @returns {Match | undefined}
 */
function matchRule(call, rules, hasKey) {
  const listed = rules.filter(rule => rule.method === call.req.method)
  const paths = listed.length > 0 ? pathsOf(call) : []
  const match = matchRoute(call, listed, paths) ?? (hasKey ? matchVariant(call, listed, paths) : undefined)
  const rule = rules.find(({ template }) => !template)
  return match ?? (rule && { rule, params: call.params ?? call.request.params ?? {} })
}

/**
 * Matches the paths without the suffix of a format, and then each call that a client such as tRPC's has joined with commas.
 * @type {typeof matchRoute}
 */
function matchVariant(call, listed, paths) {
  const bare = paths.map(path => path.replace(/(\.|%2e)(json|xml)\/*$/i, ''))
  const parts = paths.flatMap(path => {
    const segments = segmentsOf(path)
    const names = segments.pop()?.split(/,|%2c/i) ?? []
    return names.length > 1 ? names.map(name => [...segments, name].join('/')) : []
  })
  const match = matchRoute(call, listed, bare.filter(path => !paths.includes(path)))
  if (match) return match
  const joined = matchRoute(call, listed.filter(rule => rule.isGuarded), [...new Set(parts)])
  return joined && { ...joined, isJoined: true }
}

/**
 * Returns the first route that matches one of the paths. If none has the whole path, it can lack a prefix of the router.
 * @param {any} call the result of adapt
 * @param {Rule[]} listed
 * @param {string[]} paths
 * @returns {Match | undefined}
 */
function matchRoute(call, listed, paths) {
  if (paths.length === 0) return undefined
  const maxDepth = mountDepth(call)
  for (let depth = 0; depth <= maxDepth; depth++) {
    for (const rule of listed) {
      const template = /** @type {string} */ (rule.template)
      const routed = depth === 0 && call.framework === 'fastify' && call.route && fastifyParams(template, call)
      if (routed) return { rule, params: routed }
      for (const path of paths.map(whole => '/' + segmentsOf(whole).slice(depth).join('/'))) {
        const params = matchPath(template, path)
        if (params) return { rule, params, relativePath: depth > 0 ? path : undefined }
      }
    }
  }
  return undefined
}

/**
 * Throws a TypeError if a guard matches below a prefix, but can be meant for a route without it. Fastify does not say
 * in which plugin a hook was added.
 * @param {any} call the result of adapt, with its match
 */
function checkRelative({ framework, request, route, match: { rule, relativePath: url } }) {
  if (url && rule.isGuarded && framework === 'fastify' && request.server.findRoute?.({ method: rule.method, url })) {
    throw new TypeError(`onced: ${rule.template} can also mean ${route}; list that whole path in the option routes too`)
  }
}

/**
 * Returns the parameters as Fastify has read them if its route has the same template, whatever their names are there.
 * @param {string} template
 * @param {any} call
 * @returns {Record<string, string> | undefined}
 */
function fastifyParams(template, { route, request }) {
  const names = matchPath(template, route)
  if (!names || !Object.values(names).every(name => /^:\w+$/.test(name))) return undefined
  return Object.fromEntries(Object.entries(names).map(([own, theirs]) => [own, request.params[theirs.slice(1)]]))
}

/**
 * Returns the paths that a router can see in a request: that of the framework, the one that was sent, with and without
 * what follows a semicolon, and that of the class URL.
 * A spelling that reaches a handler must not miss its guard.
 * @param {any} call
 * @returns {string[]}
 */
function pathsOf({ framework, request, req, prefix = '', url = req.originalUrl ?? req.url }) {
  const paths = [/#.*/, /[#;].*/].map(rest => splitURL(url)[0].replace(rest, ''))
  if (framework !== 'fastify' && typeof request.path === 'string') paths.unshift(`${prefix}/${request.path}`)
  try {
    return [...paths, new URL(url, 'http://localhost').pathname]
  } catch {
    return paths
  }
}

/**
 * Returns the parameters in a path, or undefined if it does not match. Case, percent escapes, and additional slashes
 * make no difference for the text of the template.
 * @param {string} template
 * @param {string} path
 * @returns {Record<string, string> | undefined}
 */
function matchPath(template, path) {
  const parts = segmentsOf(template)
  const values = segmentsOf(path).map(segment => {
    try {
      return decodeURIComponent(segment)
    } catch {
      return '' // A guard refuses this value.
    }
  })
  const matches = parts.length === values.length &&
    parts.every((part, i) => part[0] === ':' || part.toLowerCase() === values[i].toLowerCase())
  return matches ? Object.fromEntries(parts.flatMap((part, i) => part[0] === ':' ? [[part.slice(1), values[i]]] : [])) : undefined
}

/** @type {(what: string) => OncedError} */
const unreadable = what => new OncedError('invalid_request',
  `the body cannot be parsed, so the ${what} cannot be read; nothing was started`)

/**
 * Returns the subject of a call that a rule applies to. Without a guard, nothing about its labels fails the request.
 * @param {any} call the result of adapt, with its match
 * @param {Buffer | undefined} bytes the body, if no parser has consumed it
 * @param {{ maxRequest: number, log: Log }} settings
 * @returns {Promise<Subject | undefined>}
 */
async function subjectOfCall(call, bytes, settings) {
  const { rule, relativePath, params } = /** @type {Match} */ (call.match)
  checkRelative(call)
  const route = () => {
    if (relativePath) return undefined // A router with another prefix can have the same template.
    // The names of parameters are left out. Otherwise, renaming one would make the guard forget all orders.
    const template = (rule.template ?? templateOf(call))?.replace(/\/:[\w$]+/g, '/{}')
    return template && [rule.scope, call.req.method, template].filter(Boolean).join(' ')
  }
  const guards = nameGuards(rule, route, 'because the template of the route is not certain here; or list its whole path in the option routes')
  const warn = (/** @type {string} */ mistake) => warnOfLabels(rule, settings.log, mistake)
  const malformed = () => unreadable(`label ${guardsOf(rule)[0]?.label}`)
  try {
    const values = await withBody(call, bytes, settings, { option: 'labels', malformed, read: () => rule.labels?.(call.request, params) })
    const lacking = isPlainObject(values) && guardsOf(rule).find(({ label }) => !(label in Object(values)))
    if (lacking) warn(`the function labels does not return ${lacking.label}, so its guard refuses the request`)
    return subjectOf(values ?? {}, guards, warn)
  } catch (error) {
    if (guardsOf(rule).length > 0) throw error
    if (!(error instanceof OncedError)) warn(String(/** @type {Error} */ (error).cause ?? error))
    return undefined
  }
}

/**
 * Returns the payment of a call whose rule has pays, or why the result of its order function is invalid.
 * @param {any} call the result of adapt, with its match
 * @param {Buffer | undefined} bytes the body, if no parser has consumed it
 * @param {{ maxRequest: number, log: Log }} settings
 * @param {string | undefined} account
 * @returns {Promise<{ payment?: Payment, noOrder?: unknown }>}
 */
async function paymentOfCall(call, bytes, settings, account) {
  const { rule, params } = call.match
  const malformed = () => unreadable('order')
  const order = await withBody(call, bytes, settings, { option: 'pays.order', malformed, read: () => rule.pays.order(call.request, params) })
  if (!call.route && [order].flat().includes(undefined)) {
    warnOfRule(rule, settings.log, 'pays.order has returned undefined. If the order is in the path, which the framework has not ' +
      'parsed yet, list the route in the option routes, with order: (req, params) => params.order')
  }
  try {
    return { payment: new Payment({ ...rule.pays, order }, account, settings.log) }
  } catch (noOrder) {
    return { noOrder }
  }
}

/** @type {(rule: Rule, log: Log, mistake: string) => void} */
const warnOfLabels = (rule, log, mistake) => warnOfRule(rule, log, `labels are left out: ${mistake}`)

/** @type {(rule: Rule, log: Log, mistake: string) => void} logs each mistake once */
function warnOfRule({ warnings }, log, mistake) {
  if (warnings.has(mistake) || warnings.size >= maxWarnings) return
  warnings.add(mistake)
  log.warn(`onced: ${mistake}`)
}

// ---- identify.cjs ---------------------------------------------------------------------------------------------------
//
// Step 1 of a protected request: determines what it is about.

/**
 * Step 1: determines the account, the key, the labels, the order, and the fingerprint. tags.cjs explains why there are two.
 * Returns undefined if the request has no key, and needs none.
 */
async function identify(call, settings) {
  const { req, req: { method } } = call
  if (call.match?.isJoined) {
    throw new OncedError('invalid_request', 'the path is ambiguous, because it joins a protected call with others; send that call alone')
  }
  if (call.isStandard) await readBody(req, settings) // so that the function account can read it, too
  const mayPass = settings.key && !needsKey(call, settings) // A request without a key needs no account.
  const findAccount = () => settings.account && settings.account(...call.args ?? [call.request])
  let account = mayPass ? undefined : requireAccount(await findAccount(), settings)
  let key = settings.key ? undefined : parseKey(headerLines(req, 'idempotency-key'))
  const bytes = await readBody(req, settings)
  key ??= await keyFromFunction(call, bytes, settings)
  if (!key) return undefined
  if (mayPass) account = requireAccount(await findAccount(), settings)
  const subject = call.match && await subjectOfCall(call, bytes, settings)
  const { payment, noOrder } = call.match?.rule.pays ? await paymentOfCall(call, bytes, settings, account) : {}
  if (noOrder && (settings.mode !== 'protect' || isProtected(req, { key, account }, settings.scope))) throw noOrder // There is nothing to replay.
  const login = req.headers.authorization
  if (account && subject && [login, login?.split(' ')[1]].includes(account) && guardsOf(subject).some(guard => !guard.acrossAccounts)) {
    throw new TypeError('the account is the header Authorization, so a new login could pay again; return the ID of the ' +
      'customer, or give the guard acrossAccounts: true')
  }
  const isConsumed = !bytes
  const { body, wholeBody = body } = isConsumed ? await parsedBody(call) : { body: bytes }
  const url = req.originalUrl || req.url
  const wholeURL = arrivals.get(req)?.url ?? call.url ?? url
  const content = fingerprintOf(req, url, body)
  const isComplete = wholeURL === url && wholeBody === body
  const isForm = formType(headerLines(req, 'content-type')) !== undefined
  // In these cases, the fingerprint of this request, or of another one that has the same, can lack something.
  const mayRewrite = ['koa', 'none'].includes(call.framework)
  const isParsedUpload = isConsumed && boundaryOf(req) !== undefined
  return {
    key, account, subject, payment, noOrder, fingerprint: content,
    tag: tagOf(isComplete && !isForm ? content : fingerprintOf(req, wholeURL, wholeBody, isForm)),
    needsTag: !isComplete || mayRewrite || isParsedUpload,
    parsedFingerprint: call.isStandard && (() => parsedFingerprint(req, bytes, settings.maxRequest)),
    route: typeof call.route === 'string' ? recordedRoute(call).slice(0, 200) : undefined,
    request: `${method} ${splitURL(wholeURL)[0]}`.slice(0, 1000),
  }
}

/**
 * Returns the fingerprint that a request has in Express after a parser, which turns 10.0 into 10, and a form into an object.
 * A service can have such records from before its move. A parser loses files and the last digits of long numbers.
 * @type {(req: http.IncomingMessage, bytes: Buffer, max: number) => string | undefined}
 */
function parsedFingerprint(req, bytes, max) {
  if (boundaryOf(req) || /[\d.]{16}/.test(bytes)) return undefined
  try {
    return fingerprintOf(req, req.url, parseBody(req, bytes, max))
  } catch {
    return undefined // A parser would have refused it.
  }
}

/** @type {(call: any) => string} Nodes log this route, so the values of the parameters in its prefix are replaced. */
function recordedRoute(call) {
  const { req: { method }, prefix, route } = call
  if (!prefix) return `${method} ${route}`
  const template = templateOf(call)
  return template ? `${method} ${template}` : new RequestNames().name(method, prefix).name + route
}

/**
 * @param {unknown} value the result of the option account
 * @param {{ account?: Function }} settings
 * @returns {string | undefined} undefined if all callers share their keys
 */
function requireAccount(value, settings) {
  const account = settings.account && customerOf(value)
  if (settings.account && !account) throw new OncedError('unauthenticated', 'the request does not belong to an account')
  return account
}

/**
 * Returns the fingerprint of a request.
 * @param {http.IncomingMessage} req
 * @param {string} url
 * @param {unknown} body the bytes, or what a parser has made of them
 * @param {boolean} [sortsForm] whether the order of different fields is ignored
 * @returns {string}
 */
function fingerprintOf(req, url, body, sortsForm = false) {
  const [path, query] = splitURL(url)
  let types = headerLines(req, 'content-type')
  const coding = headerLines(req, 'content-encoding')[0]
  const plain = typeof body === 'object' && isPlainJSON(body) && body
  if (!(body instanceof Uint8Array)) { // The boundary of an upload is different in each retry.
    types = types.map(type => type.replace(/;\s*boundary=("[^"]*"|[^;]*)/i, ''))
    body = Buffer.from(typeof body === 'string' ? body : JSON.stringify(body, sortsForm ? sortMembers : null) ?? '')
  }
  return fingerprint({ method: req.method, path, query, types, coding, body, plain, sortsForm })
}

/** @type {(name: string, value: any) => unknown} a replacer for JSON.stringify */
const sortMembers = (_, value) => {
  const isObject = typeof value === 'object' && value !== null && !Array.isArray(value)
  return isObject ? Object.fromEntries(Object.entries(value).sort(byName)) : value
}

// ---- koa-prefix.cjs -------------------------------------------------------------------------------------------------
//
// Keeps @koa/router from skipping the middleware.
//
// Its routes ignore case, but the layers of router.use do not. With the prefix /api, a request for /API/charge reaches the
// handler without passing onced or the authentication. That can be the first request, and a function can hide the
// middleware from its router, so this module corrects the class of the layers before any request arrives.

/** @type {Set<string>} */
const koaImporters = new Set()

/**
 * Corrects the routers that the program and the file that has created a middleware would import.
 * @param {string} [creator] a path, or the URL of an ES module
 */
function correctKoaRouters(creator = '') {
  if (koaImporters.has(creator)) return
  koaImporters.add(creator)
  const extensions = creator.startsWith('file:') ? ['.js', '.mjs'] : ['.js']
  for (const file of [creator, resolvePath(process.argv[1] ?? 'index.js')]) {
    for (const name of ['@koa/router', 'koa-router']) {
      try {
        const load = createRequire(file)
        for (const extension of extensions) {
          const loaded = load(load.resolve(name).replace(/\.js$/, extension))
          correctKoaLayers(new (loaded.default ?? loaded)().use(() => {}))
        }
      } catch {
        // The package is missing, or a bundle hides it. A request that reaches the middleware then shows its router.
      }
    }
  }
}

/** @param {any} router any router of the class */
function correctKoaLayers(router) {
  const layer = router?.stack?.[0] && Object.getPrototypeOf(router.stack[0])
  if (typeof layer?.match !== 'function' || !isFirstVisit(layer)) return
  const { match } = layer
  /** @type {(this: any, path: string) => boolean} */
  layer.match = function (path) {
    if (match.call(this, path)) return true
    const isPrefix = this.methods.length === 0 && this.opts.pathAsRegExp && typeof this.path === 'string'
    return Boolean(isPrefix) && !this.opts.sensitive && new RegExp(`^${this.path}`, 'i').test(path)
  }
}

// ---- no-order.cjs ---------------------------------------------------------------------------------------------------
//
// Requests without a valid order, which their first attempt may have removed from the session.

const recordPollInterval = 200

/**
 * Returns the finished record of such a request, or throws its refusal. It only reads, because a reserve could start an
 * attempt that holds no order.
 * @param {import('./operation.cjs').Operation} operation
 * @param {number} wait for a running attempt, in milliseconds
 * @returns {Promise<import('./types.cjs').KeyRecord>}
 */
async function findWithoutOrder({ client, id, options }, wait) {
  for (const deadline = performance.now() + wait; ; await sleep(recordPollInterval)) {
    const record = await client.get(id.key, options).catch(error => { throw error.code === 'key_not_found' ? id.noOrder : error })
    if (record.state === 'expired') throw new OncedError('key_expired', 'the key was already used, and its response is no longer kept')
    const isSame = record.fingerprint === id.fingerprint ? !hasOtherTag(id, record.owner) : record.owner?.endsWith(id.tag)
    if (!isSame) throw otherRequest()
    if (record.order_status === 'paid') throw alreadyPaid() // Its response is a placeholder.
    if (record.state === 'completed') return record
    if (record.state !== 'in_progress') throw Object.assign(outcomeUnknown(false), { status: 409 })
    if (performance.now() >= deadline) throw new OncedError('request_in_progress', 'the first request with this key is still running', { retry_after: 1 })
  }
}

// ---- tally.cjs ------------------------------------------------------------------------------------------------------
//
// Counts observed requests.

const reportInterval = 10_000
const maxEntries = 100 // of one report

/** Tally counts observed requests, and reports them in the background from the first one on. */
class Tally {
  #client
  /** @type {Map<string, Record<string, number>>} the counts that are not reported yet, by route and result */
  #routes = new Map()
  #servers = new WeakSet()

  /** @param {Client} client */
  constructor(client) {
    this.#client = client
  }

  /**
   * @param {string} route
   * @param {string} result
   * @param {number} count
   */
  add(route, result, count = 1) {
    if (tallies.size === 0) process.on('exit', sendLastReports)
    if (!tallies.has(this)) this.#reportAfter(0)
    tallies.add(this)
    if (Buffer.byteLength(route) > 256) route = route.slice(0, 85) // A UTF-16 code unit has up to three bytes.
    if (!this.#routes.has(route) && this.#routes.size >= maxEntries - 1) route = 'other'
    const counts = this.#routes.get(route) ?? {}
    this.#routes.set(route, { ...counts, [result]: (counts[result] ?? 0) + count })
  }

  /** @param {import('node:net').Server | undefined} server */
  reportAtClose(server) {
    if (!server || this.#servers.has(server)) return
    this.#servers.add(server)
    server.once('close', () => this.#reportAfter(0, false)) // If the process ends first, lastCalls has the counts.
  }

  /** @returns {object[][]} the requests that report the remaining counts if the process exits now */
  lastCalls() {
    return this.#take().map(part => this.#client.reportRequests(part))
  }

  #reportAfter(delay, repeats = true) {
    detached(() => setTimeout(async () => {
      await this.#report().catch(error => this.#client.log.error('onced: reporting observed requests failed:', error))
      if (repeats) this.#reportAfter(reportInterval)
    }, delay)).unref()
  }

  /**
   * Announces the routes, and then reports the counts. It keeps those that no node has confirmed. The announcement
   * comes first because a node that hangs can process a report later, and would count it twice.
   */
  async #report() {
    const routes = [...this.#routes.keys()].map(route => ({ route, result: 'first', count: 0 }))
    for (let tries = 1; !await this.#client.report(routes); tries++) if (tries === this.#client.nodes.length) return
    for (const part of this.#take()) {
      if (!await this.#client.report(part)) for (const { route, result, count } of part) this.add(route, result, count)
    }
  }

  /** Removes the counts, and returns them in parts that fit into a report. */
  #take() {
    const entries = [...this.#routes].flatMap(([route, counts]) => {
      this.#routes.set(route, {})
      return Object.entries(counts).map(([result, count]) => ({ route, result, count }))
    })
    const parts = []
    while (entries.length > 0) parts.push(entries.splice(0, maxEntries))
    return parts
  }
}

// ---- observe.cjs ----------------------------------------------------------------------------------------------------
//
// Observing.
//
// With mode: 'observe', every request reaches its handler, and every response its client, as without the middleware.
// Steps 2 and 4 run beside the handler. The results are counted, and reported to the cluster.
// The mode 'emergency' is the same, except that it first refuses a payment whose order may be paid.

const maxObserveDelay = 250 // before the handler
const maxStalled = 100 // reserves that are in flight while the cluster is slow
const maxFollowers = 1000 // duplicates that wait for the end of the first attempt
const followWait = 1000 // of one reserve of such a duplicate

/** What would have happened to a protected request after a refusal. After any other error, its key is not recorded. */
const observedResults = {
  request_in_progress: 'running', outcome_unknown: 'unknown', idempotency_conflict: 'refused', key_expired: 'refused',
}

/** @type {WeakMap<http.IncomingMessage, Observation>} */
const observations = new WeakMap()

/** @type {(ending?: { outcome: string }) => boolean} */
const isNotExecuted = ending => ending?.outcome === 'not-executed'

/** Observer is the state of a middleware that only observes. */
class Observer {
  isStalled = false // The last reserve was slow, so requests do not wait for the cluster.
  isFailing = false // The last key could not be recorded.
  reserving = 0
  followers = 0
  /** @type {Map<string, Promise<unknown>>} the outcomes that are being stored, by account and key */
  storing = new Map()

  /**
   * @param {Client} client
   * @param {object} settings
   */
  constructor(client, settings) {
    Object.assign(this, { client, settings, tally: new Tally(client) })
  }

  /**
   * @param {object} call the result of adapt
   * @returns {Promise<unknown>}
   */
  async observe(call) {
    const { client, settings, tally } = this
    const mayRefuse = settings.mode === 'emergency' && call.match?.rule.pays
    const isObserved = observations.has(call.req) // The middleware is used twice.
    if (isObserved && !mayRefuse) return call.next()
    const route = routeName(call)
    tally.reportAtClose(serverOf(call))
    let id, pays
    try {
      id = await identify(call, settings)
      if (mayRefuse) pays = await id.payment.admit(settings.timeout)
    } catch (error) {
      if (mayRefuse) {
        tally.add(route, isGuardRefusal(error) ? 'guarded' : 'refused')
        return answer(call, refusal(error, call.req, settings.log))
      }
      if (!(error instanceof OncedError)) settings.log.error('onced: an observed request is not recorded:', error)
      id = false
    }
    if (isObserved || id === undefined || id && isProtected(call.req, id, settings.scope)) return call.next()
    if (!id || shutdown.isStopping() || this.isStalled && this.reserving >= maxStalled) {
      tally.add(route, id ? 'unrecorded' : 'refused')
      return call.next()
    }
    const observation = new Observation(this, new Operation(client, settings, id), route)
    observations.set(call.req, observation)
    delayShutdown(call, observation.operation)
    return observation.run(call, pays)
  }
}

/** Observation counts a request. If it gets the reservation, it stores the outcome. */
class Observation {
  #ending // how the operation ended
  #endedAt
  #isOver = false // The request has no reservation, and no longer tries to get one.
  #pays // the field of its reserves
  #watch

  /**
   * @param {Observer} observer
   * @param {Operation} operation
   * @param {string} route
   */
  constructor(observer, operation, route) {
    Object.assign(this, { observer, operation, route, name: JSON.stringify([operation.id.account, operation.id.key]) })
  }

  /**
   * @param {object} call the result of adapt
   * @param {object} [pays] the result of Payment.admit, if the order has been looked up
   * @returns {Promise<unknown>}
   */
  async run(call, pays) {
    const { observer, observer: { settings } } = this
    const { payment } = this.operation.id
    if (payment) this.#pays = pays ?? await payment.observe() // A later lookup could find the handler's own payment.
    const counted = this.#count()
    if (!observer.isStalled && !await within(maxObserveDelay, counted)) observer.isStalled = true
    if (this.#isOver) return call.next()
    const giveUp = reason => this.#end({ outcome: 'unknown', reason }) // A later end of the response counts instead.
    const timer = setTimeout(giveUp, settings.timeout, `no response after ${settings.timeout / 1000} seconds`).unref()
    const tapped = new TappedResponse(call, settings, ending => {
      clearTimeout(timer)
      this.#end(ending)
    })
    this.#watch = tapped.watch
    try {
      return await tapped.watch.run()
    } catch (error) {
      if (call.framework !== 'koa' && !tapped.isComplete) giveUp('the handler threw an error')
      throw error
    }
  }

  /**
   * Leaves the key to a later middleware that protects the request.
   * @param {Operation} other
   */
  async stepAside({ id, options }) {
    if (this.#watch) this.#watch.mayFree = false // Only the later one sees the errors.
    const { operation } = this
    if (id.account !== operation.id.account || options.scope !== operation.options.scope) return
    this.#end({ outcome: 'not-executed' })
    await within(callTimeout, operation.stopped)
  }

  /** @returns {Promise<string>} what would have happened to a protected request */
  async #count() {
    const { observer, observer: { settings, storing, tally } } = this
    const began = performance.now()
    observer.reserving++
    // A response does not wait until it is stored, so an immediate retry does.
    if (storing.has(this.name)) await within(maxObserveDelay, storing.get(this.name))
    const { result, isRunning, error } = await this.#claim(0)
    observer.reserving--
    observer.isStalled = performance.now() - began >= maxObserveDelay
    tally.add(this.route, result)
    const isFailing = result === 'unrecorded'
    if (isFailing && !observer.isFailing) {
      settings.log.warn(`onced: observed requests pass, but their keys are not recorded: ${error}`)
    }
    observer.isFailing = isFailing
    if (isRunning) this.#follow()
    else this.#settle()
    return result
  }

  /**
   * @param {number} wait
   * @returns {Promise<{ result: string, isRunning?: boolean, error?: Error }>} isRunning means that another attempt has
   *   the key, and can still release it.
   */
  async #claim(wait) {
    try {
      if (!await this.operation.claim(wait, this.#pays)) return { result: 'replayed' }
      return { result: this.operation.wouldRefuse ? 'guarded' : 'first' }
    } catch (error) {
      const isRunning = error.code === 'request_in_progress' || error.record?.state === 'in_progress'
      return { result: observedResults[error.code] ?? 'unrecorded', isRunning, error }
    }
  }

  /**
   * Waits for the end of the first attempt. If that attempt releases the key, this request takes it, because the key
   * must not be unused after a duplicate has run the operation.
   */
  async #follow() {
    const { observer } = this
    const isAllowed = ++observer.followers <= maxFollowers
    while (!isNotExecuted(this.#ending)) {
      if (!isAllowed || performance.now() - this.#endedAt > recordTimeout) {
        observer.tally.add(this.route, 'unrecorded')
        break
      }
      const next = performance.now() + followWait / 4 // A node does not wait after a conflict or an error.
      const { result, isRunning } = await this.#claim(followWait)
      if (!isRunning && result !== 'unrecorded') break
      await sleep(Math.max(next - performance.now(), 0))
    }
    observer.followers--
    this.#settle()
  }

  /** Continues after the last reserve. */
  #settle() {
    this.#isOver = !this.operation.token
    if (this.#isOver) this.operation.stop()
    else if (this.#ending) this.#end(this.#ending)
  }

  /** @param {{ outcome: string, reason?: string, response?: object }} ending */
  #end(ending) {
    // After stepAside, the key is not this request's. After an unknown outcome, a duplicate may have run unnoticed.
    if (this.#ending && ending !== this.#ending && [ending, this.#ending].some(isNotExecuted)) return
    this.#ending = ending
    this.#endedAt = performance.now()
    if (!this.operation.token) return
    const { storing } = this.observer
    storing.set(this.name, this.operation.record(ending).finally(() => storing.delete(this.name)))
  }
}

/** TappedResponse keeps a copy of what a handler writes, and passes every call on. */
class TappedResponse {
  status = 0 // 0 until the handler starts its response
  isComplete = false // The handler has ended its response.
  hidesDisconnect = false
  #headers = {}
  #chunks = []
  #size = 0
  #isWriting = false // The original methods call each other.
  #hasParts = false // The handler has called res.write.
  #call
  #settings

  /**
   * @param {object} call the result of adapt
   * @param {object} settings
   * @param {(ending: object) => void} onEnd is called at the end of the response, and if the client leaves before that
   */
  constructor(call, settings, onEnd) {
    const { req, res, res: { writeHead, write, end } } = call
    this.#call = call
    this.#settings = settings
    this.watch = new Watch(call, this)
    res.writeHead = (...args) => {
      this.#start(args[0], args.slice(1).find(argument => typeof argument === 'object'))
      return writeHead.apply(res, args)
    }
    res.write = (...args) => {
      this.#hasParts ||= !this.#isWriting
      return this.#pass(write, args)
    }
    res.end = (...args) => {
      if (this.isComplete || this.#isWriting) return end.apply(res, args)
      const isGone = hasLeft(req)
      const result = this.#pass(end, args)
      this.isComplete = true
      if (this.isEventStream) setImmediate(() => onEnd(this.#ending(isGone))) // see Watch.fail
      else onEnd(this.#ending(isGone))
      return result
    }
    const onClose = () => {
      if (!this.isComplete) onEnd({ outcome: 'unknown', reason: 'the connection was closed before the response' })
    }
    if (hasLeft(req)) onClose()
    else res.once('close', onClose)
  }

  /** @returns {boolean} */
  get isEventStream() {
    return hasEvents(this.#headers)
  }

  #start(status, headers) {
    if (this.status) return
    this.status = Number(status)
    const added = headerEntries(headers).map(([name, value]) => [String(name).toLowerCase(), value])
    this.#headers = { ...this.#call.res.getHeaders(), ...Object.fromEntries(added) }
  }

  #pass(method, args) {
    const { res } = this.#call
    if (this.#isWriting || this.isComplete) return method.apply(res, args)
    this.#isWriting = true
    try {
      const result = method.apply(res, args)
      this.#start(res.statusCode) // A closed response does not call writeHead.
      this.#keep(...args)
      return result
    } finally {
      this.#isWriting = false
    }
  }

  #keep(chunk, encoding) {
    if (typeof chunk !== 'string' && !(chunk instanceof Uint8Array)) return
    const bytes = Buffer.from(chunk, Buffer.isEncoding(encoding) ? encoding : undefined)
    this.#size += bytes.length
    if (this.#size > this.#settings.maxResponse) this.#chunks = []
    else this.#chunks.push(bytes)
  }

  /** @param {boolean} isGone whether the client has left, so that the handler may have given up */
  #ending(isGone) {
    const { status } = this
    const length = Number(this.#headers['content-length'] ?? (isGone ? 1 : 0)) // Koa omits the body after a disconnect.
    const isTruncated = this.#size < length && ![204, 304].includes(status)
    const isBrokenOff = this.isEventStream && (isGone || this.watch.isCutOff)
    if (isTruncated || isBrokenOff || isGone && (this.#hasParts || status >= 400)) {
      return { outcome: 'unknown', reason: 'the response was interrupted' }
    }
    const headers = storedHeaders(this.#headers, this.#call, this.#settings)
    const isOmitted = this.#size > this.#settings.maxResponse
    const report = this.#headers['onced-outcome']
    const response = { status, headers, body: Buffer.concat(this.#chunks), body_omitted: isOmitted }
    return {
      outcome: this.watch.outcome(status, report),
      reason: `the handler responded with status ${status}`,
      response: toStore(response, this.watch.mark(status, report), this.#settings),
    }
  }
}

// ---- listing.cjs ----------------------------------------------------------------------------------------------------
//
// Lists the routes of an application, as far as its framework reveals them.

/**
 * @typedef {object} Listed a route, or a function that can contain routes
 * @property {string[]} segments of its path, in lower case; ":" is a parameter
 * @property {boolean} isOpen whether anything can follow the segments, as after a wildcard
 * @property {string[]} [methods] missing if it takes all
 */

/** @type {(path: unknown, methods?: string[], isOpen?: boolean) => Listed} What follows an unusual segment is open. */
function listed(path, methods, isOpen = false) {
  if (typeof path !== 'string') return { segments: [], isOpen: true, methods }
  const all = segmentsOf(path.toLowerCase())
  const unusual = all.findIndex(segment => /[*?+%(){}[\]\\]/.test(segment))
  const segments = all.slice(0, unusual < 0 ? undefined : unusual).map(segment => segment.includes(':') ? ':' : segment)
  return { segments, isOpen: isOpen || unusual >= 0, methods }
}

/**
 * Returns the outermost application of a call, or undefined if it is not known.
 * @param {any} call the result of adapt
 * @returns {any}
 */
function applicationOf({ framework, request, req }) {
  if (framework === 'fastify') return request.server
  let { app } = request
  while (app?.parent) app = app.parent
  // If the server calls another function, the application of Express may have only some of the routes.
  return framework === 'koa' || req.socket?.server?.listeners?.('request').includes(app) ? app : undefined
}

/**
 * Returns the routes of an application of Express, Fastify, or Koa, or undefined if they cannot be listed.
 * @param {any} app
 * @returns {Listed[] | undefined}
 */
function listRoutes(app) {
  try {
    const routes = app.printRoutes ? fastifyRoutes(app) : app.middleware ? koaRoutes(app) : expressRoutes(app._router ?? app.router, '', [])
    return routes.length > 0 ? routes : undefined
  } catch {
    return undefined // It is another framework, or another version.
  }
}

/**
 * A function of app.use can be a handler, unless it has no path and routes follow it.
 * @type {(router: any, prefix: string, outer: unknown[]) => Listed[]}
 */
function expressRoutes(router, prefix, outer) {
  if (outer.includes(router)) return []
  const last = router.stack.findLastIndex((/** @type {any} */ { route, handle }) => route || handle.stack)
  return router.stack.flatMap((/** @type {any} */ layer, /** @type {number} */ index) => {
    const { route, handle, name } = layer
    if (route) {
      const methods = route.methods._all ? undefined : Object.keys(route.methods).map(method => method.toUpperCase())
      const routes = [route.path].flat(Infinity).map(path => listed(typeof path === 'string' && `${prefix}/${path}`, methods))
      return routes.filter(({ isOpen }) => !isOpen || !isNestHelper(route.stack[0].handle))
    }
    const path = pathOfLayer(layer)
    const below = listed(typeof path === 'string' ? `${prefix}/${path}` : prefix, undefined, true)
    if (Array.isArray(handle.stack)) return typeof path === 'string' ? expressRoutes(handle, `${prefix}/${path}`, [...outer, router]) : below
    const isApplication = name === 'mounted_app' || handle.handle
    const canHandle = handle.length < 4 && !isNestHelper(handle) && (path !== '' || index > last)
    return isApplication || canHandle ? below : []
  })
}

/** @type {(app: any) => Listed[]} A function can be a handler if it mounts or composes others, or if no router follows it. */
function koaRoutes({ middleware }) {
  const last = middleware.findLastIndex((/** @type {any} */ step) => step.router)
  return middleware.flatMap((/** @type {any} */ step, /** @type {number} */ index) => {
    if (step.router) {
      return step.router.stack.flatMap((/** @type {any} */ { path, methods }) => methods.length > 0 ? listed(path, methods) : [])
    }
    const source = String(step[unwrapped] ?? step)
    return /mountPath|dispatch/.test(source) || index > last && !/allowedMethods/i.test(source) ? listed(undefined) : []
  })
}

/** @type {(app: any) => Listed[]} Reads the tree that Fastify prints, whose lines look like "│   └── /pay (POST, PUT)". */
function fastifyRoutes(app) {
  /** @type {string[]} */
  const parts = []
  const routes = app.printRoutes().split('\n').flatMap((/** @type {string} */ line) => {
    const [, indentation, part, methods] = /^([│ ]*)(?:[├└]── )?(.*?)(?: \(([A-Z, -]+)\)(?: \{.*)?)?$/.exec(line) ?? []
    if (line.includes('── ')) parts.splice(indentation.length / 4, Infinity, part)
    return methods ? listed(parts.join(''), methods.split(', ')) : []
  })
  // With use, plugins add the routers of other frameworks. Nest needs it for its middleware.
  return app.use && !mayHaveNest() ? [...routes, listed(undefined)] : routes
}

// ---- patterns.cjs ---------------------------------------------------------------------------------------------------
//
// Notices a guard in the option routes whose pattern matches no route, so that it protects nothing.
//
// The list of routes decides if it can. It cannot if a function hides routes, or if the pattern differs from a route by a
// prefix, which is correct for a middleware inside a router. A request then decides: the application has accepted it
// without a rule, although its path resembles the pattern. So does a request that matches the pattern, but has missed the
// middleware. A pattern that has protected a request is never reported again.

/** @import { Listed } from './listing.cjs' */
/** @import { Rule } from './rules.cjs' */
/** @import { Warnings } from './warnings.cjs' */

/** PatternCheck checks the patterns of a middleware. It needs a request, because a middleware does not get its application. */
class PatternCheck {
  /** @type {Map<Rule, string[]>} the rules that have not protected a request, with their segments */
  #unproven
  /** @type {Set<Rule>} those that are known to have a route */
  #routed = new Set()
  #applications = new WeakSet()
  #warnings

  /**
   * @param {Rule[]} rules
   * @param {Warnings} warnings
   */
  constructor(rules, warnings) {
    const guarded = rules.filter(rule => rule.isGuarded && rule.template)
    this.#unproven = new Map(guarded.map(rule => [rule, segmentsOf(String(rule.template).toLowerCase().replace(/\/:\w+/g, '/:'))]))
    this.#warnings = warnings
  }

  /** @param {any} call the result of adapt, with its match */
  note(call) {
    if (this.#unproven.size === 0) return
    const [app, paths, isMounted] = [applicationOf(call), pathsOf(call), mountDepth(call) > 0] // Routers change them.
    call.res.once('finish', () => {
      const rule = call.match?.rule
      if (isAccepted(call.res) && this.#unproven.delete(rule)) this.#withdraw(rule)
      this.#checkRoutes(app ?? call.fastify, rule, isMounted)
      if (isAccepted(call.res) && !rule?.template) this.#checkRequest(call.req.method, paths)
    })
  }

  /** @type {(method: string, path: string) => void} notes an accepted request that has not reached any middleware */
  noteUnmatched(method, path) {
    for (const [rule, segments] of this.#unproven) {
      if (rule.method !== method || !overlaps(segments, segmentsOf(path.toLowerCase()))) continue
      this.#routed.add(rule)
      this.#warn(rule, 'matches a request that has not passed the middleware', 'add onced() before the route, in the same router or plugin')
    }
    this.#checkRequest(method, [path])
  }

  /** @type {(app: any, matched: Rule | undefined, isMounted: boolean) => void} */
  #checkRoutes(app, matched, isMounted) {
    if (Object(app) !== app || this.#applications.has(app)) return
    this.#applications.add(app)
    const routes = listRoutes(app)
    if (!routes) return
    for (const [rule, segments] of this.#unproven) {
      if (this.#routed.has(rule)) continue
      const candidates = routes.filter(({ methods }) => methods?.includes(String(rule.method)) ?? true)
      if (candidates.some(route => !route.isOpen && overlaps(segments, route.segments))) {
        this.#routed.add(rule)
        this.#withdraw(rule)
      } else if (rule !== matched && !candidates.some(route => mayContain(route, segments, isMounted))) {
        this.#warn(rule, 'matches no route of the application')
      }
    }
  }

  /** @type {(method: string, paths: string[]) => void} */
  #checkRequest(method, paths) {
    for (const [rule, segments] of this.#unproven) {
      if (rule.method !== method || this.#routed.has(rule) || !paths.some(path => resembles(segments, segmentsOf(path.toLowerCase())))) continue
      this.#warn(rule, 'has matched no request, but a similar path, such as one with a prefix, was accepted')
    }
  }

  /** @param {Rule} rule */
  #withdraw(rule) {
    this.#warnings.withdraw('pattern', String(rule.pattern))
  }

  /** @type {(rule: Rule, finding: string, advice?: string) => void} */
  #warn({ pattern, pays }, finding, advice = 'write the method and the whole path of the route, with any prefix') {
    this.#warnings.add('pattern', String(pattern), `the pattern ${JSON.stringify(pattern)} in the option routes ${finding}, so ` +
      `${pays ? 'pays' : 'its guard'} has no effect; ${advice}`)
  }
}

/** @type {(a: string[], b: string[]) => boolean} reports whether a path can match both lists of segments */
const overlaps = (a, b) => a.length === b.length && a.every((segment, i) => segment === b[i] || segment === ':' || b[i] === ':')

/** @type {(a: string[], b: string[]) => boolean} Parameters alone would fit the end of any path. */
function differsByPrefix(a, b) {
  const length = Math.min(a.length, b.length)
  const [endOfA, endOfB] = [a, b].map(segments => segments.slice(segments.length - length))
  return overlaps(endOfA, endOfB) && endOfA.some((segment, i) => segment !== ':' && segment === endOfB[i])
}

/**
 * Reports whether a prefix or a hidden route can make a pattern match.
 * @param {Listed} route
 * @param {string[]} pattern
 * @param {boolean} isMounted whether the middleware runs below a prefix, which its patterns can leave out
 * @returns {boolean}
 */
function mayContain({ segments, isOpen }, pattern, isMounted) {
  if (isOpen) return isMounted || overlaps(segments, pattern.slice(0, segments.length))
  return differsByPrefix(pattern, segments) || pattern.every(segment => segment === ':')
}

/** @type {(pattern: string[], path: string[]) => boolean} reports whether they differ by a prefix or by one typo */
function resembles(pattern, path) {
  if (pattern.length !== path.length) return differsByPrefix(pattern, path)
  const different = pattern.flatMap((segment, i) => segment === ':' || segment === path[i] ? [] : [[segment, path[i]]])
  return different.length === 1 && isTypo(different[0][0], different[0][1])
}

/** @type {(a: string, b: string) => boolean} reports whether a letter is added, or two are swapped; a replaced one often makes another word */
function isTypo(a, b) {
  if (Math.max(a.length, b.length) < 4 || /\d/.test(a + b)) return false // Versions differ on purpose.
  let i = 0
  while (a[i] === b[i]) i++
  const isSwapped = a[i] === b[i + 1] && a[i + 1] === b[i] && a.slice(i + 2) === b.slice(i + 2)
  return isSwapped || [[1, 0], [0, 1]].some(([skipA, skipB]) => a.slice(i + skipA) === b.slice(i + skipB))
}

// ---- warnings.cjs ---------------------------------------------------------------------------------------------------
//
// Mistakes that leave requests unprotected, but cannot be refused. They go to the log, and to the status of the cluster.

/** @import { Log } from './types.cjs' */

/** @typedef {{ kind: 'pattern' | 'hook', subject: string }} Warning */

const warningInterval = 10_000 // A node forgets a warning after 30 seconds.
const maxWarningsPerReport = 100
const maxSubjectBytes = 256

/** @type {WeakMap<Log, Set<string>>} the messages in each log, which several middlewares can share */
const loggedWarnings = new WeakMap()

/** @type {WeakMap<Log, RequestNames>} the unprotected requests in each log */
const loggedRequests = new WeakMap()

/** Warnings logs each warning of a middleware once, and reports it until it is withdrawn. It also counts unprotected requests. */
class Warnings {
  /** @type {Map<string, Warning>} */
  #current = new Map()
  /** @type {Map<string, number>} the counts that no node has confirmed, by name */
  #unmatched = new Map()
  #closed = new AbortController()
  /** @type {NodeJS.Timeout | undefined} */
  #timer
  #client
  #log

  /**
   * @param {{ reportMistakes?(report: object, background: AbortSignal): Promise<boolean> }} client
   * @param {Log} log
   */
  constructor(client, log) {
    this.#client = client
    this.#log = log
  }

  /** @type {(kind: Warning['kind'], subject: string, message: string) => void} */
  add(kind, subject, message) {
    if (this.#current.has(kind + subject)) return
    const { read } = new TextEncoder().encodeInto(subject, new Uint8Array(maxSubjectBytes))
    this.#current.set(kind + subject, { kind, subject: subject.slice(0, read) })
    this.#reportAfter(0)
    const logged = loggedWarnings.getOrInsert(this.#log, new Set())
    if (!logged.has(message)) this.#log.warn(`onced: ${message}`)
    logged.add(message)
  }

  /** @type {(kind: Warning['kind'], subject: string) => void} */
  withdraw(kind, subject) {
    this.#current.delete(kind + subject)
  }

  /** @type {(method: string, path: string) => void} */
  countUnmatched(method, path) {
    const names = loggedRequests.getOrInsertComputed(this.#log, () => new RequestNames())
    const { name, isNew } = names.name(method, path)
    this.#count(name, 1)
    if (!isNew) return
    this.#reportAfter(0)
    this.#log.warn(`onced: a request (${name}) has an Idempotency-Key, but has not passed the middleware, so its retries run ` +
      'again; add onced() before its handler, in the same router or plugin')
  }

  close() {
    this.#closed.abort()
  }

  /** @type {(name: string, count: number) => void} */
  #count(name, count) {
    this.#unmatched.set(name, (this.#unmatched.get(name) ?? 0) + count)
    if (!this.#timer) this.#reportAfter(warningInterval)
  }

  /** @param {number} delay */
  #reportAfter(delay) {
    clearTimeout(this.#timer)
    this.#timer = detached(() => setTimeout(() => {
      this.#timer = undefined
      if (!this.#closed.signal.aborted) this.#report()
    }, delay)).unref()
  }

  /** Sends the warnings, and then the counts. A failure is not logged, because its content is. */
  async #report() {
    const send = (/** @type {object} */ report) => this.#client.reportMistakes?.(report, this.#closed.signal).catch(() => false)
    if (this.#current.size > 0) {
      this.#reportAfter(warningInterval)
      send({ warnings: [...this.#current.values()].slice(0, maxWarningsPerReport) })
    }
    const unmatched = [...this.#unmatched].map(([request, count]) => ({ request, count }))
    this.#unmatched.clear()
    if (unmatched.length > 0 && await send({ unmatched }) === false) for (const { request, count } of unmatched) this.#count(request, count)
  }
}

// ---- setup.cjs ------------------------------------------------------------------------------------------------------
//
// Turns the options of a middleware into its settings, its client, and its background lookups.

/** @import { Identity, Pays, Response, Settings } from './types.cjs' */

/**
 * @param {any} options
 * @returns {{ settings: any, client: Client, close(): Promise<void> }}
 */
function setUp(options) {
  const settings = readOperationOptions(options, middlewareOptions)
  settings.navigationWait = (options?.wait ?? undefined) === undefined ? navigationWait : settings.wait
  settings.rules = readRules(settings)
  if (settings.key) settings.scope = settings.scope ? `${settings.scope} ${functionScope}` : functionScope
  checkOptions(settings)
  if (settings.account === 'shared') settings.account = undefined
  const { nodes, token, clusterId, lookup: find, lookupName: name, lookupByAccount: byAccount } = settings
  const client = settings.client ?? new Client({ nodes, token, clusterId, log: settings.log, timeout: callTimeout })
  const log = settings.log = options?.log ?? client.log
  /** @type {(found: unknown, isBackground: boolean) => Response} The labels of a record in the background are not known. */
  const encode = (found, isBackground) => foundResponse(found, settings, isBackground || settings.rules.length > 0)
  settings.lookup = find && settings.mode === 'protect' ? new Lookup(find, { log, name, byAccount, encode }) : undefined
  const stops = settings.lookup ? [register(client, settings.lookup, settings.scope)] : []
  if (settings.mode === 'protect') stops.push(...namedPayments(settings.rules).map(pays => lookUpOrders(client, pays, log)))
  settings.warnings = new Warnings(client, log)
  const close = async () => {
    settings.warnings.close()
    await Promise.all(stops.map(stop => stop()))
    if (!settings.client) await client.close()
  }
  return { settings, client, close }
}

/** @type {(rules: import('./rules.cjs').Rule[]) => Pays[]} returns the options pays with a lookupName, without equal ones */
function namedPayments(rules) {
  const all = rules.flatMap(({ pays }) => pays?.lookupName ? [pays] : [])
  /** @type {(a: Pays, b: Pays) => boolean} */
  const isSame = (a, b) => a.lookupName === b.lookupName && a.name === b.name && a.lookup === b.lookup
  return all.filter((pays, i) => all.findIndex(other => isSame(other, pays)) === i)
}

/** @param {any} settings */
function checkOptions({ account, client, nodes, token, clusterId, lookup, lookupName }) {
  refuseFlaws([
    [client !== undefined && typeof client.reserve !== 'function', 'client is not a Client or a MemoryClient'],
    [client && (nodes ?? token ?? clusterId), 'client cannot be combined with nodes, token, or clusterId; set them on it'],
    [lookup?.[registeredAs], 'the result of client.lookup is for once; give the middleware a function and a lookupName'],
    [lookupName !== undefined && !lookup, 'lookupName requires lookup'],
    [lookup && lookupName === undefined, 'lookup requires lookupName, a name that all instances of this service share ' +
      "and that nothing else in the cluster uses, such as 'shop/charge'"],
    [!account, "account is required. Set it to a function that returns the customer's ID, as in req => req.user?.id, or to " +
      "'shared' if all callers may get each other's responses. 'shared' still finds the keys that were stored without " +
      'this option. A function hides them, so switch to one only while no client is retrying'],
  ])
}

/**
 * Returns an error if a middleware has a guard, a lookup, or steps, but an outer one without them already protects the request.
 * @param {{ settings: Settings, id: Identity }[]} outer the operations that run for the request
 * @param {Settings} inner
 * @param {import('./rules.cjs').Rule} [rule] of the inner one, for this request
 * @returns {Error | undefined}
 */
function checkNesting(outer, inner, rule) {
  const { lookup, steps, mode } = inner
  const isApplied = outer.some(({ settings, id }) => settings === inner && (rule?.pays ? id.payment : guardsOf(id.subject).length > 0))
  const isEnforced = mode === 'emergency' ? rule?.pays : mode !== 'observe'
  /** @type {(option: string, advice: string) => Error} */
  const useless = (option, advice) => new Error(`${option} would have no effect, because an earlier onced() ` +
    `already protects this request; ${advice}`)
  if (rule?.isGuarded && isEnforced && !isApplied) {
    const option = rule.pays ? 'pays' : 'the guard'
    return useless(option, `move ${option} to the option routes of the earlier one, or leave this route out of it`)
  }
  if (!lookup && !steps || outer.length === 0) return undefined
  if (outer.some(({ settings }) => steps ? settings.steps : settings.lookup?.find === lookup?.find)) return undefined
  return useless(`the option ${steps ? 'steps' : 'lookup'}`, 'leave this route out of the earlier one')
}

// ---- middleware.cjs -------------------------------------------------------------------------------------------------
//
// The middleware.

/** Returns a middleware that runs the next handler once for each idempotency key. */
function onced(options) {
  const { settings, client, close } = setUp(options)
  const { log } = settings
  const observer = settings.mode !== 'protect' && new Observer(client, settings)
  const handle = observer ? call => observer.observe(call) : call => protect(call, client, settings)
  const patterns = new PatternCheck(settings.rules, settings.warnings)
  const checkGetRoute = checkGetRoutes(settings.rules, log)
  const creator = callersOf(onced)[0]?.file
  correctKoaRouters(creator)
  noteArrivals(Boolean(settings.key))
  const unmatched = new UnmatchedCheck(patterns, settings.warnings)
  return Object.assign(oncedMiddleware, {
    wrap: handler => wrap(handler, serve),
    close() {
      unmatched.close()
      return close()
    },
  })

  function oncedMiddleware(request, response, next) {
    if (typeof (next ?? response) !== 'function') {
      throw new TypeError('onced: for a handler that takes a Request, use the method wrap')
    }
    if (request.newResponse) return serveHono(request, response, serve)
    const call = adapt(request, response, next)
    const done = serve(call)
    if (call.framework === 'koa') return done // Other frameworks would take the end of a promise for a call of next.
  }

  function serve(call) {
    Object.assign(call, { middleware: oncedMiddleware, creator, warnings: settings.warnings })
    if (settings.rules.length > 0 && !isSafe(call.req)) call.match = matchRule(call, settings.rules, expectsKey(call, settings))
    if (call.framework === 'koa') correctKoaLayers(call.request.router)
    patterns.note(call)
    unmatched.note(call)
    checkGetRoute(call)
    // The middleware can be used twice. The key of a header does not replace that of a function.
    // A wrapper that gets a Request again is not nested, because that is a retry.
    const isInner = !settings.key && !call.args && call.request.onced
    if (isInner) return passInner(call, settings)
    const mayHaveKey = settings.key || expectsKey(call, settings)
    if (isSafe(call.req) || !mayHaveKey) return pass(call)
    if (!call.isStandard) [call.req, call.res].forEach(expectNewProperties)
    return handle(call)
  }
}

/** @type {(call: { next: Function }) => Promise<unknown>} */
const pass = async call => call.next()

/** Passes a request on that an outer middleware protects. */
async function passInner(call, settings) {
  const outer = protectors.get(call.req) ?? []
  const error = checkNesting(outer, settings, call.match?.rule)
  if (!error && call.match && !outer.some(operation => operation.settings === settings)) {
    warnOfLabels(call.match.rule, settings.log, 'an earlier onced() already protects this request; move them to its option routes')
  }
  if (!error) return call.next()
  answer(call, withMark(refusal(error, call.req, settings.log), 'not-executed'))
}

/** @type {(call: any, settings: { optional: boolean }) => boolean} reports whether a request needs a key, or has one in its header */
const expectsKey = (call, settings) => needsKey(call, settings) || headerLines(call.req, 'idempotency-key').length > 0

/** Refuses a payment whose order the gateway already holds, so that it would wait for itself. */
function refuseSecondPays(call, log) {
  const detail = 'both the gateway and the middleware have pays for this request; remove it from one of them'
  log.error(`onced: ${detail}`)
  answer(call, withMark(problem(new OncedError('unavailable', detail), call.req), 'not-executed'))
}

async function protect(call, client, settings) {
  const pays = call.match?.rule.pays
  if (pays && headerLines(call.req, 'onced-pays').includes(pays.name.trim())) return refuseSecondPays(call, settings.log)
  let operation
  try {
    const id = await identify(call, settings)
    if (!id) return pass(call) // Its errors are not caught here.
    if (isProtected(call.req, id, settings.scope)) return passInner(call, settings)
    operation = newOperation(client, settings, id)
    if (observations.has(call.req)) await observations.get(call.req).stepAside(operation)
    const wait = isNavigation(call.req) ? settings.navigationWait : settings.wait
    if (id.noOrder) return answer(call, await replay(await findWithoutOrder(operation, wait), call.req, settings))
    delayShutdown(call, operation)
    const stored = await operation.reserve(wait)
    if (stored) return answer(call, await replay(stored, call.req, settings))
  } catch (error) {
    return answer(call, refusal(error, call.req, settings.log))
  }
  // In the meantime, other middleware, such as a timeout, may have responded, or the client may have disconnected.
  if (call.res.headersSent || hasLeft(call.req)) return operation.record({ outcome: 'not-executed' })
  return await run(call, operation, settings)
}

/** Step 3: runs the handler. When the handler ends its response, finish takes over. */
async function run(call, operation, settings) {
  const { req, request } = call
  const { log, timeout } = settings
  const giveUp = reason => { // If the handler ends its response after all, that counts.
    const route = call.match?.rule.pattern ?? routeName(call) // The URL can contain a secret.
    log.warn(`onced: the outcome of ${route} with the key ${JSON.stringify(operation.id.key)} is unknown: ${reason}`)
    operation.record({ outcome: 'unknown', reason })
  }
  const timer = setTimeout(() => {
    giveUp(`no response after ${timeout / 1000} seconds`)
    held.expire()
    if (operation.canRecover) operation.expire() // Another attempt can start.
  }, timeout).unref()
  const held = new HeldResponse(call, settings.maxResponse)
  if (settings.steps) held.isStopped = () => operation.stoppedBy
  held.watch.hasOncePer = Boolean(call.match?.rule.oncePer || operation.id.payment) && !settings.steps
  const frame = held.watch.frame = operation.frame
  frame.mayHaveEffect = !settings.steps
  held.onAbort = () => giveUp('the connection was closed before the end of the response')
  held.onEnd = async () => {
    frame.mayHaveEffect = false
    if (frame.lastError?.record?.key === operation.id.key && frame.lastError.code === 'idempotency_conflict') {
      log.warn('onced: a handler has called onced with the key of its own request; take the middleware off this route')
    }
    clearTimeout(timer)
    shutdown.begin(held)
    try {
      await finish(call, held, operation, settings)
    } catch (error) {
      log.error('onced: sending a response failed:', error)
    } finally {
      shutdown.end(held)
    }
  }
  req.headers['idempotency-key'] = operation.id.key // without quotes, so that handlers see one form of the key
  request.onced = operation.reservation()
  protectors.set(req, [...protectors.get(req) ?? [], operation])
  try {
    return await frames.run(frame, () => held.watch.run())
  } catch (error) {
    // Only Koa responds to an error that arrives here.
    if (call.framework !== 'koa' && !held.isComplete) giveUp('the handler threw an error')
    throw error
  }
}

/** Steps 4 and 5: stores the outcome, and then sends the response. */
async function finish(call, held, operation, settings) {
  if (held.isEventStream) await new Promise(resolve => setImmediate(resolve)) // see Watch.fail
  const stop = settings.steps && await operation.endSteps(settings.timeout)
  const { status } = held
  // With steps, their records say whether anything happened before the handler threw the refusal of a guard.
  const postponed = settings.steps && held.outcome === 'unknown' && held.watch.refusal
  const outcome = postponed ? 'not-executed' : held.outcome
  const advice = held.watch.hidesError(status) ? ' after an error; if nothing has happened, set Onced-Outcome: declined' : ''
  const reason = held.isBrokenOff ? 'the event stream broke off' : `the handler responded with status ${status}${advice}`
  const verified = settings.lookup && held.mayHideEffect && await settings.lookup.verifyRelease(operation)
  const result = await within(callTimeout, operation.record(verified || { outcome, reason, response: held.stored(settings) }))
  const { mayHaveRunBefore } = operation
  if (stop) {
    held.replace(problem(stop.problem, call.req, markers(false)))
  } else if (postponed) {
    held.replace(problem(mayHaveRunBefore ? outcomeUnknown(true) : postponed, call.req))
  } else if (result?.other) {
    held.replace(await replay(result.other, call.req, settings))
  } else if (misleads(status, outcome, mayHaveRunBefore) || outcome === 'executed' && !result?.recorded) {
    held.replace(problem(outcomeUnknown(operation.canChange(result)), call.req, markers(false)))
  } else {
    held.send(markers(false, verified ? undefined : result?.expires_at))
  }
  const sending = held.sent()
  if (sending) await within(settings.timeout, sending) // A client that does not read must not prevent a shutdown.
}

module.exports = { onced, Client, MemoryClient, OncedError, NotExecuted, errorResponse }

// A bundler can put several copies of this file into one process. Those with the same hash export the first one, so that
// they share their classes and their state.
module.exports = globalThis[Symbol.for('onced.bbb36d0c349d8d51')] ??= module.exports
