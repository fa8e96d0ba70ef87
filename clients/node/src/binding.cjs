// Choosing the cluster.
//
// Another cluster does not know the keys, so it would run their operations again. Each call therefore names its
// cluster, and the nodes of other clusters refuse it. An identity is what a node says about its cluster:
// { cluster, members }. Sightings are the identities that were seen at each address of the list.
'use strict'

const { setMaxListeners } = require('node:events')
const { detached } = require('./detached.cjs')
const { sleep, tryTimeout } = require('./limits.cjs')

const unknownCluster = 'unknown' // Every node that reads the header refuses this name.
const probeTimeout = 1200
const samples = 8 // before a cluster with one member counts, because it can be a stray node behind a load balancer
const silence = 2000 // for which a client looks for its cluster before it switches to another one
// The pause after a client has found its cluster. Without it, the probes could take every turn of that cluster at a load
// balancer, and leave the other nodes to the calls.
const calmTime = 5000
const trustTime = 1000 // after the last response of a node that ignores the header; another one may take its address

/** Binding ties a client to one cluster. send sends a request to a node once. */
class Binding {
  #cluster // undefined until it is chosen
  #members = 0 // the largest number that the cluster or its predecessors have had
  #isMute = false // The addresses respond, but name no cluster, like mocks.
  #responses = 0 // that have named the cluster
  #calmUntil = 0
  #addresses
  #heard = [] // the refusals since the last survey, by address
  #survey // the running one, which all calls share

  constructor(nodes, pin, log, send) {
    if (pin && !isClusterID(pin)) {
      const expected = 'the 32 hexadecimal digits that onced status shows'
      throw new TypeError(`onced: the cluster ID is ${JSON.stringify(pin)}; expected ${expected}`)
    }
    this.#cluster = pin || undefined
    this.#addresses = nodes.map(() => ({ enforces: false, trustedUntil: 0, isForeign: false }))
    this.names = nodes.map(({ host, port }) => `${host}:${port}`)
    Object.assign(this, { isPinned: Boolean(pin), log, send })
  }

  /** @returns {string} the value of the header Onced-Cluster */
  get name() {
    return this.#cluster ?? unknownCluster
  }

  /** @returns {boolean} whether one address stands for several nodes, so that a probe can reach another one than a try */
  get isBalanced() {
    return this.names.length === 1 && this.#members > 1
  }

  /** Chooses a cluster before the first call. Returns a promise for why that is impossible, or undefined. */
  bind() {
    return this.#cluster || this.#isMute ? undefined : this.#startSurvey()
  }

  /** Reconsiders the choice after a node of another cluster has refused a call. The result is like that of bind. */
  rebind(index, { named, identity }) {
    if (this.isPinned || named !== this.name || !identity.members || performance.now() < this.#calmUntil) return
    if (this.#cluster && !descends(identity.cluster, this.#cluster)) return
    this.#heard[index] = identity
    return this.#startSurvey()
  }

  /** Sends a request once, unless the node belongs to another cluster and would not refuse it. */
  async call(index, request, timeout) {
    const address = this.#addresses[index]
    const named = request.headers['onced-cluster']
    if (named !== unknownCluster && !address.enforces && performance.now() >= address.trustedUntil) {
      const { identity, error } = await this.probe(index, Math.min(timeout, tryTimeout), request.signal)
      if (error) return { error, unsent: true }
      address.isForeign = Boolean(identity) && identity.cluster !== named
      if (address.isForeign) return this.#refusal(named, identity, true)
    }
    const result = this.#observe(index, await this.send(request, timeout))
    const { identity, status } = result
    address.trustedUntil = !identity && status < 500 && named !== unknownCluster ? performance.now() + trustTime : 0
    // With another status, a proxy has dropped the header of the request.
    return identity && identity.cluster !== named ? this.#refusal(named, identity, status === 503) : result
  }

  /** Returns the ID of the cluster if an address is known to refuse the calls for other clusters. */
  enforcedAt(index) {
    return this.#addresses[index].enforces ? this.#cluster : undefined
  }

  /** Reports whether an address belonged to another cluster when it was last checked, and would not refuse a call. */
  isForeign(index) {
    const { isForeign, enforces } = this.#addresses[index]
    return isForeign && !enforces
  }

  #refusal(named, identity, unsent) {
    const found = `the node is in cluster ${identity.cluster}`
    let error = `${found}, but this caller uses cluster ${named}; correct the node or the list of nodes, ` +
      'or restart the caller if its cluster is gone for good, as after a restart of onced dev'
    if (this.isPinned) error = `${found}, but the cluster ID is set to ${named}; correct the list of nodes or the ID`
    if (named === unknownCluster) error = 'the node is starting'
    if (!identity.cluster) error = 'the node has not found its cluster yet'
    return { error, unsent, refusal: { named, identity } }
  }

  #observe(index, result) {
    const { identity, status } = result
    // The error of a proxy says nothing about its nodes.
    if (identity || status < 500) this.#addresses[index].enforces = Boolean(identity)
    this.#count(identity)
    return result
  }

  #count(identity) {
    if (!identity || identity.cluster !== this.#cluster) return
    this.#responses++
    this.#members = Math.max(this.#members, identity.members)
  }

  /** Asks an address for its cluster on a new connection, so that a load balancer picks a node again. */
  async probe(index, timeout, signal) {
    let status
    for (const path of ['/readyz', '/v1/cluster']) { // The second works behind a proxy that drops headers.
      const result = this.#observe(index, await this.send({ index, path, signal }, timeout))
      if (result.error || result.identity) return result
      const { cluster_id: cluster, members } = result.json ?? {}
      status = result.status
      if (status === 200 && typeof cluster === 'string') {
        const identity = { cluster, members: members?.length ?? 0 }
        this.#count(identity)
        return { identity }
      }
    }
    return { isMute: status < 500 && status !== 401 || status === 501 }
  }

