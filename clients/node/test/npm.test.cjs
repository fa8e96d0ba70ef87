// Under npm start, a service gets each signal twice: from systemd or the terminal, and from npm.
'use strict'

const assert = require('node:assert/strict')
const { spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { createInterface } = require('node:readline')
const { test } = require('node:test')
const { startNode } = require('./helper.cjs')

// The charge ends after the second signal. Replacing emit reveals the signals without a listener.
const job = `
  const { Client } = require(${JSON.stringify(require.resolve('../onced.cjs'))})
  const { emit } = process
  let signals = 0, finish
  process.emit = (event, ...args) => {
    if (event === process.env.SIGNAL) setImmediate(++signals === 2 ? finish : () => console.log('signaled'))
    return emit.call(process, event, ...args)
  }
  if (process.env.HANDLES) process.once(process.env.SIGNAL, () => {})
  setTimeout(() => {}, 60_000)
  new Client().once(String(process.pid), () => new Promise(resolve => {
    finish = resolve
    console.log(process.pid)
  }))`

test('a charge finishes although npm repeats the signal', { timeout: 120_000 }, async t => {
  const node = await startNode()
  t.after(() => node.stop())
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), 'onced-'))
  t.after(() => fs.rmSync(cwd, { recursive: true }))
  fs.writeFileSync(path.join(cwd, 'job.cjs'), job)
  fs.writeFileSync(path.join(cwd, 'package.json'), JSON.stringify({ scripts: { start: 'exec node job.cjs' } }))
  for (const [SIGNAL, HANDLES] of [['SIGTERM', ''], ['SIGINT', ''], ['SIGTERM', 'with process.once']]) {
    await t.test(`${SIGNAL} ${HANDLES}`, async () => {
      const env = { ...process.env, SIGNAL, HANDLES, ONCED_NODES: node.url, FORCE_COLOR: '0' }
      const npm = spawn('npm', ['start', '--silent', '--no-update-notifier'], { cwd, env })
      const closed = once(npm, 'close')
      const lines = createInterface(npm.stdout)[Symbol.asyncIterator]()
      const { value: pid } = await lines.next()
      process.kill(Number(pid), SIGNAL)
      await lines.next() // Otherwise, the kernel could merge the two.
      npm.kill(SIGNAL)
      await closed
      const record = await fetch(`${node.url}/v1/keys/${pid}`)
      assert.equal((await record.json()).state, 'completed')
    })
  }
})
