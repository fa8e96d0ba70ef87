// Client.once and Client.lookup.
'use strict'

const { customerOf } = require('./api.cjs')
const { register } = require('./background.cjs')
const { OncedError } = require('./errors.cjs')
const { checkResponse, failedResponse } = require('./failures.cjs')
const { readOperationOptions } = require('./features.cjs')
const { Lookup } = require('./lookups.cjs')
const { noteError } = require('./nesting.cjs')
const { operationOptions, readOptions } = require('./options.cjs')
const { Payment, readPays } = require('./payment.cjs')
const { checkFunction, perform } = require('./perform.cjs')
const { ThrownRedirect } = require('./redirects.cjs')
const { newOperation } = require('./steps.cjs')
const { isPlainJSON } = require('./results.cjs')
const { readSubject } = require('./subject.cjs')
const { identifyValue } = require('./tags.cjs')
const { warnOfUncompared } = require('./uncompared.cjs')
const { runCall } = require('./unmatched.cjs')

/** @import { Backend, Find } from './types.cjs' */

const onceOptions = { ...operationOptions, declined: undefined }

/** The property with the name and the options of a function that Client.lookup has returned. */
const registeredAs = Symbol.for('onced.lookup')

/**
 * Runs fn once for each key, and returns its result.
 * @param {Backend} client
 * @param {string} key
 * @param {(reservation: object) => unknown} fn
 * @param {{ request?: unknown, account?: unknown }} given
 * @returns {Promise<unknown>}
 */
async function performOnce(client, key, fn, given = {}) {
  checkFunction('once', fn)
  const { request = null, account: customer, ...options } = given
  const account = customerOf(customer)
  if ('account' in given && !account) {
    throw new OncedError('unauthenticated', 'the account is empty; if the work belongs to no account, omit the option')
  }
  const settings = readOperationOptions(options, onceOptions)
  const isPlain = isPlainJSON(request, true)
  if (!isPlain) warnOfUncompared(request, client.log)
  const subject = readSubject(settings)
  const pays = readPays(settings.pays, false)
  const payment = pays && new Payment(pays, account, client.log)
  if (settings.lookup) {
    const { name, scope = settings.scope, declined } = settings.lookup[registeredAs] ?? {}
    if (scope !== settings.scope) {
      throw new TypeError(`onced: the lookup has the scope ${JSON.stringify(scope)}, but the call has ` +
        `${JSON.stringify(settings.scope)}; pass the same scope to client.lookup and to once`)
    }
    if (name && settings.declined && !declined) { // A decline that is found in the background would block other keys.
      throw new TypeError('onced: the call has the option declined, but its lookup does not; pass it to client.lookup, too')
    }
    settings.declined ??= declined
    settings.lookup = new Lookup(settings.lookup, {
      log: client.log, name, byAccount: settings.lookupByAccount, declined: settings.declined,
    })
  }
  const id = { key, account, subject, payment, ...identifyValue(request, isPlain) }
  const operation = newOperation(client, settings, id)
  const canChange = operation.canRecover || settings.onLapse === 'retry'
  const { frame } = operation
  /** @type {typeof fn} */
  const run = reservation => frame.run(() => fn(reservation), canChange)
    .then(value => checkResponse(value, frame), thrown => new ThrownRedirect(thrown)) // which throws any other error again
  return runCall(() => perform(operation, run)).catch(error => failedResponse(error, frame))
}

/** @type {typeof performOnce} */
const runOnce = (...args) => noteError(() => performOnce(...args))

/**
 * Starts background lookups with a function, and returns the value for the option lookup of once.
 * @param {Backend} client
 * @param {string} name
 * @param {Find} find
 * @param {{ scope?: string, declined?: (result: unknown) => unknown }} [options]
 * @returns {Find & { close(): Promise<void> }}
 */
function registerLookup(client, name, find, options) {
  checkFunction('lookup', find)
  const { scope, declined } = readOptions(options, { scope: '', declined: undefined })
  const close = register(client, new Lookup(find, { log: client.log, name, declined }), scope)
  return Object.assign(find.bind(undefined), { close, [registeredAs]: { name, scope, declined } })
}

module.exports = { registerLookup, registeredAs, runOnce }
