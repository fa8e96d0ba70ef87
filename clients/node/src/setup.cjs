// Turns the options of a middleware into its settings, its client, and its background lookups.
'use strict'

const { register } = require('./background.cjs')
const { Client } = require('./client.cjs')
const { readOperationOptions, refuseFlaws } = require('./features.cjs')
const { functionScope } = require('./keys.cjs')
const { callTimeout, navigationWait } = require('./limits.cjs')
const { Lookup, foundResponse } = require('./lookups.cjs')
const { registeredAs } = require('./once.cjs')
const { middlewareOptions } = require('./options.cjs')
const { lookUpOrders } = require('./payment.cjs')
const { readRules } = require('./rules.cjs')
const { guardsOf } = require('./subject.cjs')
const { Warnings } = require('./warnings.cjs')

/** @import { Identity, Pays, Response, Settings } from './types.cjs' */

/**
 * @param {any} options
 * @returns {{ settings: any, client: Client, close(): Promise<void> }}
 */
function setUp(options) {
  const settings = readOperationOptions(options, middlewareOptions)
  settings.navigationWait = (options?.wait ?? undefined) === undefined ? navigationWait : settings.wait
  settings.rules = readRules(settings)
  if (settings.key) settings.scope = settings.scope ? `${settings.scope} ${functionScope}` : functionScope
  checkOptions(settings)
  if (settings.account === 'shared') settings.account = undefined
  const { nodes, token, clusterId, lookup: find, lookupName: name, lookupByAccount: byAccount } = settings
  const client = settings.client ?? new Client({ nodes, token, clusterId, log: settings.log, timeout: callTimeout })
  const log = settings.log = options?.log ?? client.log
  /** @type {(found: unknown, isBackground: boolean) => Response} The labels of a record in the background are not known. */
  const encode = (found, isBackground) => foundResponse(found, settings, isBackground || settings.rules.length > 0)
  settings.lookup = find && settings.mode === 'protect' ? new Lookup(find, { log, name, byAccount, encode }) : undefined
  const stops = settings.lookup ? [register(client, settings.lookup, settings.scope)] : []
  if (settings.mode === 'protect') stops.push(...namedPayments(settings.rules).map(pays => lookUpOrders(client, pays, log)))
  settings.warnings = new Warnings(client, log)
  const close = async () => {
    settings.warnings.close()
    await Promise.all(stops.map(stop => stop()))
    if (!settings.client) await client.close()
  }
  return { settings, client, close }
}

/** @type {(rules: import('./rules.cjs').Rule[]) => Pays[]} returns the options pays with a lookupName, without equal ones */
function namedPayments(rules) {
  const all = rules.flatMap(({ pays }) => pays?.lookupName ? [pays] : [])
  /** @type {(a: Pays, b: Pays) => boolean} */
  const isSame = (a, b) => a.lookupName === b.lookupName && a.name === b.name && a.lookup === b.lookup
  return all.filter((pays, i) => all.findIndex(other => isSame(other, pays)) === i)
}

/** @param {any} settings */
function checkOptions({ account, client, nodes, token, clusterId, lookup, lookupName }) {
  refuseFlaws([
    [client !== undefined && typeof client.reserve !== 'function', 'client is not a Client or a MemoryClient'],
    [client && (nodes ?? token ?? clusterId), 'client cannot be combined with nodes, token, or clusterId; set them on it'],
    [lookup?.[registeredAs], 'the result of client.lookup is for once; give the middleware a function and a lookupName'],
    [lookupName !== undefined && !lookup, 'lookupName requires lookup'],
    [lookup && lookupName === undefined, 'lookup requires lookupName, a name that all instances of this service share ' +
      "and that nothing else in the cluster uses, such as 'shop/charge'"],
    [!account, "account is required. Set it to a function that returns the customer's ID, as in req => req.user?.id, or to " +
      "'shared' if all callers may get each other's responses. 'shared' still finds the keys that were stored without " +
      'this option. A function hides them, so switch to one only while no client is retrying'],
  ])
}

/**
 * Returns an error if a middleware has a guard, a lookup, or steps, but an outer one without them already protects the request.
 * @param {{ settings: Settings, id: Identity }[]} outer the operations that run for the request
 * @param {Settings} inner
 * @param {import('./rules.cjs').Rule} [rule] of the inner one, for this request
 * @returns {Error | undefined}
 */
function checkNesting(outer, inner, rule) {
  const { lookup, steps, mode } = inner
  const isApplied = outer.some(({ settings, id }) => settings === inner && (rule?.pays ? id.payment : guardsOf(id.subject).length > 0))
  const isEnforced = mode === 'emergency' ? rule?.pays : mode !== 'observe'
  /** @type {(option: string, advice: string) => Error} */
  const useless = (option, advice) => new Error(`${option} would have no effect, because an earlier onced() ` +
    `already protects this request; ${advice}`)
  if (rule?.isGuarded && isEnforced && !isApplied) {
    const option = rule.pays ? 'pays' : 'the guard'
    return useless(option, `move ${option} to the option routes of the earlier one, or leave this route out of it`)
  }
  if (!lookup && !steps || outer.length === 0) return undefined
  if (outer.some(({ settings }) => steps ? settings.steps : settings.lookup?.find === lookup?.find)) return undefined
  return useless(`the option ${steps ? 'steps' : 'lookup'}`, 'leave this route out of the earlier one')
}

module.exports = { checkNesting, setUp }
