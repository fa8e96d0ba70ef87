// Runs the vectors for once against a real node and against MemoryClient.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { isDeepStrictEqual } = require('node:util')
const vectors = require('../../vectors/operations.json')
const generated = require('../onced.cjs')
const modules = require('../src/index.cjs')
const { stepSeed } = require('../src/memory.cjs')
const { stepKey } = require('../src/steps.cjs')
const { header, startNode } = require('./helper.cjs')

const log = { warn() {}, error() {} }

test('the keys of steps', () => {
  for (const c of vectors.step_keys) {
    assert.equal(stepSeed(c.tenant, c.scope, c.key, c.fingerprint), c.step_seed, c.name)
    assert.equal(stepKey(c.step_seed, c.step), c.step_key, c.name)
  }
})

/** Compares a record with the members that a call lists. */
function checkRecord({ response, ...record }, want) {
  const type = header(response, 'Content-Type'), outcome = header(response, 'Onced-Outcome') || null
  record.response = { status: response.status, type, outcome, json: JSON.parse(response.body) }
  for (const name of Object.keys(want)) assert.deepEqual(record[name], want[name])
}

/** Runs the calls of a case. */
async function runCase({ MemoryClient, NotExecuted }, client, { calls }) {
  const prefix = randomUUID()
  const stepKeys = new Map() // by account, key, and name
  const act = action => {
    if (action.throws) throw new (action.throws === 'failure' ? Error : NotExecuted)(action.throws)
    return action.not_found ? null : action.returns
  }
  const outcomeOf = promise => promise.then(result => ({ result }), error => ({ error }))
  const check = ({ result, error }, expect) => {
    if (!expect.error) return assert.deepEqual({ result, error }, { ...expect, error: undefined })
    assert.ok(error, `got the result ${JSON.stringify(result)}; expected the error ${expect.error}`)
    if (expect.error !== 'any') assert.equal(error instanceof NotExecuted ? 'not_executed' : error.code ?? error.message, expect.error, error.stack)
    if (expect.retry) assert.equal(error.retry, expect.retry)
  }
  const guardOf = guard => {
    if (typeof guard !== 'object') return guard
    return { label: guard.label, name: guard.name && prefix + guard.name, acrossAccounts: guard.across_accounts }
  }

  async function runCall(call) {
    const { account, scope, request, labels } = call
    const key = prefix + (call.key ?? '')
    if (call.pause && !(client instanceof MemoryClient)) await sleep(vectors.pause_ms)
    if (call.stage) client.stageUnknown(key, { account, scope, ...call.stage })
    const runs = [], asks = new Set(), checks = []
    const noteKey = (name, got) => {
      const id = JSON.stringify([account, key, name])
      if (!stepKeys.has(id)) stepKeys.set(id, got)
      checks.push(() => assert.equal(got, name === 'operation' ? key : stepKeys.get(id)))
    }
    const optionsOf = (name, { timeout, on_lapse: onLapse, lookup, declined }) => ({
      timeout, onLapse,
      declined: declined && (result => declined.throws ? act(declined) : isDeepStrictEqual(result, declined.equals)),
      lookup: lookup && (query => {
        asks.add(name)
        noteKey(name, query.key)
        checks.push(() => assert.equal(query.account, account))
        return act(lookup)
      }),
    })
    const pays = call.pays && {
      order: prefix, ...call.pays, name: call.pays.name && prefix + call.pays.name,
      lookup: () => {
        asks.add('order')
        return act(call.pays.lookup)
      },
    }
    const outcome = await outcomeOf(client.once(key, async ({ step }) => {
      runs.push('operation')
      if (call.during) await runCall(call.during).catch(error => checks.push(() => assert.ifError(error)))
      for (const one of call.steps ?? []) {
        const outcome = await outcomeOf(step(one.name, ({ key }) => {
          runs.push(one.name)
          noteKey(one.name, key)
          return act(one.does)
        }, optionsOf(one.name, one)))
        checks.push(() => check(outcome, one.expect))
        if (outcome.error && !one.catch) throw outcome.error
      }
      return act(call.does)
    }, {
      ...account && { account }, scope, request, labels, pays, oncePer: guardOf(call.once_per), oneAtATime: guardOf(call.one_at_a_time),
      steps: call.steps && true, ...optionsOf('operation', call),
    }))
    for (const one of checks) one()
    check(outcome, call.expect)
    assert.deepEqual({ runs, asks: [...asks] }, { runs: call.runs, asks: call.asks })
    if (call.record && !(client instanceof MemoryClient)) checkRecord(await client.get(key), call.record)
  }

  for (const call of calls) await runCall(call)
  const keys = [...stepKeys].filter(([id]) => !id.endsWith('"operation"]')).map(([, value]) => value)
  assert.equal(new Set(keys).size, keys.length)
}

const cases = ['operations', 'guards', 'requests', 'orders'].flatMap(file => require(`../../vectors/${file}.json`).cases)
const runCases = (t, kind, library, client) => Promise.all(cases.filter(({ only = kind }) => only === kind).map(c => {
  return t.test(c.name, () => runCase(library, client, c))
}))

test('operations with a node', { concurrency: 16 }, async t => {
  const node = await startNode()
  const client = new generated.Client({ nodes: node.url, log })
  try {
    await runCases(t, 'node', generated, client)
  } finally {
    await client.close()
    await node.stop()
  }
})

test('operations in memory', t => runCases(t, 'memory', modules, new modules.MemoryClient({ log })))
