// The guards of the client in memory. The Go package fsm is the reference.
'use strict'

const { OncedError } = require('./errors.cjs')
const { guardsOf } = require('./subject.cjs')

/** @import { Entry } from './memory.cjs' */
/** @import { Guard, Subject } from './types.cjs' */

/** @typedef {{ entry: Entry, label: string, code: string }} Obstacle a record for which a guard refuses another key */

/** What each refusal says about the other request. The later a code is, the less there is to wait for. */
const guardTexts = new Map([
  ['guard_in_progress', 'is still running'],
  ['guard_outcome_unknown', 'may have taken effect'],
  ['guard_already_done', 'has already been processed'],
])

/** @type {(entry: Entry) => boolean} whether an earlier attempt or a step may have had an effect */
const mayHaveHadEffect = ({ hasRunBefore, steps = [] }) => hasRunBefore || [...steps].some(step => !step.record.declined)

/** @type {(entry: Entry) => boolean} whether an operation with steps has stopped before it had any effect */
const isIdle = entry => Boolean(entry.isResumable) && !entry.call && entry.record.state === 'unknown' && !mayHaveHadEffect(entry)

/** @type {(entry: Entry) => boolean} whether it is a named operation that is running, or can be resumed */
const goesOn = ({ record: { operation } }) => Boolean(operation && !operation.stopped)

/** @type {(a: Subject | undefined, b: Subject | undefined) => boolean} whether guards of the same name have different values */
const contradicts = (a, b) => guardsOf(a).some(one => {
  return guardsOf(b).some(other => one.name === other.name && a?.labels[one.label] !== b?.labels[other.label])
})

/**
 * Returns the record that decides the refusal of a key, or undefined if its guards let it run.
 * @param {Entry[]} others
 * @param {string} tenant
 * @param {Subject} subject
 * @returns {Obstacle | undefined}
 */
function findObstacle(others, tenant, subject) {
  const obstacles = guardsOf(subject).flatMap(guard => others.flatMap(entry => {
    const { subject: theirs, record: { state, declined, tenant: owner } } = entry
    const isMember = theirs && guardsOf(theirs).some(one => one.name === guard.name &&
      theirs.labels[one.label] === subject.labels[guard.label] && (owner === tenant || one.acrossAccounts && guard.acrossAccounts))
    if (!isMember || declined || isIdle(entry) || state === 'completed' && guard !== subject.oncePer) return []
    const code = state === 'completed' ? 'guard_already_done' : state === 'unknown' && !goesOn(entry) ? 'guard_outcome_unknown' : 'guard_in_progress'
    return [{ entry, label: guard.label, code }]
  }))
  const order = [...guardTexts.keys()]
  return obstacles.sort((a, b) => order.indexOf(b.code) - order.indexOf(a.code))[0]
}

/**
 * Returns the refusal for an obstacle. As for a duplicate, an unknown outcome is final unless a retry can settle it.
 * @param {Obstacle} obstacle
 * @returns {Error & { retry?: string }}
 */
function guardRefusal({ entry: { record, isResumable }, label, code }) {
  const isDone = code === 'guard_already_done'
  const canChange = code === 'guard_in_progress' || !isDone && !record.operation && (record.lookup || isResumable || record.on_lapse === 'retry')
  const advice = canChange ? 'Send it again in a moment.'
    : isDone ? 'Do not send it again, even with a new key.' : 'Do not send it again until that has been checked.'
  const detail = `Another request for the same ${label} ${guardTexts.get(code)}. This one was not started. ${advice}`
  return Object.assign(new OncedError(code, detail, canChange ? { retry_after: 1 } : { retry: 'stop' }), { fromNode: true })
}

module.exports = { contradicts, findObstacle, goesOn, guardRefusal, isIdle, mayHaveHadEffect }
