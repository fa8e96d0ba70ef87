// Runs modules again, and checks which registrations replace an earlier one.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { setImmediate: nextTurn } = require('node:timers/promises')
const { pathToFileURL } = require('node:url')
const { MemoryClient } = require('../onced.cjs')
const { deferred, optional, withPackages } = require('./helper.cjs')

const ann = { account: 'ann' }
const duplicate = /another function already has/
const loaders = {
  cjs: file => delete require.cache[file] && require(file),
  mjs: file => import(`${pathToFileURL(file)}?t=${randomUUID()}`),
  // This is how Vite runs a module.
  js: file => (async () => {}).constructor(`"use strict"; await 0\n${fs.readFileSync(file)}\n//# sourceURL=${file}`)(),
}

/** Returns the global variable that the modules use. Its function define is a helper in another file. */
function newShop(t, extension) {
  const directory = fs.realpathSync(fs.mkdtempSync(path.join(os.tmpdir(), 'onced-')))
  t.after(() => fs.rmSync(directory, { recursive: true }))
  const [client, handles] = [new MemoryClient({ log: { warn() {}, error() {} } }), []]
  const write = (code, name = 'shop') => {
    const file = path.join(directory, `${name}.${extension}`)
    fs.writeFileSync(file, code)
    return file
  }
  return globalThis.shop = {
    client, handles, write,
    define: (fn, options) => handles.push(client.operation('checkout', fn, { timeout: '30s', ...options })),
    load: async (code, name) => loaders[extension](write(code, name)),
    results: () => Promise.all(handles.map(handle => handle(randomUUID(), {}, ann))),
  }
}

for (const extension of Object.keys(loaders)) {
  test(`${extension}: a reload replaces the function and the options`, async t => {
    const shop = newShop(t, extension)
    for (shop.price of [1, 2]) await shop.load('const { price } = shop; shop.define(() => price)')
    assert.deepEqual(await shop.results(), [2, 2])
    await shop.load('\n\nshop.define(shop.fn = () => 3)')
    assert.deepEqual(await shop.results(), [3, 3, 3])
    await shop.load('shop.define(shop.fn, { labels() { throw new Error("new options") } })')
    await assert.rejects(shop.handles[0]('k', {}, ann), /new options/)
  })

  test(`${extension}: a reload replaces a lookup`, async t => {
    const { load, results } = newShop(t, extension)
    for (const n of [1, 2]) await load(`shop.handles.push(shop.client.lookup('find', () => ${n}))`)
    assert.equal((await results())[1], 2)
  })

  test(`${extension}: other duplicates are refused`, async t => {
    const define = 'shop.define(() => 1);'
    const hasAwait = extension === 'mjs' || extension === 'js'
    for (const code of [
      define + define, `for (const n of [1, 2]) ${define}`, hasAwait && `${define} await 0; ${define}`,
      extension === 'mjs' && `for (const n of [1, 2]) await ${define}`,
    ].filter(Boolean)) await assert.rejects(newShop(t, extension).load(code), duplicate, code)
    const shop = newShop(t, extension)
    const factory = 'function create(n) { shop.define(() => n) }; create(1); shop.create = create'
    await shop.load(factory)
    await assert.rejects(shop.load(factory, 'other'), duplicate)
    assert.throws(() => shop.create(2), duplicate)
  })
}

test('two modules in one bundle cannot share a name', withPackages, async t => {
  const { write, load } = newShop(t, 'mjs')
  for (const name of ['a', 'b']) write('shop.define(() => 1)', name)
  const entryPoints = [write('await import("./a.mjs"); await import("./b.mjs")')]
  const { outputFiles } = optional('esbuild').buildSync({ entryPoints, bundle: true, format: 'esm', write: false })
  await assert.rejects(load(outputFiles[0].text), duplicate)
})

test('an attempt ends with the old function, and each close waits for it', async t => {
  const { load, handles, gate } = Object.assign(newShop(t, 'cjs'), { gate: deferred() })
  await load('shop.define(() => shop.gate)')
  const result = handles[0]('k', {}, ann)
  await load('shop.define(() => "new")')
  assert.equal(await Promise.race([...handles.map(handle => handle.close()), nextTurn('open')]), 'open')
  gate.resolve('old')
  assert.equal(await result, 'old')
})

test('a build of Next.js can have copies with the same steps', async t => {
  const { env } = process
  t.after(() => { process.env = env })
  process.env = { ...env, NEXT_RUNTIME: 'nodejs', NODE_ENV: 'production' }
  const { load, results } = newShop(t, 'cjs')
  await load('shop.define(({step:a})=>a("charge",()=>1))', 'a')
  await load('shop.define(({step:b})=>b("charge",()=>2))', 'b')
  await assert.rejects(load('shop.define(({step:a})=>a("refund",()=>3))', 'c'), duplicate)
  assert.deepEqual(await results(), [1, 2])
  await load('shop.handles.push(shop.client.lookup("find",()=>1))', 'd')
  await assert.rejects(load('shop.client.lookup("find",()=>2)', 'e'), duplicate)
})
