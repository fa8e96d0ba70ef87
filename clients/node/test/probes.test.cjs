// Runs the probes of an outage in virtual time. A probe that connects keeps the process alive, so they must leave gaps.
'use strict'

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { setImmediate: settle } = require('node:timers/promises')
const { Outage } = require('../src/outage.cjs')

/** Probes three nodes that fail one after the other. Returns the longest time in which a probe was always running. */
async function longestBusyTime(t, failsAfter) {
  let now = 0
  let timers = []
  t.mock.method(performance, 'now', () => now)
  t.mock.method(globalThis, 'setTimeout', (run, ms) => {
    timers.push({ run, at: now + ms })
    return { unref() {} }
  })
  let running = 0
  const probe = async (_, timeout) => {
    running++
    await new Promise(resolve => setTimeout(resolve, Math.min(failsAfter, timeout)))
    running--
    return { timedOut: timeout < failsAfter }
  }
  const outage = new Outage({ names: ['a', 'b', 'c'], probe })
  for (const index of outage.indexes) setTimeout(() => outage.isTotal({ index: -1 }, [{ refusals: 1 }, { index }]), 5300 * index)
  let idleAt = 0
  let longest = 0
  for (; now < 60_000; now += 50) {
    const due = timers.filter(({ at }) => at <= now)
    timers = timers.filter(({ at }) => at > now)
    for (const { run } of due) run()
    await settle()
    if (running === 0 || now < 15_000) idleAt = now // The first probes do not wait for a round.
    longest = Math.max(longest, now - idleAt)
  }
  assert.ok(outage.indexes.every(index => outage.isDown(index)))
  return longest
}

for (const [name, failsAfter] of [['refuse', 1], ['are unreachable', 3000], ['are silent', Infinity]]) {
  test(`a job can exit while all nodes ${name}`, async t => {
    const longest = await longestBusyTime(t, failsAfter)
    assert.ok(longest < 5300, `probes ran for ${longest} ms without a gap`)
  })
}
