// Calls onUnknown.
'use strict'

const { addBounded } = require('./limits.cjs')

/** @import { Backend, Settings, UnknownEvent } from './types.cjs' */

/** @type {Set<string>} the attempts that a callback already knows */
const announced = new Set()

/**
 * Calls onUnknown, unless this process has done so for the same attempt. It does not wait for the callback.
 * @param {{ client: Backend, settings: Settings }} operation
 * @param {UnknownEvent} event
 * @param {number | undefined} token of the attempt, whose number starts again after a release
 */
function announceUnknown({ client, settings }, event, token) {
  const { onUnknown = client.onUnknown, log = client.log } = settings
  if (!onUnknown) return
  const id = JSON.stringify([client.realm, event.account, event.scope, event.key, event.step, token])
  if (announced.has(id)) return
  addBounded(announced, id)
  Promise.try(onUnknown, event).catch(error => log.error('onced: onUnknown failed:', error))
}

module.exports = { announceUnknown }
