// Compares the JSON encoders with those of release 1.3.0 on random input. SEED and ROUNDS choose other input.
'use strict'

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { inspect } = require('node:util')
const { loadCopy, source } = require('./copy.cjs')
const reference = require('./reference.cjs')

const current = loadCopy(`${source}
module.exports = { MemoryClient, completion, fingerprintOf, identifyValue, isPlainJSON, responseOf }`)
const request = { method: '', rawHeaders: ['Content-Type', 'application/json'] }
const rounds = Number(process.env.ROUNDS ?? 4000)

let state = Number(process.env.SEED ?? 1)
const below = n => (state = state * 48271 % 0x7fffffff) % n
const pick = list => list[below(list.length)]
const several = (max, create) => Array.from({ length: below(max + 1) }, create)
/** Most input must be valid, because one flaw hides all other differences. */
const mostly = (usual, rare) => pick(below(40) ? usual : rare)

const names = [
  '', 'a', 'b', 'ab', 'A', '0', '1', '9', '10', '-1', '__proto__', 'constructor', 'toJSON', 'null', '{}', 'é', '\x7f',
  '\u2028', '\ud7ff', '\ue000', '\ufeff', '\uffff', '😀', '\u{10ffff}', '\0', '\n', '"', '\\', '/', 'x'.repeat(127),
  'é'.repeat(64),
]
const numbers = [
  '0', '-0', '-0.0', '7', '10.0', '19.99', '1e2', '1E+2', '1e-7', '1e21', '1e999999999999999999999', '9007199254740993',
  '9'.repeat(130),
]
const invalid = ['01', '1.', '.5', '+1', '-', '1e', 'NaN', '-Infinity', 'tru', 'True', '"\\x"', '"\\u12"', '"\t"', '']
const flaws = [
  ...[...'{}[],:"\\0e \0\f\ufeff\xa0'].map(sign => Buffer.from(sign)),
  ...['', 'ff', 'c3', 'c080', 'eda080', 'f4908080'].map(hex => Buffer.from(hex, 'hex')),
]

const randomString = () => pick(names) + (below(4) ? '' : mostly(names, ['\ud83d', '\ude00', 'y'.repeat(1 << 14)]))
const space = () => pick(['', '', '', ' ', '\r\n\t'])
const escape = unit => '\\u' + unit.charCodeAt().toString(16).padStart(4, '0')
const quote = text => below(4) ? JSON.stringify(text).replace('/', '\\/') : `"${text.replace(/./gs, escape)}"`

function randomText(depth) {
  const inner = () => space() + randomText(depth - 1) + space()
  return pick([
    () => quote(randomString()),
    () => mostly([...numbers, 'true', 'false', 'null'], invalid),
    ...depth > 0 ? [
      () => `[${several(4, inner)}${space()}]`,
      () => `{${several(5, () => `${space()}${quote(randomString())}${space()}:${inner()}`)}${space()}}`,
    ] : [],
  ])()
}

function randomBody() {
  let text = randomText(3)
  const [open, close] = pick([['[', ']'], ['{"a":', '}']])
  const depth = below(10) ? 0 : 126 + below(5)
  if (below(20) === 0) text = `[${'0,'.repeat(126 + below(3))}${text}]`
  if (below(20) === 0) text = `{${Array.from({ length: 126 + below(3) }, (_, i) => `"${i}":0`)},"":${text}}`
  const body = Buffer.from(mostly([space()], ['\ufeff']) + open.repeat(depth) + text + close.repeat(depth) + space())
  if (below(3)) return body
  const at = below(body.length + 1)
  return Buffer.concat([body.subarray(0, at), pick(flaws), body.subarray(below(8) ? at + below(2) : body.length)])
}

class Invoice {
  total = 1
}

const unusual = [
  undefined, -0, NaN, -Infinity, 2n ** 70n, new Date(0), new Date(NaN), Buffer.from('a'), new Uint8Array(1), Array(2),
  new Map([[1, 2]]), new Set(['b', 'a']), new Invoice(), Object.create(null), Object.create({ inherited: 1 }),
  Object('boxed'), JSON.rawJSON('1.0'), Symbol('s'), () => {}, { toJSON: name => [name, 1n] },
  Object.assign([1], { toJSON: () => 2 }), Object.assign(new Date(0), { toJSON: () => NaN }),
]

function randomValue(depth) {
  const inner = () => randomValue(depth - 1)
  return pick([
    randomString,
    () => pick(below(5) ? [...numbers.map(Number), true, false, null] : unusual),
    ...depth > 0 ? [
      () => several(4, inner),
      () => Object.fromEntries(several(5, () => [randomString(), inner()])),
    ] : [],
  ])()
}

function randomArgument() {
  let value = randomValue(3)
  if (below(20) === 0) value = [...Array(126 + below(3)).fill(0), value]
  if (below(20) === 0) value = { ...Array(126 + below(3)).fill(0), value }
  if (below(50) === 0) (value = { value }).cycle = [value]
  for (let depth = below(20) ? 0 : pick([62, 126]) + below(5); depth > 0; depth--) value = [value]
  return value
}

/** Returns the members of a result that have names, or the first line of an error. */
function outcome(run) {
  try {
    return Object.entries({ ...run() })
  } catch (error) {
    return String(error).split('\n')[0]
  }
}

function compare(input, got, want) {
  const [a, b] = [got, want].map(run => JSON.stringify(outcome(() => run(input))))
  if (a !== b) assert.equal(a, b, `they differ for ${inspect(input, { depth: 6 })}:\n${a}\n${b}`)
}

test('a body has the fingerprint and the stored form of 1.3.0', () => {
  let valid = 0
  for (let i = 0; i < rounds; i++) {
    const body = randomBody()
    const given = i % 10 ? body : new Uint8Array(body)
    if (reference.canonicalJSON(body)) valid++
    assert.equal(current.fingerprintOf(request, '', given), reference.fingerprint(given), inspect(body.latin1Slice()))
    for (const content of [given, randomString()]) {
      const { response } = current.completion({ status: 200, body: content })
      assert.deepEqual(response, { status: 200, headers: [], ...reference.storedBody(content) })
    }
  }
  assert.ok(valid > rounds / 3 && valid < rounds * 0.9, `${valid} bodies were valid`)
})

test('a value has the fingerprints and the stored form of 1.3.0', () => {
  const { fingerprintOf, identifyValue, isPlainJSON, responseOf } = current
  const bodyOf = value => Buffer.from(typeof value === 'string' ? value : JSON.stringify(value) ?? '')
  let plain = 0
  for (let i = 0; i < rounds; i++) {
    const value = randomArgument()
    if (isPlainJSON(value)) plain++
    compare(value, value => identifyValue(value, isPlainJSON(value, true)), reference.identifyValue)
    compare(value, responseOf, reference.responseOf)
    if (value instanceof Uint8Array) continue
    compare(value, value => [fingerprintOf(request, '', value)], value => [reference.fingerprint(bodyOf(value))])
  }
  assert.ok(plain > rounds / 3 && plain < rounds * 0.9, `${plain} values were plain`)
})

test('once sends the fingerprint of 1.3.0', async () => {
  const client = new current.MemoryClient({ log: { ...console, warn() {} } })
  for (let i = 0; i < 300; i++) {
    const request = [randomValue(3)]
    await client.once(`key-${i}`, () => {}, { request })
    const { fingerprint, owner } = await client.get(`key-${i}`)
    const want = reference.identifyValue(request)
    assert.deepEqual([fingerprint, owner.slice(-want.tag.length)], [want.fingerprint, want.tag], inspect(request))
  }
})
