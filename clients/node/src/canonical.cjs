// The canonical form of JSON, which is part of a fingerprint. Strings of bytes have one byte per character.
'use strict'

const { isUtf8 } = require('node:buffer')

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

module.exports = { canonicalJSON, fromUTF8, utf8 }
