// Replaces shop.mjs of the recipes for GraphQL and MCP. The provider is in recipes.mjs.
import { Client, NotExecuted } from 'onced'

export const users = new Map([['alice-token', 'alice'], ['bob-token', 'bob'], ['no-user-token', undefined]])

const callProvider = async path => (await fetch(`http://${process.env.PROVIDER}/${path}`)).text()

export async function chargeCard(card) {
  const result = await callProvider(`charge/${card}`)
  if (result === 'declined') throw Object.assign(new Error('The card was declined.'), { code: 'card_declined' })
  if (result === 'not-executed') throw new NotExecuted('secret')
  if (result === 'failed') await new Client().once('', () => {}) // an error of onced, but after the charge
  return result
}

// Some keys change the options of once, so that no test waits for a timeout or depends on one.
const { once } = Client.prototype
const stopped = new Client({ nodes: process.env.STOPPED_NODE, timeout: '100ms' })
Client.prototype.once = async function (key, run, options) {
  if (key === 'cluster-down') return once.call(stopped, key, run, { ...options, wait: 0 })
  if (key === 'impatient') options.wait = 0
  if (key === 'concurrent') {
    options.wait &&= '60s'
    await callProvider('arrive/concurrent')
  }
  return once.call(this, key, run, options)
}
