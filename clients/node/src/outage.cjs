// Decides when a call or a try gives up before its deadline (spec §3.8). Probes in the background find out which nodes
// are down, because a try would wait long for a silent one.
//
// A node without a leader may be cut off while the others work, so its refusal ends a call only when each node has
// refused it or is down.
//
// A try with a wait outlasts its usual time limit unless its node is down and another one is not. Without another node,
// it would gain nothing, and a repetition could arrive too late to trust the lease of the abandoned try.
//
// If all nodes have been down for longer than a reserve would wait for them, it tries each one once, and skips the silent
// ones. These tries find a node that is back, even if a proxy does not pass the probes. Only the first probe of a node is
// short. The later ones have as much time as a try, so that slow connections cannot keep a working node down.
'use strict'

const { probeTimeout, samples } = require('./binding.cjs')
const { detached } = require('./detached.cjs')
const { OncedError } = require('./errors.cjs')
const { sleep, tryTimeout } = require('./limits.cjs')
const { frames } = require('./nesting.cjs')
const { enclosingCalls } = require('./running.cjs')

/** @typedef {{ index: number, notBefore: number, refusals?: number }} NodeOfCall */
/**
 * @typedef {{
 *   began: number, neededAt: number, known?: Promise<void>, isDown?: boolean, isSilent?: boolean, hasResponded?: boolean
 * }} Watch
 */

const watchPause = 300
// A probe keeps the process alive while it connects. So slow probes keep to common rounds, which leave a gap for an exit.
const roundTime = tryTimeout + watchPause
const restOfRound = () => roundTime - performance.now() % roundTime
const watchTime = 600_000 // after which a watch ends if nobody has needed it
const checkPause = 1000 // between the probes for a try that waits
// This is the time for a restart. Without it, a job with a short timeout would lose all its calls in that time.
const minOutage = 8000
// A call can give up one pause before its deadline. This margin makes sure that the next call is refused at once.
const outageSlack = 1500

/** @type {() => boolean} A nested call keeps trying, because its failure would leave the outer outcome unknown. */
const isNested = () => Boolean(frames.getStore()) || enclosingCalls().length > 0

/** @type {(problem: any) => unknown} */
const refusalReason = problem => !isNested() && problem?.refused

/** @type {(status: number, problem: any) => boolean} reports whether a wait can outlast the reason for a refusal */
const isBusy = (status, problem) => status === 409 && problem?.retry === 'same_key'

/** @type {(problem: any, uncertain: boolean) => Error} */
const turnedAway = (problem, uncertain) =>
  Object.assign(new OncedError('unavailable', problem.detail, problem), { uncertain, fromNode: true, refused: problem.refused })

/** @type {(watch: Watch, took: number) => number} */
function pauseAfterProbe(watch, took) {
  if (!watch.isDown || watch.isSilent) return watchPause
  if (took > watchPause) return restOfRound() + watchPause // as with a machine in the same network that is off
  return checkPause // Calls still try a node that refuses connections, so it needs fewer probes.
}

class Outage {
  /** @type {Watch[]} by the index of the node */
  #watches = []
  probes = new AbortController()

  /** @param {import('./binding.cjs').Binding} binding */
  constructor(binding) {
    this.binding = binding
    /** @type {number[]} */
    this.indexes = [...binding.names.keys()]
  }

  /** @type {(node: NodeOfCall, nodes: NodeOfCall[]) => Promise<boolean>} reports whether a node's no_leader ends a call */
  async isTotal(node, nodes) {
    node.refusals = (node.refusals ?? 0) + 1
    if (nodes.length === 1) return node.refusals >= samples // A load balancer can pick another node.
    const others = nodes.filter(other => !other.refusals)
    await Promise.all(others.map(({ index }) => this.#watch(index).known))
    const lost = others.filter(({ index }) => this.isDown(index))
    for (const other of lost) other.notBefore = performance.now() + 2000 // after the next try of this node
    return lost.length === others.length
  }

  /** @type {(index: number) => boolean | undefined} */
  isDown(index) {
    return this.#watches[index]?.isDown
  }

  /** @type {(index: number) => boolean | undefined} reports whether a node is down, and lets its probes time out */
  isSilent(index) {
    return this.isDown(index) && this.#watches[index].isSilent
  }

  /** @type {(index: number) => void} records that a node has decided a call, which overrules a running probe */
  responded(index) {
    if (this.#watches[index]) Object.assign(this.#watches[index], { isDown: false, hasResponded: true })
  }

  /** @type {(wait: number, timeout: number) => boolean} reports whether a reserve gets only one round of tries */
  hurries(wait, timeout) {
    if (!this.indexes.every(index => this.isDown(index)) || isNested()) return false
    const since = Math.max(...this.watchAll().map(watch => watch.began))
    return performance.now() - since > Math.max(wait, timeout - outageSlack, minOutage)
  }

  /** @returns {Watch[]} */
  watchAll() {
    return this.indexes.map(index => this.#watch(index))
  }

  /**
   * Probes the node of a try that waits. After the try's usual time limit, it calls abandon if that node is down and
   * another one is not.
   * @param {number} index
   * @param {number} limit
   * @param {() => void} abandon
   * @returns {NodeJS.Timeout} an interval that the caller must clear
   */
  check(index, limit, abandon) {
    let waited = 0
    return setInterval(() => {
      waited += checkPause
      const hasAlternative = this.#watch(index).isDown && this.watchAll().some(watch => !watch.isDown)
      if (hasAlternative && waited >= limit) abandon()
    }, checkPause).unref()
  }

  /** @type {(index: number) => Watch} probes a node until it responds. known is resolved after the first probe. */
  #watch(index) {
    const now = performance.now()
    const watch = this.#watches[index] ??= { began: now, neededAt: now }
    watch.neededAt = now
    watch.known ??= detached(() => this.#probe(index, watch))
    return watch
  }

  /** @type {(index: number, watch: Watch) => Promise<void>} */
  async #probe(index, watch) {
    const { signal } = this.probes
    const sent = performance.now()
    const laterTimeout = watch.isSilent ? restOfRound() : tryTimeout
    const { identity, isMute, timedOut } = await this.binding.probe(index, watch.isDown ? laterTimeout : probeTimeout, signal)
    const isNeeded = performance.now() < watch.neededAt + watchTime && !signal.aborted
    watch.isDown = !identity && !isMute && isNeeded && !watch.hasResponded
    watch.isSilent = timedOut
    sleep(pauseAfterProbe(watch, performance.now() - sent), true).then(() => {
      if (watch.isDown) this.#probe(index, watch)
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

module.exports = { Outage, isBusy, refusalReason, shouldLog, turnedAway }
