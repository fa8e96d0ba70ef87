// Tests router.use with a prefix. Each program is a new process, because its first request already has to be protected.
'use strict'

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { promisify } = require('node:util')
const { withPackages } = require('./helper.cjs')

const heads = {
  'app.cjs': `const { MemoryClient, onced } = require('./onced.cjs')
    const protect = onced({ client: new MemoryClient(), account: ctx => ctx.state.user })
    const Koa = require('koa'), Router = require('@koa/router')`,
  'app.mjs': `import Koa from 'koa'
    import Router from '@koa/router'
    import library from './onced.cjs'
    const protect = library.onced({ client: new library.MemoryClient(), account: ctx => ctx.state.user })`,
}
const routers = {
  'a prefix': "new Router({ prefix: '/api' }).use(login, protect).post('/charge', charge)",
  'a later prefix': "new Router().use(login, protect).post('/charge', charge).prefix('/api')",
  'a nested router': "new Router().use('/api', new Router().use(login, protect).post('/charge', charge).routes())",
  'a wrapper': "new Router({ prefix: '/api' }).use(login, (ctx, next) => protect(ctx, next)).post('/charge', charge)",
}

for (const [file, head] of Object.entries(heads)) {
  for (const [name, router] of Object.entries(routers)) {
    test(`${file}: another case of the path is protected with ${name}`, withPackages, async t => {
      const cwd = fs.mkdtempSync(path.join(os.tmpdir(), 'onced-'))
      t.after(() => fs.rmSync(cwd, { recursive: true }))
      fs.symlinkSync(path.resolve(process.env.ONCED_NODE_MODULES), path.join(cwd, 'node_modules'))
      fs.cpSync(require.resolve('../onced.cjs'), path.join(cwd, 'onced.cjs'))
      fs.writeFileSync(path.join(cwd, file), `${head}
        let charges = 0
        const charge = ctx => { ctx.body = String(++charges) }
        const login = (ctx, next) => { ctx.state.user = 'ann'; return next() }
        const server = new Koa().use(${router}.routes()).listen(0, '127.0.0.1', async () => {
          const url = 'http://127.0.0.1:' + server.address().port + '/API/charge'
          const post = () => fetch(url, { method: 'POST', headers: { 'Idempotency-Key': 'k' } }).then(response => response.text())
          console.log(await post(), await post())
          process.exit()
        })`)
      const { stdout, stderr } = await promisify(execFile)(process.execPath, [file], { cwd })
      assert.deepEqual([stdout, stderr], ['1 1\n', ''])
    })
  }
}
