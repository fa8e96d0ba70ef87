// Tests the package in bundles of esbuild. The tests in e2e/packaging also pay orders, with Vite and Next.js too.
'use strict'

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { promisify } = require('node:util')
const { bundle } = require('../bundle.cjs')
const { files: packaged } = require('../package.json')
const { optional } = require('./helper.cjs')

const esbuild = optional('esbuild')
const withEsbuild = { skip: !esbuild && 'needs esbuild in ONCED_NODE_MODULES' }
const names = Object.keys(require('../src/index.cjs'))

/** Creates a project with the package and these files. */
function project(t, files) {
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), 'onced-'))
  t.after(() => fs.rmSync(cwd, { recursive: true }))
  for (const name of [...packaged, 'package.json']) fs.cpSync(path.join(__dirname, '..', name), path.join(cwd, 'node_modules/onced', name))
  for (const [name, text] of Object.entries(files)) fs.writeFileSync(path.join(cwd, name), text)
  return {
    cwd,
    build: (entry, outfile, options) => esbuild.build({ absWorkingDir: cwd, entryPoints: [entry], outfile, bundle: true, platform: 'node', ...options }),
    run: async (...args) => (await promisify(execFile)(process.execPath, args, { cwd })).stdout,
  }
}

for (const [entry, head] of [['import.mjs', `import all, { ${names} } from 'onced'`], ['require.cjs', `const all = require('onced'), { ${names} } = all`]]) {
  for (const [format, outfile] of [['esm', 'out.mjs'], ['cjs', 'out.cjs']]) {
    test(`${entry} runs in a bundle with the format ${format}`, withEsbuild, async t => {
      const { build, run } = project(t, {
        [entry]: `${head}
          const isComplete = Object.entries({ ${names} }).every(([name, value]) => value && all[name] === value)
          new MemoryClient().once('order', () => isComplete).then(console.log)`,
      })
      assert.deepEqual((await build(entry, outfile, { format })).warnings, [])
      assert.equal(await run(outfile), 'true\n')
    })
  }
}

test('the single file runs in a bundle', withEsbuild, async t => {
  const { build, run } = project(t, { 'main.mjs': "import { onced } from './node_modules/onced/onced.cjs'; console.log(typeof onced)" })
  await build('main.mjs', 'out.mjs', { format: 'esm' })
  assert.equal(await run('out.mjs'), 'function\n')
})

test('import, require, and two bundles get the same exports, and thus the same state', withEsbuild, async t => {
  const { build, run } = project(t, {
    'library.mjs': "export * from 'onced'",
    'main.cjs': `Promise.all([import('./a.mjs'), require('./b.cjs'), import('onced'), require('onced')]).then(copies => {
      console.log(Object.keys(require('onced')).filter(name => copies.every(copy => copy[name] === copies[0][name])).join())
    })`,
  })
  await build('library.mjs', 'a.mjs', { format: 'esm' })
  await build('library.mjs', 'b.cjs', { format: 'cjs', minify: true })
  assert.equal(await run('main.cjs'), `${names}\n`)
})

test('each version runs its own code', async t => {
  const { cwd, run } = project(t, { 'index.cjs': "'use strict'\nconst { version } = require('./version.cjs')\nmodule.exports = { version }\n" })
  for (const version of [1, 2]) {
    fs.writeFileSync(path.join(cwd, 'version.cjs'), `const version = ${version}\n`)
    fs.writeFileSync(path.join(cwd, `${version}.cjs`), bundle(cwd))
  }
  assert.equal(await run('-p', "[require('./1.cjs').version, require('./2.cjs').version].join()"), '1,2\n')
})
