// Decides when a call gives up after a node has turned its key away (spec §3.8).
//
// A node without a leader may be cut off while the others work, so the call ends only when each node has refused it or
// is down. Probes in the background find out which nodes are down, because a try would wait long for a silent one.
'use strict'

const { probeTimeout, samples } = require('./binding.cjs')
const { OncedError } = require('./errors.cjs')
const { sleep } = require('./limits.cjs')
const { frames } = require('./nesting.cjs')
const { enclosingCalls } = require('./running.cjs')

/** @typedef {{ index: number, notBefore: number, refusals?: number }} NodeOfCall */

const watchPause = 300
const watchProbes = 200 // The limit ends the watch of a client that nobody uses or closes.

/** @type {(problem: any) => unknown} A nested call keeps trying, because its failure would leave the outer outcome unknown. */
const refusalReason = problem => !frames.getStore() && enclosingCalls().length === 0 && problem?.refused

/** @type {(problem: any, uncertain: boolean) => Error} */
const turnedAway = (problem, uncertain) =>
  Object.assign(new OncedError('unavailable', problem.detail, problem), { uncertain, fromNode: true, refused: problem.refused })

class Outage {
  /** @type {boolean[]} by the index of the node */
  down = []
  /** @type {Promise<void>[]} Each one is resolved after its first probe. */
  #watches = []
  /** @type {number[]} since when a call with a wait has had no response from each node, or 0 */
  askedAt = []
  probes = new AbortController()

  /** @param {import('./binding.cjs').Binding} binding */
  constructor(binding) {
    this.binding = binding
  }

  /** @type {(node: NodeOfCall, nodes: NodeOfCall[]) => Promise<boolean>} reports whether a node's no_leader ends a call */
  async isTotal(node, nodes) {
    node.refusals = (node.refusals ?? 0) + 1
    if (nodes.length === 1) return node.refusals >= samples // A load balancer can pick another node.
    const others = nodes.filter(other => !other.refusals)
    await Promise.all(others.map(({ index }) => this.#watches[index] ??= this.#watch(index)))
    const lost = others.filter(({ index }) => this.down[index])
    for (const other of lost) other.notBefore = performance.now() + 2000 // after the next try of this node
    return lost.length === others.length
  }

  /** @type {(index: number) => boolean} A silent node would hold up each call for its whole wait, so it is probed early. */
  isSilent(index) {
    this.askedAt[index] ||= performance.now()
    if (performance.now() - this.askedAt[index] > probeTimeout) this.#watches[index] ??= this.#watch(index)
    return this.down[index]
  }

  /** @type {(index: number, left?: number) => Promise<void>} probes a node, and goes on in the background until it responds */
  async #watch(index, left = watchProbes) {
    const { signal } = this.probes
    const { identity, isMute } = await this.binding.probe(index, probeTimeout, signal)
    this.down[index] = !identity && !isMute && left > 0 && !signal.aborted
    sleep(watchPause, true).then(() => {
      if (this.down[index]) this.#watch(index, left - 1)
      else delete this.#watches[index]
    })
  }
}

let nextRefusalLog = 0

/** @type {(error: any) => boolean} Keys that are turned away get one line per second. */
function shouldLog(error) {
  if (!error?.refused) return true
  if (performance.now() < nextRefusalLog) return false
  nextRefusalLog = performance.now() + 1000
  return true
}

module.exports = { Outage, refusalReason, shouldLog, turnedAway }
