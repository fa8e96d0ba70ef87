// What the shops for Express and Hono share in the tests of pays.
'use strict'

const { CLIENTS, LEASE, PROVIDER, ROUTES } = process.env
const { Client, onced } = require(`${CLIENTS}/node/onced.cjs`)
const client = new Client()
const timeout = '10s'

async function call(method, path) {
  const response = await fetch(`${PROVIDER}/${path}`, { method })
  if (!response.ok) throw new Error(`the provider responded with status ${response.status}`)
  return response.json()
}

const lookup = async order => (await call('GET', `status/${[order].flat().join('/')}`)).status
const act = (query, name) => call('POST', `${name}?${new URLSearchParams(query)}`)

/** Returns the path and the middleware of each route. */
function protectors(account) {
  return Object.entries(JSON.parse(ROUTES)).map(([name, route]) => {
    const { pays, proof, byShop, steps, oncePer, mode, retention, lookupName } = route
    return [`/${name}/:shop/:order`, onced({
      client, account, scope: 'shop', timeout, lease: `${LEASE}s`, retention: `${retention}s`, steps, mode,
      ...pays && { pays: { order: (_, { shop, order }) => byShop ? [shop, order] : order, lookup, proof, lookupName: lookupName || undefined } },
      ...oncePer && { labels: (_, { order }) => ({ order }), oncePer: { label: 'order', name: 'payment' } },
    })]
  })
}

/** Charges through once, and returns the body and the status of the response. */
function job(query, order) {
  return client.once(query.key, () => act(query, 'charge'), { timeout, pays: { order, lookup, proof: true } })
    .then(({ charge }) => [{ charge }, 201], ({ code, retry, message }) => [{ code, retry, message }, 409])
}

module.exports = { act, job, lookup, protectors }
