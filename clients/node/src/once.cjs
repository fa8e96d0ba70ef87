// Client.once and Client.lookup.
'use strict'

const { accountOf } = require('./api.cjs')
const { register } = require('./background.cjs')
const { readOperationOptions } = require('./features.cjs')
const { Lookup } = require('./lookups.cjs')
const { operationOptions, readOptions } = require('./options.cjs')
const { checkFunction, perform } = require('./perform.cjs')
const { newOperation } = require('./steps.cjs')
const { identifyValue } = require('./tags.cjs')

/** @import { Backend, Find } from './types.cjs' */

/** The property with the name and the scope of a function that Client.lookup has returned. */
const registeredAs = Symbol.for('onced.lookup')

/**
 * Runs fn once for each key, and returns its result.
 * @param {Backend} client
 * @param {string} key
 * @param {(reservation: object) => unknown} fn
 * @param {{ request?: unknown, account?: unknown }} options
 * @returns {Promise<unknown>}
 */
async function runOnce(client, key, fn, { request = null, account, ...options } = {}) {
  checkFunction('once', fn)
  const settings = readOperationOptions(options, operationOptions)
  if (settings.lookup) {
    const { name, scope = settings.scope } = settings.lookup[registeredAs] ?? {}
    if (scope !== settings.scope) {
      throw new TypeError(`onced: the lookup has the scope ${JSON.stringify(scope)}, but the call has ` +
        `${JSON.stringify(settings.scope)}; pass the same scope to client.lookup and to once`)
    }
    settings.lookup = new Lookup(settings.lookup, { log: client.log, name, byAccount: settings.lookupByAccount })
  }
  return perform(newOperation(client, settings, { key, account: accountOf(account), ...identifyValue(request) }), fn)
}

/**
 * Starts background lookups with a function, and returns the value for the option lookup of once.
 * @param {Backend} client
 * @param {string} name
 * @param {Find} find
 * @param {{ scope?: string }} [options]
 * @returns {Find & { close(): Promise<void> }}
 */
function registerLookup(client, name, find, options) {
  checkFunction('lookup', find)
  const { scope } = readOptions(options, { scope: '' })
  const close = register(client, new Lookup(find, { log: client.log, name }), scope)
  return Object.assign(find.bind(undefined), { close, [registeredAs]: { name, scope } })
}

module.exports = { registerLookup, registeredAs, runOnce }
