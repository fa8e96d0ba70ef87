// Tags.
//
// The rule for a fingerprint cannot change, because services of two releases must replay each other's records. Where it
// misses a difference, such as the prefix of a mounted Koa application, a second fingerprint covers the whole request.
// Its beginning is the tag, which is stored at the end of the record's owner. If a record has another tag than the
// request, that is a conflict. If it has the same one, the request is a retry (spec §3.6).
'use strict'

const { fingerprint } = require('./fingerprint.cjs')
const { extraTypeOf } = require('./results.cjs')

/**
 * Returns the tag of a fingerprint.
 * @param {string} content
 * @returns {string}
 */
const tagOf = content => '~' + content.slice('f1:'.length).slice(0, 22)

/**
 * Returns the fingerprint and the tag for the request of Client.once.
 * @param {unknown} request
 * @param {boolean} [isPlain] whether isPlainJSON accepts it
 * @returns {{ fingerprint: string, tag: string, needsTag: boolean }}
 */
function identifyValue(request, isPlain) {
  const fields = { method: '', path: '', query: '', types: ['application/json'] }
  const digest = text => fingerprint({ ...fields, body: Buffer.from(text), plain: isPlain && request })
  const encode = types => JSON.stringify(request, (_, value) => {
    const type = extraTypeOf(value)
    if (!types.includes(type)) return value
    const items = ['Map', 'Set'].includes(type) && Array.from(value, item => identifyValue([item]).tag).sort()
    return { ['\0' + type]: items || String(value) }
  })
  const text = isPlain ? JSON.stringify(request) : encode(['BigInt'])
  const wholeText = isPlain ? text : encode(['BigInt', 'Map', 'Set', 'NaN', 'Infinity', '-Infinity'])
  const content = digest(text)
  const tag = tagOf(wholeText === text ? content : digest(wholeText))
  const needsTag = request !== null && /\{\}|null/.test(text) // JSON turns the other types into these values.
  return { fingerprint: content, tag, needsTag }
}

/** @type {(id: import('./types.cjs').Identity, owner?: string) => boolean} whether a record with the same fingerprint is for another request */
const hasOtherTag = (id, owner = '') => Boolean(id.needsTag) && /~[\w-]{22}$/.test(owner) && !owner.endsWith(id.tag)

module.exports = { hasOtherTag, identifyValue, tagOf }
