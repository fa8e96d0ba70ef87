// The driver of the Node.js client: go run ./lab/conform -concurrent node lab/conform/drivers/driver.cjs
'use strict'

const { createInterface } = require('node:readline')
const { Client, NotExecuted, OncedError } = require('../../../clients/node/onced.cjs')

/**
 * @typedef {{ key: string, request: string, account: string | null, timeout: number, work: string,
 *   lookup: string | null, order: string | null, order_lookup: string }} Job
 */

const client = new Client()

/** @type {(method: string, url: string, signal: AbortSignal) => Promise<any>} returns null if a lookup finds nothing */
async function callProvider(method, url, signal) {
  const response = await fetch(url, { method, signal })
  const body = await response.json()
  if (response.status === 200) return body
  if (method === 'GET' && response.status === 404) return null
  if (method === 'POST' && response.status === 429) throw new NotExecuted('the provider is busy')
  throw new Error(`the provider responded with ${response.status}`)
}

/** @type {(job: Job) => Promise<object>} */
async function run({ key, request, account, timeout, work, lookup, order, order_lookup: orderLookup }) {
  try {
    const result = await client.once(key, ({ signal }) => callProvider('POST', work, signal), {
      request,
      ...account && { account },
      timeout: timeout * 1000,
      lease: timeout * 1000,
      declined: charge => charge.declined === true,
      lookup: lookup ? ({ signal }) => callProvider('GET', lookup, signal) : undefined,
      pays: order ? { order, proof: true, lookup: async (_, { signal }) => (await callProvider('GET', orderLookup, signal)).status } : undefined,
    })
    return { result }
  } catch (error) {
    return error instanceof OncedError ? { code: error.code, retry: error.retry } : { error: String(error) }
  }
}

/** @returns {Promise<void>} */
async function main() {
  for await (const line of createInterface({ input: process.stdin })) {
    const jobs = [JSON.parse(line)].flat()
    for (const outcome of await Promise.all(jobs.map(run))) console.log(JSON.stringify(outcome))
  }
  await client.close()
}

main()
