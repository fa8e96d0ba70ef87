// Tests the warning about parts of a request that once cannot compare.
'use strict'

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { MemoryClient } = require('../src/index.cjs')

class Iban {
  #text
  constructor(text) { this.#text = text }
  get text() { return this.#text }
}

class Payout {
  amount = 1
  #iban
  constructor(iban) { this.#iban = iban }
  get iban() { return this.#iban }
}

class VisibleIban extends Iban {
  toJSON() { return this.text }
}

class Invoice {
  amount = 1
}

/** Sends two requests with one key, and returns the warnings. */
async function warningsOf(first, second) {
  const warnings = []
  const client = new MemoryClient({ log: { ...console, warn: message => warnings.push(message) } })
  await client.once('key', () => 'first', { request: first })
  assert.equal(await client.once('key', () => 'second', { request: second }), 'first')
  return warnings
}

for (const [name, create] of Object.entries({
  URLSearchParams: iban => new URLSearchParams({ iban }),
  FormData: iban => {
    const form = new FormData()
    form.set('iban', iban)
    return { form }
  },
  Iban: iban => new Map([['to', [new Iban(iban)]]]),
  Payout: iban => new Payout(iban),
})) {
  test(`${name} causes one warning`, async () => {
    const warnings = await warningsOf(create('DE01'), create('DE02'))
    assert.equal(warnings.length, 1)
    assert.match(warnings[0], new RegExp(`${name} in request is not compared`))
  })
}

test('values that are compared cause no warning', async () => {
  const request = [
    {}, [], null, undefined, 1n, Object.create(null), Object.create(Object.create(null)), { constructor: null }, new Date(),
    new Set(), new Uint8Array(), Buffer.alloc(0), new URL('https://example.com'), new VisibleIban('DE01'), new Invoice(),
  ]
  assert.deepEqual(await warningsOf(request, request), [])
})
