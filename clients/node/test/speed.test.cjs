// Tests the limits of the caches.
'use strict'

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { memoize } = require('../src/speed.cjs')

test('a cache keeps neither long texts nor many', () => {
  const cached = memoize(text => ({ text }))
  const first = cached('first')
  assert.equal(cached('first'), first)
  assert.notEqual(cached('x'.repeat(1000)), cached('x'.repeat(1000)))
  for (let i = 0; i < 1000; i++) cached(String(i))
  assert.notEqual(cached('first'), first)
})
