// Fingerprints.
//
// The fingerprint is an HMAC of labeled fields. Every string is preceded by its length, so that different requests
// never have the same input. All strings have one byte per character. The Go package fingerprint is the reference.
'use strict'

const { isUtf8 } = require('node:buffer')
const { createHmac, createSecretKey } = require('node:crypto')
const { memoize } = require('./speed.cjs')

const macKey = createSecretKey(createHmac('sha256', '').update('onced gateway fingerprint v1').digest())
const mediaTypeOf = memoize(parseMediaType)

/** Removes spaces and tabs from both ends. The time is linear, unlike with text.replace(/[ \t]+$/, ''). */
const trim = text => /^[ \t]*(.*[^ \t])?/s.exec(text)[1] ?? ''

const varint = n => n < 128 ? String.fromCharCode(n) : String.fromCharCode(n % 128 + 128) + varint(Math.floor(n / 128))
const withLength = bytes => varint(bytes.length) + bytes
const utf8 = text => /^[ -~]*$/.test(text) ? text : Buffer.from(text).toString('latin1')
/** @type {(bytes: string) => string} */
const fromUTF8 = bytes => Buffer.from(bytes, 'latin1').toString()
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
  const putTag = tag => { out[end++] = tag.charCodeAt() }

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
      if (mayNeedByteOrder && /[\ue000-\uffff]/.test(names)) names.sort((a, b) => utf8(a) < utf8(b) ? -1 : 1)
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
    const first = peek()
    if (first === '[' || first === '{') return readContainer(first, depth)
    if (first === '"') {
      putTag('s')
      return readString()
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
  } catch {}
}

module.exports = {
  byName, fingerprint, formFields, formType, fromUTF8, parseMediaType, percentDecoded, splitParts, trim, utf8,
}