  #startSurvey() {
    if (this.#survey) return this.#survey
    const probes = new AbortController()
    setMaxListeners(1000, probes.signal) // Each probe adds one.
    const heard = this.#heard.splice(0) // in case a proxy does not pass the probes
    this.#survey = detached(() => this.#cluster ? this.#chooseNext(heard, probes) : this.#chooseFirst(heard, probes)).finally(() => {
      probes.abort()
      this.#survey = undefined
    })
    return this.#survey
  }

  /** Returns the identities at an address. A cluster with several members hides those with one. */
  async #sample(index, heard, signal) {
    let seen = sighted([], heard)
    for (let i = 0; i < samples && !signal.aborted; i++) {
      const { identity, isMute } = await this.probe(index, probeTimeout, signal)
      seen = sighted(seen, identity)
      if (seen.length === 0) return { seen, isMute }
      const large = seen.find(({ members }) => members > 1)
      if (large) return { seen: [large] }
    }
    return { seen }
  }

  async #chooseFirst(heard, { signal }) {
    const sightings = this.names.map(() => [])
    const pending = new Map(this.names.map((_, i) => [i, this.#sample(i, heard[i], signal).then(r => ({ i, ...r }))]))
    const isNamed = () => sightings.flat().length > 0
    let mute = 0
    while (pending.size > 0) {
      const { i, seen, isMute } = await Promise.race(pending.values())
      pending.delete(i)
      sightings[i] = seen
      if (isMute) mute++
      if (seen.some(identity => hasMajority(sightings, identity))) break
      if (!isNamed() && heard.length === 0 && 2 * mute > sightings.length) break
    }
    this.#isMute = !isNamed() && mute > 0
    this.#use(firstCluster(sightings), sightings)
    if (this.#cluster || !isNamed()) return
    const lines = sightings.flatMap((seen, i) => seen.length === 0
      ? `${this.names[i]} names no cluster`
      : seen.map(({ cluster, members }) => `${this.names[i]} is in cluster ${cluster} (members: ${members})`))
    const fix = 'correct the list of nodes, start the missing nodes, or set the cluster ID'
    return `cannot tell which cluster to use: ${lines.join(', ')}; ${fix}`
  }

  /** Looks for the cluster at all addresses. If it stays silent, switches to one that may replace it. */
  async #chooseNext(heard, probes) {
    const [current, responses, end] = [this.#cluster, this.#responses, performance.now() + silence]
    const isSilent = () => this.#responses === responses
    const sightings = await Promise.all(this.names.map(async (_, index) => {
      let seen = sighted([], heard[index])
      for (let n = 0; isSilent() && (performance.now() < end || n < samples && seen.length > 0); n++) {
        seen = sighted(seen, (await this.probe(index, probeTimeout, probes.signal)).identity)
        if (isSilent()) await sleep(silence / (2 * samples))
        else probes.abort()
      }
      return seen
    }))
    const next = nextCluster(sightings, current)
    if (!isSilent()) this.#calmUntil = performance.now() + calmTime
    if (!next || !isSilent()) return
    this.#use(next, sightings)
    this.log.warn(`onced: the cluster ${current} no longer responds; switching to ${next}, which replaces it`)
  }

  #use(cluster, sightings) {
    this.#cluster = cluster
    this.#heard = []
    for (const identity of sightings.flat()) this.#count(identity)
  }
}

const isClusterID = text => typeof text === 'string' && /^[0-9a-f]{32}$/.test(text)

/** Reports whether a cluster comes from old. A restore or a recovery drops 8 digits of the ID, and appends new ones. */
function descends(cluster, old) {
  if (cluster === old || !isClusterID(cluster) || !isClusterID(old)) return false
  return [8, 16, 24].some(shift => cluster.startsWith(old.slice(shift)))
}

/** Returns the cluster that a client starts with, or undefined if none or several qualify. */
function firstCluster(sightings) {
  let clusters = clustersIn(sightings, identity => hasMajority(sightings, identity))
  if (clusters.length === 0) clusters = clustersIn(sightings, ({ members }) => members >= sightings.length)
  return only(clusters)
}

/** Returns the cluster that was restored or recovered from the current one, or undefined. */
function nextCluster(sightings, current) {
  const qualifies = identity => descends(identity.cluster, current)
  return only(clustersIn(sightings, qualifies)) ??
    only(clustersIn(sightings, identity => qualifies(identity) && hasMajority(sightings, identity)))
}

function hasMajority(sightings, { cluster }) {
  return 2 * sightings.filter(seen => seen.some(other => other.cluster === cluster)).length > sightings.length
}

const clustersIn = (sightings, test) => [...new Set(sightings.flat().filter(test).map(({ cluster }) => cluster))]

const only = list => list.length === 1 ? list[0] : undefined

/** Adds an identity to a list, unless its node does not know its cluster yet. */
function sighted(seen, identity) {
  const isKnown = seen.some(({ cluster, members }) => cluster === identity?.cluster && members === identity.members)
  return identity?.cluster && identity.members && !isKnown ? [...seen, identity] : seen
}

/** Returns the identity in a response. A refusal has it too, in case a proxy drops headers. */
function identityOf({ 'onced-cluster': cluster = '', 'onced-members': members }, refusal) {
  if (typeof refusal?.id === 'string') return { cluster: refusal.id, members: Number(refusal.members) }
  return /^\d+$/.test(members) ? { cluster, members: Number(members) } : undefined
}

module.exports = { Binding, identityOf, probeTimeout, samples, unknownCluster }
