// Loads copies of onced.cjs that run their own code, as those of other versions do.
'use strict'

const fs = require('node:fs')
const Module = require('node:module')

const file = require.resolve('../onced.cjs')
const source = fs.readFileSync(file, 'utf8')

/** Returns the exports of text, without the line that would replace them with those of the first copy. */
function loadCopy(text = source) {
  const copy = new Module(file)
  copy._compile(text.replace(/^module\.exports = globalThis.*/m, ''), file)
  return copy.exports
}

module.exports = { loadCopy, source }
