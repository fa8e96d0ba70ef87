// The routes and instrumentation.js share this module. Next.js loads it twice, so the middlewares are in globalThis.
import { onced } from 'onced'
import Stripe from 'stripe'

const call = (name, key, method = 'POST') => fetch(`${process.env.PROVIDER}/${name}?key=${key}`, { method }).then(r => r.text())

export const charge = key => call('charge', key)
export const findCharge = async key => await call('charge', key, 'GET') || null

export const credit = event => charge(event.id)
export const isCredited = async id => Boolean(await findCharge(id))

export async function eventOf(request) {
  return Stripe.webhooks.constructEventAsync(await request.text(), request.headers.get('Stripe-Signature'), process.env.WEBHOOK_SECRET)
}

export const protectEvent = globalThis.protectEvent ??= onced({
  account: request => eventOf(request).then(() => 'stripe', () => undefined),
  key: async request => (await request.json()).id,
  lease: '3s',
  timeout: '30s',
  lookupName: 'shop/events',
  lookup: async ({ key }) => await findCharge(key) && { status: 200, body: 'found' },
})

export const protectOrder = globalThis.protectOrder ??= onced({
  account: request => request.cookies.get('customer')?.value,
  timeout: '30s',
  pays: { order: (request, { order }) => order, lookup: async order => await findCharge(order) ? 'paid' : 'unpaid', lookupName: 'shop/orders' },
})
