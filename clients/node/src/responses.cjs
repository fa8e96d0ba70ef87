// Responses.
//
// Headers are objects with names in lower case, as in res.getHeaders(). The API has an array of lines.
'use strict'

const http = require('node:http')
const { promisify } = require('node:util')
const zlib = require('node:zlib')
const { bytesOf, titleCase } = require('./api.cjs')
const { OncedError, codes, isGuardCode } = require('./errors.cjs')
const { maxDecoded } = require('./limits.cjs')
const { declines, passedMark } = require('./marks.cjs')
const { frames, throwers } = require('./nesting.cjs')
const { shouldLog } = require('./outage.cjs')
const { isNavigation, pageOf } = require('./pages.cjs')
const { headerLines } = require('./request.cjs')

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

module.exports = {
  answer, decoders, endToEnd, errorResponse, headerEntries, markers, misleads, omit, outcomeOf, problem, refusal,
  replay, replayable, respond, setHeaders, storedHeaders,
}
