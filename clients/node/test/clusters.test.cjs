// Runs the test vectors in which a client chooses its cluster.
'use strict'

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { ids, accepted: { reserve }, cases } = require('../../vectors/clusters.json')
const { loadCopy, source } = require('./copy.cjs')
const { listen } = require('./helper.cjs')

// No address hangs in these cases, so a probe that times out would only measure the load of this machine.
const { Client, onced } = loadCopy(source.replace(/probeTimeout = \d+/, 'probeTimeout = 30_000'))

const log = { warn() {}, error() {} }

/** Returns the status, the headers, and the body with which a backend responds. */
function serve({ cluster, members, kind }, req, accepted) {
  const id = ids[cluster] ?? ''
  if (req.method !== 'POST' && ['mute', 'keys'].includes(kind)) return [404, {}, {}]
  const enforces = !['mute', 'old'].includes(kind)
  const isNamed = enforces && !['stripped', 'keys'].includes(kind)
  const headers = isNamed ? { 'onced-cluster': id, 'onced-members': members } : {}
  if (enforces && (req.headers['onced-cluster'] ?? id) !== id) {
    return [503, headers, { code: 'unavailable', cluster: { id, members } }]
  }
  if (kind === 'unready') return [503, headers, { code: 'unavailable' }]
  if (req.url === '/v1/cluster') return [200, headers, { cluster_id: id, members: Array(members).fill({}) }]
  if (!req.url.endsWith('/reserve')) return [200, headers, { key: 'k' }]
  accepted.push(cluster)
  return [reserve.status, headers, reserve.body]
}

describe('vectors: clusters', { concurrency: 20 }, () => {
  for (const { name, cluster_id: pin, steps } of cases) {
    test(name, async t => {
      let nodes, turns, accepted, probes
      const servers = await Promise.all(steps[0].nodes.map((_, i) => listen((req, res) => {
        if (nodes[i].length === 0) return req.socket.destroy()
        if (req.method === 'GET') probes++
        const [status, headers, body] = serve(nodes[i][turns[i]++ % nodes[i].length], req, accepted)
        res.writeHead(status, headers).end(JSON.stringify(body))
      })))
      const client = new Client({ nodes: servers.map(({ url }) => url), clusterId: ids[pin], log })
      t.after(async () => {
        nodes = nodes.map(() => [{ cluster: 'mock', kind: 'mute' }]) // accepts the cancels
        await client.close()
        await Promise.all(servers.map(server => server.close()))
      })
      for (const [i, step] of steps.entries()) {
        [nodes, turns, accepted, probes] = [step.nodes, step.nodes.map(() => 0), [], 0]
        const endsItself = step.cluster || i === 0 && nodes.flat().length > 0
        client.timeout = endsItself ? 60_000 : 3000
        const { code } = await client.reserve(`k${i}`).catch(error => error)
        assert.deepEqual([accepted, code], step.cluster ? [[step.cluster], undefined] : [[], 'unavailable'])
        if (step.no_probes) assert.equal(probes, 0)
        if (step.cluster) assert.equal(client.clusterId, ids[step.cluster])
      }
    })
  }
})

test('the cluster ID comes from the option or from the environment', t => {
  t.after(() => delete process.env.ONCED_CLUSTER_ID)
  process.env.ONCED_CLUSTER_ID = `${ids.a}\n`
  assert.equal(new Client().clusterId, ids.a)
  assert.equal(new Client({ clusterId: ids.b }).clusterId, ids.b)
  for (const clusterId of ['production', ids.a.toUpperCase(), 7]) {
    assert.throws(() => onced({ account: 'shared', clusterId }), /32 hexadecimal digits/)
  }
})
