// Labels and guards (spec §3.16): checks their options, and turns them into the subject of a reserve.
'use strict'

const { OncedError } = require('./errors.cjs')

/** @import { Guard, Subject } from './types.cjs' */

const maxLabels = 8
const maxLabelValue = 255 // bytes
const maxGuardName = 512 // bytes
const labelName = /^[A-Za-z][\w.-]{0,63}$/
const expectedLabelName = 'a letter, and then up to 63 letters, digits, dots, underscores, or hyphens'

/** What programs write for a value that they lack. The Go package stored is the reference. */
const placeholder = /^(?:undefined|null|None|nil|NaN|\[object Object\]|<no value>)$|^(?:\{\{|\$\{|<%|<\?)/
const joinedPlaceholder = /(?<![A-Za-z0-9])(?:undefined|None|\[object Object\])(?![A-Za-z0-9])/

/** @type {(value: unknown) => string} returns a valid value as the cluster stores it, which is a UUID in lowercase */
const labelText = value => String(value).replace(/^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i, uuid => uuid.toLowerCase())

/** @type {(value: unknown) => boolean} whether a value is an object that has only its members, unlike a promise or a Map */
const isPlainObject = value => Object.prototype.toString.call(value) === '[object Object]'

/** @type {(subject?: { oncePer?: Guard, oneAtATime?: Guard }) => Guard[]} */
const guardsOf = ({ oncePer, oneAtATime } = {}) => [oncePer, oneAtATime].filter(guard => guard !== undefined)

/** @type {(a: Guard, b: Guard) => boolean} */
const isSameGuard = (a, b) => a.label === b.label && a.name === b.name && a.acrossAccounts === b.acrossAccounts

/**
 * Returns why a text is not one line of at most max bytes, or undefined if it is.
 * @param {string} text
 * @param {number} max
 * @returns {string | undefined}
 */
function flawOfLine(text, max) {
  if (text === '') return 'is empty'
  if (Buffer.byteLength(text) > max) return `is longer than ${max} bytes`
  if (/\p{Surrogate}/u.test(text)) return 'is not valid Unicode'
  return /[^\x20-\x7e\x80-\uffff]/.test(text) ? 'contains a control character' : undefined
}

/**
 * Returns why a value cannot be that of a label, or undefined if it can.
 * @param {unknown} value
 * @returns {string | undefined}
 */
function flawOfLabel(value) {
  if (value === undefined || value === null) return 'is missing'
  if (typeof value === 'number' && !Number.isSafeInteger(value)) return 'is a fraction or an imprecise number'
  if (!['string', 'number', 'bigint'].includes(typeof value)) return 'is neither a string nor an integer'
  const text = String(value)
  if (placeholder.test(text) || joinedPlaceholder.test(text)) return 'is a placeholder, which all operations would share'
  return /^ | $/.test(text) ? 'begins or ends with a space' : flawOfLine(text, maxLabelValue)
}

/**
 * Returns the guard that an option describes. Throws a TypeError if it is invalid.
 * @param {string} option
 * @param {any} value
 * @returns {Guard | undefined}
 */
function readGuard(option, value) {
  if (value === undefined || value === null) return undefined
  const invalid = (/** @type {string} */ flaw) => new TypeError(`onced: ${option} ${flaw}`)
  const fields = typeof value === 'string' ? { label: value } : value
  if (!isPlainObject(fields)) throw invalid('must be the name of a label, or { label, name, acrossAccounts }')
  const { label, name, acrossAccounts = false, ...others } = fields
  const [other] = Object.keys(others)
  if (other !== undefined) throw invalid(`has no field ${other}; expected label, name, acrossAccounts`)
  if (typeof label !== 'string' || !labelName.test(label)) throw invalid(`needs the name of a label: ${expectedLabelName}`)
  if (typeof acrossAccounts !== 'boolean') throw invalid('has an acrossAccounts that is neither true nor false')
  const flaw = name !== undefined && (typeof name === 'string' ? flawOfLine(name, maxGuardName) : 'is not a string')
  if (flaw) throw invalid(`has a name that ${flaw}`)
  return { label, name, acrossAccounts }
}

/**
 * Returns the guards in the options of an operation. Throws a TypeError if they are invalid.
 * @param {{ labels?: unknown, oncePer?: unknown, oneAtATime?: unknown }} options
 * @returns {{ oncePer?: Guard, oneAtATime?: Guard }}
 */
function readGuards(options) {
  const oncePer = readGuard('oncePer', options.oncePer)
  const oneAtATime = readGuard('oneAtATime', options.oneAtATime)
  const guard = oncePer ?? oneAtATime
  if (guard && !options.labels) {
    throw new TypeError(`onced: the guard needs the label ${guard.label}, but the option labels is not set`)
  }
  if (oncePer && oneAtATime && oncePer.name === oneAtATime.name && !isSameGuard(oncePer, oneAtATime)) {
    throw new TypeError('onced: oncePer and oneAtATime have the same name, but they differ; give one of them another name')
  }
  return { oncePer, oneAtATime }
}

/**
 * Returns the subject of an operation, or undefined if it has no valid label. Throws an OncedError if a guard lacks its
 * value. Other labels must not fail an operation, so those without a valid value are left out.
 * @param {any} values of the labels, by name
 * @param {{ oncePer?: Guard, oneAtATime?: Guard }} guards with their names
 * @param {(mistake: string) => void} onMistake is told about labels that are left out whatever their values
 * @returns {Subject | undefined}
 */
function subjectOf(values, { oncePer, oneAtATime }, onMistake) {
  if (!isPlainObject(values)) throw new TypeError("onced: the labels must be an object, such as { order: 'A-1042' }")
  const given = new Map(Object.entries(values))
  const needed = guardsOf({ oncePer, oneAtATime }).map(({ label }) => label)
  for (const name of needed) {
    const flaw = flawOfLabel(given.get(name))
    if (flaw) throw new OncedError('invalid_request', `the value of the label ${name} ${flaw}; nothing was started`)
  }
  const names = [...new Set([...needed, ...given.keys()])]
  const invalid = names.find(name => !labelName.test(name))
  if (invalid !== undefined) onMistake(`the name of a label is ${JSON.stringify(invalid.slice(0, 80))}; expected ${expectedLabelName}`)
  if (names.length > maxLabels) onMistake(`the operation has ${names.length} labels; the maximum is ${maxLabels}`)
  const kept = names.filter(name => labelName.test(name) && !flawOfLabel(given.get(name))).slice(0, maxLabels)
  if (kept.length === 0) return undefined
  return { labels: Object.fromEntries(kept.map(name => [name, labelText(given.get(name))])), oncePer, oneAtATime }
}

/**
 * Gives each guard without a name that of its route.
 * @param {{ oncePer?: Guard, oneAtATime?: Guard }} guards
 * @param {() => string | undefined} route
 * @param {string} fix says what to do if the route is not known
 * @returns {{ oncePer?: Guard, oneAtATime?: Guard }}
 */
function nameGuards({ oncePer, oneAtATime }, route, fix) {
  /** @type {(option: string, guard?: Guard) => Guard | undefined} */
  const named = (option, guard) => {
    if (!guard || guard.name) return guard
    const name = route()
    if (name) return { ...guard, name }
    throw new TypeError(`onced: ${option} requires a name, as in { label: '${guard.label}', name: 'payment' }, ${fix}`)
  }
  return { oncePer: named('oncePer', oncePer), oneAtATime: named('oneAtATime', oneAtATime) }
}

/**
 * Returns the subject in the options of once or reserve.
 * @param {{ labels?: unknown, oncePer?: unknown, oneAtATime?: unknown, route?: string }} options
 * @returns {Subject | undefined}
 */
function readSubject(options) {
  if (options.labels === undefined && options.oncePer === undefined && options.oneAtATime === undefined) return undefined
  const guards = nameGuards(readGuards(options), () => options.route, 'because the operation has no route')
  return subjectOf(options.labels ?? {}, guards, mistake => { throw new TypeError(`onced: ${mistake}`) })
}

/** @type {(subject?: Subject) => object | undefined} returns a subject as fields of the API */
function subjectFields(subject) {
  /** @type {(guard?: Guard) => object | undefined} */
  const fields = guard => guard && { label: guard.label, name: guard.name, ...guard.acrossAccounts && { across_accounts: true } }
  return subject && { labels: subject.labels, once_per: fields(subject.oncePer), one_at_a_time: fields(subject.oneAtATime) }
}

module.exports = {
  flawOfLabel, guardsOf, isPlainObject, labelText, nameGuards, placeholder, readGuards, readSubject, subjectFields, subjectOf,
}
