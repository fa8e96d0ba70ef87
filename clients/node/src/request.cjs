// Reads the headers and the body of a request.
'use strict'

const { createHash } = require('node:crypto')
const diagnostics = require('node:diagnostics_channel')
const { readFile } = require('node:fs/promises')
const { OncedError } = require('./errors.cjs')
const { byName, parseMediaType, trim } = require('./fingerprint.cjs')
const { isFirstVisit } = require('./watches.cjs')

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

module.exports = {
  arrivals, boundaryOf, headerLines, incompleteBody, isUnread, noteArrivals, parseKey, parsedBody, readBody, requestStarts,
  splitURL,
}
