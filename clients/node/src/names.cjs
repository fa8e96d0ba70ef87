// Names requests for reports as gateways do (internal/reports), so that the cluster can add up their counts.
'use strict'

const maxNames = 50
const maxSiblings = 8 // different segments after the same prefix; more are probably names, such as those of customers
const maxSegments = 12
const maxNameLength = 256 // A name has only ASCII characters.
const wordSegment = /^(?:|v\d[a-z\d.]{0,8}|[a-z]{2,12}\d|[A-Za-z$._:-]{1,32})$/

/** RequestNames groups requests by their path without IDs, so that one route results in few names. */
class RequestNames {
  /** @type {Set<string>} */
  #names = new Set()
  /** @type {Map<string, string[]>} the segments that follow a prefix */
  #children = new Map()

  /** @type {(method: string, path: string) => { name: string, isNew: boolean }} returns a name such as "POST /orders/{id}/pay" */
  name(method, path) {
    let name = `${method} `
    for (const [i, segment] of path.replace(/^\//, '').split('/', maxSegments + 1).entries()) {
      name += `/${i < maxSegments ? this.#generalize(name, segment) : '*'}`
    }
    if (name.length > maxNameLength) name = `${name.slice(0, maxNameLength - 3)}…`
    if (!this.#names.has(name) && this.#names.size >= maxNames) name = 'other'
    const isNew = !this.#names.has(name)
    this.#names.add(name)
    return { name, isNew }
  }

  /** @type {(prefix: string, segment: string) => string} */
  #generalize(prefix, segment) {
    const known = this.#children.get(prefix) ?? []
    if (known.includes(segment)) return segment
    const general = wordSegment.test(segment) ? segment : segment.replace(/^[^:]*/, '{id}') // as in "{id}:cancel"
    if (known.length === maxSiblings || general === '{id}' || !wordSegment.test(general.replace(/^\{id\}:/, ''))) return '{id}'
    const hasRoom = this.#names.size < maxNames && prefix.length < maxNameLength && this.#children.size < maxNames * maxSegments
    if (hasRoom && !known.includes(general)) this.#children.set(prefix, [...known, general])
    return general
  }
}

module.exports = { RequestNames }
