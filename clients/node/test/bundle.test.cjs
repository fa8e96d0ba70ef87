// Tests the single file onced.cjs, and the script that generates it.
'use strict'

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { promisify } = require('node:util')
const { bundle, command } = require('../bundle.cjs')
const { startNode } = require('./helper.cjs')

const generated = fs.readFileSync(require.resolve('../onced.cjs'), 'utf8')

/** Returns a directory that contains only these files. */
function directoryWith(t, files) {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'onced-'))
  t.after(() => fs.rmSync(directory, { recursive: true }))
  for (const [name, text] of Object.entries(files)) fs.writeFileSync(path.join(directory, name), text)
  return directory
}

test('onced.cjs is up to date', () => {
  assert.ok(generated === bundle(), `onced.cjs differs from the modules in src. Change only those, and run: ${command}`)
})

test('onced.cjs contains every module', () => {
  const files = fs.readdirSync(path.join(__dirname, '../src')).filter(name => /(?<!^index)\.cjs$/.test(name))
  assert.deepEqual(files.filter(name => !generated.includes(`// ---- ${name} `)), [])
})

test('onced.cjs works alone in an empty directory', async t => {
  const node = await startNode()
  t.after(node.stop)
  const names = Object.keys(require('../src/index.cjs'))
  const cwd = directoryWith(t, {
    'onced.cjs': generated,
    'main.mjs': `
      import { ${names} } from './onced.cjs'
      const client = new Client({ nodes: '${node.url}' })
      let runs = 0
      for (let i = 0; i < 2; i++) console.log(await client.once('order', () => 'run ' + ++runs))
      await client.close()`,
  })
  const { stdout } = await promisify(execFile)(process.execPath, ['main.mjs'], { cwd })
  assert.equal(stdout, 'run 1\nrun 1\n')
})

test('the example of steps in the README prints what it says', async t => {
  const readme = fs.readFileSync(path.join(__dirname, '../README.md'), 'utf8')
  const [, code, output] = /```js\n(import \{ MemoryClient.*?console\.log\(order\)) \/\/ (.*?\n)```/s.exec(readme)
  const cwd = directoryWith(t, { 'onced.cjs': generated, 'main.mjs': code.replace("'onced'", "'./onced.cjs'") })
  assert.equal((await promisify(execFile)(process.execPath, ['main.mjs'], { cwd })).stdout, output)
})

test('the example of a named operation in the README prints what it says', async t => {
  const readme = fs.readFileSync(path.join(__dirname, '../README.md'), 'utf8')
  const [, code, ...lines] = /```js\n(import \{ MemoryClient, errorResponse.*?\.code\) \/\/ (.*?\n).*? \/\/ (.*?\n))```/s.exec(readme)
  const cwd = directoryWith(t, { 'onced.cjs': generated, 'main.mjs': code.replace("'onced'", "'./onced.cjs'") })
  assert.equal((await promisify(execFile)(process.execPath, ['main.mjs'], { cwd })).stdout, lines.join(''))
})

test('modules that would behave differently in one file are refused', t => {
  const index = "'use strict'\nconst { a } = require('./a.cjs')\nconst { b } = require('./b.cjs')\n"
  for (const [a, error] of [
    ['function b() {}\n', /a.cjs and b.cjs both declare b/],
    ["const { c } = require('./index.cjs')\n", /require each other/],
    ["const { b: c } = require('./b.cjs')\n", /a.cjs requires .\/b.cjs as/],
    ["const express = require('express')\n", /a.cjs requires express/],
    ["const a = () => require('./b.cjs')\n", /at its top/],
  ]) {
    assert.throws(() => bundle(directoryWith(t, { 'index.cjs': index, 'a.cjs': a, 'b.cjs': 'function b() {}\n' })), error)
  }
})
