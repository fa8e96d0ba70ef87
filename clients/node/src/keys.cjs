// Keys from a function.
'use strict'

const { createHash } = require('node:crypto')
const zlib = require('node:zlib')
const { needsKey } = require('./call.cjs')
const { OncedError } = require('./errors.cjs')
const { fromUTF8, utf8 } = require('./canonical.cjs')
const { formFields, formType, percentDecoded, splitParts, trim } = require('./fingerprint.cjs')
const { boundaryOf, headerLines, isUnread } = require('./request.cjs')
const { decoders } = require('./responses.cjs')
const { placeholder } = require('./subject.cjs')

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

module.exports = { functionScope, keyFromFunction, parseBody, withBody }
