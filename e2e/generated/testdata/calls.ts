// The arguments are a node's URL, an API token, and the code of a conflict.
import assert from 'node:assert/strict'
import * as api from './client'

const KEY = 'a/b c+d%2F?#'
const scope = 'POST /a+b'

async function main([basePath, accessToken, conflict]: string[]): Promise<void> {
  const config = new api.Configuration({ basePath, accessToken })
  const holder = new api.HolderApi(config)
  const reader = new api.ReaderApi(config)
  const operator = new api.OperatorApi(config)
  const common = { scope, oncedCluster: (await new api.NodeApi(config).cluster()).clusterId }
  await operator.gapEnd({ gapEndRequest: { all: true } })
  const response = { status: 201, headers: [['A', 'b']], body: 'paid' }
  const reserve = (key: string, reserve: api.Reserve) => holder.reserve({ key, reserve, ...common })
  const complete = (key: string, complete: api.Complete) => holder.complete({ key, complete, ...common })

  // Reserve, complete, and replay.
  let body: api.Reserve = { fingerprint: 'f', labels: { cart: '1' }, oncePer: { label: 'cart', name: 'buy' } }
  const held = await reserve(KEY, body)
  assert.deepEqual([held.outcome, held.key, held.token! > 2 ** 32], ['reserved', KEY, true])
  await complete(KEY, { token: held.token!, response })
  assert.equal((await reserve(KEY, body)).response?.body, 'paid')
  assert.equal((await reader.get({ key: KEY, ...common })).scope, scope)

  // Answer a lookup.
  body = { fingerprint: 'f', timeout: '10s', lookup: { byAccount: true } }
  await complete('lost', { token: (await reserve('lost', body)).token!, outcome: 'unknown' })
  const { question } = await reserve('lost', body)
  await holder.answer({ key: 'lost', answer: { token: question!.token, outcome: 'executed', response }, ...common })
  assert.equal((await reserve('lost', body)).outcome, 'replayed')

  // Pay orders.
  for (const order of [['7'], ['shop', '7']]) {
    const key = order.join('/')
    body = { fingerprint: 'f', timeout: '10s', pays: { order, proof: true } }
    body.pays!.answer = { token: (await reserve(key, body)).question!.token, status: 'unpaid' }
    await complete(key, { token: (await reserve(key, body)).token!, response })
    assert.equal((await reader.get({ key, ...common })).labels?.order, key)
  }

  // A renew without a checkpoint keeps the earlier one, and a batch has results of several kinds.
  const token = (await reserve('job', { fingerprint: 'f', onLapse: 'retry' })).token!
  await holder.renew({ key: 'job', renew: { token, checkpoint: { at: 'two' } }, ...common })
  await holder.renew({ key: 'job', renew: { token }, ...common })
  const operations: api.Operation[] = [
    { op: 'complete', key: 'job', scope, token, outcome: 'unknown' },
    { op: 'reserve', key: 'job', scope, fingerprint: 'f' },
    { op: 'release', key: 'job', scope, token },
  ]
  const { results } = await holder.batch({ batch: { operations } })
  assert.deepEqual([results[0].status, results[1].checkpoint.at, results[2].code], [200, 'two', 'stale_token'])

  // Make the calls of operators.
  const { items } = await operator._export()
  assert.equal((await operator._import({ importRequest: { items } })).outcomes[0], 'present')
  assert.equal((await reader.history({ key: 'lost', ...common })).attempts?.length, 1)
  assert.equal((await reader.search({ id: 'lost' })).records.length, 1)
  assert.equal((await new api.AdminApi(config).diagnosis()).nodes.length, 1)

  // Read errors.
  const refusal = () => reserve(KEY, { fingerprint: 'other' }).then(
    () => assert.fail('the reserve has succeeded'),
    async (error: api.ResponseError) => api.ProblemFromJSON(await error.response.json()),
  )
  assert.equal((await refusal()).code, conflict)
  common.oncedCluster = 'another'
  assert.equal((await refusal()).retry, 'same_key')
}

void main(process.argv.slice(2))
