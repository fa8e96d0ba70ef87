// Runs the test vectors, and then runs them with copies of onced.cjs in which one rule is broken. Each copy must fail.
'use strict'

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { loadCopy, source } = require('./copy.cjs')
const { send, withPackages } = require('./helper.cjs')
const { cluster, files, run } = require('./vectors.cjs')

/** Loads another version of onced.cjs. It gives up patience milliseconds after the nodes of a test are gone. */
function load(text, patience = 1000) {
  return loadCopy(text.replace(/((record|cancel)Timeout = )[\d_]+/g, `$1 ${patience}`))
}

for (const name of files) {
  test(`vectors: ${name}`, async () => {
    // Many cases at once would delay each other so much that the client renews its lease, or runs out of time.
    for (const failure of await Promise.all(run(name, load(source, 10_000), { lanes: 2, limit: 60_000 }))) {
      if (failure) assert.fail(`${failure.name}: ${failure.error.stack}`)
    }
  })
}

for (const name of files.filter(name => name !== 'failover')) {
  test(`vectors in the wrapper: ${name}`, { skip: withPackages.skip }, async () => {
    const failures = await Promise.all(run(name, { ...load(source, 10_000), isWrapped: true }, { lanes: 2, limit: 60_000 }))
    // A Request joins the lines of a header.
    const others = failures.filter(failure => failure && failure.name !== 'fingerprints: two types: compared byte by byte')
    assert.deepEqual(others.map(({ name, error }) => `${name}: ${error}`), [])
  })
}

test('the nodes of a case ignore the calls of other tests', async t => {
  const nodes = await cluster(t, {}, () => ({ status: 200, body: {} }))
  await assert.rejects(send(nodes.urls[0], { path: '/v1/reports', body: '{}' }), { code: 'ECONNRESET' })
  assert.deepEqual(nodes.calls, [])
})

/** [rule, file of vectors, text in onced.cjs, broken text] */
const rules = [
  ['accounts with similar names are different', 'accounts', "replace(/[^\\w.:@-]/gu, '_')", "replace(/[^\\w.:@-]/gu, '')"],
  ['no account can have the name of another one with its hash', 'accounts', "&& !/@[\\w-]{22}$/.test(account)", ''],
  ['two keys are an error', 'keys', 'lines.length > 1', 'lines.length > 2'],
  ['a key has at most 191 bytes', 'keys', '{1,191}', '{1,192}'],
  ['the order of JSON members does not matter', 'fingerprints', 'a.name < b.name ? -1 : 1', '0'],
  ['numbers are compared as written', 'fingerprints', 'while (at < jsonLiteral.lastIndex) out[end++] = body[at++]',
    'end += out.write(String(Number(text.slice(at, jsonLiteral.lastIndex))), end)'],
  ['repeated members are compared byte by byte', 'fingerprints', 'ensure(member.name !== previous)', ''],
  ['the order of query parameters does not matter', 'fingerprints', 'text]).sort(byName)', 'text])'],
  ['the boundary does not matter', 'fingerprints', '.filter(isCompared)', ''],
  ['an ID cannot be the encoding of another one', 'ids', ' && !isEncoded(id)', ''],
  ['the order of form fields does not matter', 'forms', 'one]).sort(byName)', 'one])'],
  ['text on a page stays text', 'pages', 'sign => entities[sign]', 'sign => sign'],
  ['429 releases the key', 'responses', '425, 429', '425'],
  ['5xx means that the outcome is unknown', 'responses', 'status === 408 || status >= 500', 'status === 408'],
  ['the handler overrides the status', 'responses', 'if (report !== undefined) return', 'if (false) return'],
  ['an unknown outcome must not look like a result', 'responses', "&& (outcome === 'unknown' ||", '&& ('],
  ['cookies are not replayed', 'responses', "['set-cookie', ", '['],
  ['a response without its body is not replayed', 'responses', 'if (response.body_omitted) {\n    const detail', 'if (false) {\n    const detail'],
  ['problems with the cluster are not problems of the client', 'responses', "['unauthenticated', 'forbidden',", '['],
  ['a lost reservation does not lose the response', 'responses', 'this.token = 0\n    } else', 'return {}\n    } else'],
  ['a response that is not stored is not final', 'responses', " || outcome === 'executed' && !result?.recorded", ''],
  ['a truncated response is not a result', 'responses', 'this.#ended && this.#size < this.#announced &&', 'false &&'],
  ['an old reservation is confirmed before the handler runs', 'responses', 'maxGrantAge = 1000', 'maxGrantAge = 5000'],
  ['the handler does not run after its lease had expired', 'responses', '!isRecent() || this.#expired', '!isRecent()'],
  ['storing is repeated after any other error', 'responses', 'if (result) return result', 'return result ?? {}'],
  ['a call is repeated on another node', 'failover', '(first + i) % this.nodes.length', '0'],
  ['a refusal is final', 'failover', 'if (error) throw Object.assign(error, { uncertain })', ''],
  ['the owner stays the same', 'failover', '(fields, { wait:', '(fields, { owner: randomUUID(), wait:'],
  ['a reserve that may have taken effect is canceled', 'failover', 'uncertain ||= !result.unsent', ''],
  ['a late reservation is not used', 'failover', 'if (result.repeated &&', 'if (false &&'],
]

for (const [rule, vectors, text, broken] of rules) {
  test(`the vectors notice a broken rule: ${rule}`, async () => {
    assert.equal(source.split(text).length, 2, `onced.cjs must contain this text once: ${text}`)
    const cases = run(vectors, load(source.replace(text, () => broken)))
    await Promise.any(cases.map(async c => assert.ok(await c))) // The first failure is enough.
  })
}

test('no request takes long to read', { timeout: 120_000 }, () => {
  const { fingerprint, parseKey } = load(source + '\nmodule.exports = { fingerprint, parseKey }')
  // The headers of a request have at most 16 KB.
  const line = (start, text, end = '') => start + text.repeat(1 << 14) + end
  const body = (start, text, end = '') => Buffer.from(start + text.repeat(1 << 19) + end)
  const digest = (type, body) => fingerprint({ method: 'POST', path: '/', query: line('', 'a&'), types: [type], body })
  for (const type of [line('a/b;c=d', ' ', 'x'), line('a/b', ' ', 'x'), line('a/b;c="', '\\\\')]) {
    digest(type, body('', 'x'))
  }
  const json = [['["', '\\n', '"]'], ['[', '7,', '7]'], ['', '['], ['[', ' ', '1]'], ['{"a":"', 'x', '"}']]
  for (const parts of json) digest('application/json', body(...parts))
  const multipart = [
    ['--b\r\nA:', ' ', 'x\r\n\r\n\r\n--b--'], ['--b\r\n', 'a:b\r\n', '\r\n--b--'], ['', '--b\r\n\r\n\r\n', '--b--'],
  ]
  for (const parts of multipart) digest('multipart/form-data; boundary=b', body(...parts))
  for (const key of [line('a', ' ', 'b'), line('"', '\\\\'), line('"', ' ', '"')]) {
    assert.throws(() => parseKey([key]), { code: 'idempotency_key_invalid' })
  }
})
