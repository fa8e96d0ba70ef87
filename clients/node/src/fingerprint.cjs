// Fingerprints.
//
// The fingerprint is an HMAC of labeled fields. Every string is preceded by its length, so that different requests
// never have the same input. All strings have one byte per character. The Go package fingerprint is the reference.
'use strict'

const { createHmac, createSecretKey } = require('node:crypto')
const { canonicalJSON, fromUTF8, utf8 } = require('./canonical.cjs')
const { memoize } = require('./speed.cjs')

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

module.exports = { byName, fingerprint, formFields, formType, parseMediaType, percentDecoded, splitParts, trim }
