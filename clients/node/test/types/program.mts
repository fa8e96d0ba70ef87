// A program that uses the published types. types.test.cjs compiles it.
import { createServer } from 'node:http'
import express, { type Request } from 'express'
import Fastify, { type FastifyRequest } from 'fastify'
import { Hono, type Context as HonoContext } from 'hono'
import Koa, { type Context } from 'koa'
import { Client, MemoryClient, NotExecuted, OncedError, errorResponse, onced, type Reservation } from 'onced'
import { OnceError, fetchOnce } from 'onced/fetch-once'

express().post('/charge', onced({ account: (req: Request) => req.get('X-Account'), lease: '10s' }), (req, res) => {
  const reservation: Reservation | undefined = req.onced
  res.status(201).json({ key: reservation?.key })
})

const preHandler = onced<FastifyRequest>({ account: async request => request.id })
Fastify().addHook('onRequest', onced({ account: 'shared' })).post('/charge', { preHandler }, async request => request.body)

new Koa().use(onced<Context>({ account: ctx => BigInt(ctx.get('X-Account')) }))

const protect = onced({ optional: true, account: 'shared', mode: 'observe' })
createServer((req, res) => protect(req, res, () => res.end(req.onced?.key)))

new Hono().post('/orders/:order', onced<HonoContext>({ account: c => c.req.header('X-Account') }), c => {
  // @ts-expect-error: The parameter keeps its type.
  c.req.param('order') satisfies number
  return c.text(c.get('onced').key + c.req.param('order'))
})

type CookieRequest = globalThis.Request & { cookies: Map<string, string> }
const pay = protect.wrap(async (request: CookieRequest, context: { params: Promise<{ order: string }> }) => {
  return Response.json([request.onced?.key, request.cookies.size, await context.params])
})
pay satisfies (request: CookieRequest, context: { params: Promise<{ order: string }> }) => Promise<Response>
// @ts-expect-error: A further argument keeps its type.
await pay({} as CookieRequest, { params: 7 })
await protect.wrap(async request => new Response(await request.text()))(new globalThis.Request('http://shop.test'))
// @ts-expect-error: A handler returns a Response.
protect.wrap(() => 'paid')

onced<Request>({ account: 'shared', key: async req => req.get('X-Event') ?? 7 })
// @ts-expect-error: An object cannot be a key.
onced({ account: 'shared', key: () => ({ id: 1 }) })
// @ts-expect-error: The option has two values.
onced({ account: 'shared', onLapse: 'rerun' })
// @ts-expect-error: A boolean cannot identify an account.
onced({ account: () => true })
// @ts-expect-error: The promise must be awaited.
await new Client().get('order-42', { account: Promise.resolve('ann') })

const client = new MemoryClient({ onUnknown: ({ key, step }) => console.log(key, step?.length) })
client.stageUnknown('order-42', { account: 42, step: 'charge' })
declare const findCharge: (key: string) => Promise<{ id: string } | null>

express().post('/checkout', onced({ account: 'shared', client, steps: true, timeout: '30s' }), async (req, res) => {
  const charge = await req.onced!.step('charge', ({ key }) => ({ id: key }), { lookup: ({ key }) => findCharge(key) })
  res.json(charge.id satisfies string)
})
await onced({ account: 'shared', timeout: '30s', lookupName: 'shop/charge', lookup: () => ({ status: 201, body: {} }) }).close()
// @ts-expect-error: "Not found" is null.
onced({ account: 'shared', timeout: '30s', lookupName: 'shop/charge', lookup: () => undefined })
const find = client.lookup('billing/invoice', ({ key }) => findCharge(key))
const invoice = await client.once('invoice-1', () => ({ id: 'in_1' }), { lookup: find, timeout: '30s' })
await client.once(invoice.id, ({ step }) => step('mail', () => {}, { onLapse: 'retry' }), { steps: true })

express().post('/orders/:order/pay', onced({ account: 'shared', labels: (req: Request) => ({ order: req.params.order }), oncePer: 'order' }))
onced({ account: 'shared', routes: { 'POST /orders/:order/refund': { labels: (_, { order }) => ({ order }), oneAtATime: { label: 'order' } } } })
await client.once('pay-1', ({ step }) => step('charge', () => ({ paid: false }), { declined: ({ paid }) => !paid }), {
  labels: { order: 7n }, oncePer: { label: 'order', name: 'payment', acrossAccounts: true }, steps: true,
})
await client.once('pay-2', () => ({ paid: false }), { declined: ({ paid }) => !paid })
// @ts-expect-error: Without a route, a guard needs a name.
await client.once('pay-3', () => 1, { labels: { order: 7 }, oncePer: 'order' })
// @ts-expect-error: The labels of a middleware depend on the request.
onced({ account: 'shared', labels: { order: 7 } })

const paymentStatus = async (order: string) => order ? 'paid' : 'unpaid'
express().post('/orders/:order/pay', onced({ account: 'shared', timeout: '30s', pays: { order: req => req.params.order, lookup: order => paymentStatus(order), proof: true } }))
onced<Request>({ account: 'shared', timeout: '30s', routes: { 'POST /:order': { pays: { order: req => req.params.order, lookup: paymentStatus } } } })
await client.once('pay-4', () => 1, { timeout: '30s', pays: { order: ['shop', 7], lookup: async ([shop], { account }) => shop === account ? 'paid' : 'failed' } })
// @ts-expect-error: The lookup returns one of four words.
await client.once('pay-5', () => 1, { timeout: '30s', pays: { order: 7, lookup: () => 'succeeded' } })

const checkout = client.operation('shop/checkout', ({ step, account }, cart: { order: string }) => {
  return step('charge', () => ({ paid: account !== cart.order }), { pays: true })
}, { timeout: '30s', pays: { order: cart => cart.order, lookup: paymentStatus, within: '15m' }, declined: ({ paid }) => !paid })
console.log(await checkout('pay-6', { order: '7' }, { account: 42 }).catch(errorResponse) satisfies { paid: boolean } | Response)
// @ts-expect-error: A call needs an account.
await checkout('pay-7', { order: '7' })
// @ts-expect-error: A named operation needs a timeout.
client.operation('shop/refund', () => 1, {})

try {
  const { paidAt } = await new Client().once('order-42', ({ signal }) => {
    if (signal.aborted) throw new NotExecuted('the reservation is lost')
    return { paidAt: new Date() }
  }, { account: 42, request: { amount: 1299n } })
  const response: Response = await fetchOnce('http://127.0.0.1:3000/charge', { method: 'POST', key: paidAt.toISOString() })
  console.log(response.status)
} catch (error) {
  if (error instanceof OncedError || error instanceof OnceError) console.log(error.retry satisfies string)
}
