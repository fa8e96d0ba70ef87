// A payment method for Vendure that charges an order once, and lets a retry complete an interrupted payment.
import { randomUUID } from 'node:crypto'
import { LanguageCode, Logger, Order, PaymentMethodHandler, totalCoveredByPayments, TransactionalConnection, VendurePlugin } from '@vendure/core'
import type { CreatePaymentResult, RequestContext } from '@vendure/core'
import { Client, OncedError, type OrderStatus } from 'onced'
import { Column, Entity, PrimaryColumn } from 'typeorm'
import { type Charge, createCharge, listCharges } from './provider'

const timeLimit = 30_000 // No charge may reach the provider's list later than this.
const providerTimeout = 20_000
const onced = new Client({ timeout: '5s' })
let connection: TransactionalConnection

/** Names the one request that reports a charge to Vendure. It is committed or rolled back together with the Payment. */
@Entity()
class ChargeClaim {
  @PrimaryColumn('varchar') id!: string
  @Column('varchar') requestKey!: string
}

async function lookup(order: string, { signal }: { signal: AbortSignal }): Promise<OrderStatus> {
  const charges = (await listCharges(order, signal)).filter(c => c.status !== 'declined')
  if (charges.length === 0) return 'unpaid' // With 'failed', an old decline could override a stored success.
  return charges.some(c => c.status === 'pending') ? 'pending' : 'paid'
}

/** Returns a new charge, or the one that an earlier request has made. */
async function chargeOnce(key: string, { code: order, currencyCode: currency }: Order, amount: number, card: string): Promise<Charge> {
  try {
    return await onced.once(key, async ({ signal }) => {
      const charge = await createCharge({ order, amount, currency, card }, AbortSignal.any([signal, AbortSignal.timeout(providerTimeout)]))
      if (charge.status === 'succeeded' || charge.status === 'declined') return charge
      throw new Error(`charge ${charge.id} is ${charge.status}`) // It can still fail, so it must not be stored as a success.
    }, { pays: { order, lookup, proof: true }, declined: c => c.status === 'declined', timeout: timeLimit, wait: '5s' })
  } catch (error) {
    if (!(error instanceof OncedError && error.code === 'guard_already_done')) throw error
  }
  // That refusal is no proof of money.
  const charges = (await listCharges(order, AbortSignal.timeout(providerTimeout))).filter(c => c.status === 'succeeded')
  if (charges.length !== 1) throw new Error(`it counts as paid, but the provider has ${charges.length} successful charges`)
  return charges[0]
}

async function pay(ctx: RequestContext, order: Order, amount: number, card: string): Promise<CreatePaymentResult> {
  const nothingDue = { amount: 0, state: 'Cancelled' } as const // Vendure then responds with the order, not with an error.
  if (amount <= 0) return nothingDue
  const requestKey = randomUUID()
  const charge = await chargeOnce(requestKey, order, amount, card)
  if (charge.status === 'declined') return { amount, state: 'Declined', errorMessage: 'Your card was declined.' }
  if (charge.order !== order.code || charge.amount !== amount || charge.currency !== order.currencyCode) {
    throw new Error(`${amount} ${order.currencyCode} is due, but charge ${charge.id} is ${charge.amount} ${charge.currency} for ${charge.order}`)
  }
  if (order.payments.some(p => p.transactionId === charge.id)) throw new Error(`charge ${charge.id} is recorded, but more is due`)

  // If another request has claimed the charge, the insert waits for the end of its transaction.
  const claims = connection.getRepository(ctx, ChargeClaim)
  const claim = { id: `${order.code}/${charge.id}`, requestKey }
  await claims.createQueryBuilder().insert().values(claim).orIgnore().updateEntity(false).execute()
  if (!await claims.existsBy(claim)) return nothingDue

  const current = await connection.getEntityOrThrow(ctx, Order, order.id, { relations: ['payments', 'payments.refunds'] })
  const due = current.totalWithTax - totalCoveredByPayments(current)
  if (current.state !== order.state || due !== amount || current.currencyCode !== order.currencyCode) {
    await claims.delete(claim)
    throw new Error(`it has changed during charge ${charge.id}`)
  }
  return { amount, state: 'Settled', transactionId: charge.id }
}

const handler = new PaymentMethodHandler({
  code: 'onced-card',
  description: [{ languageCode: LanguageCode.en, value: 'Card' }],
  args: {},
  init: injector => { connection = injector.get(TransactionalConnection) },
  destroy: () => onced.close(),
  createPayment: (ctx, order, amount, _args, metadata) => pay(ctx, order, amount, metadata.card).catch((error: unknown) => {
    const isWaiting = error instanceof OncedError && ['guard_in_progress', 'guard_outcome_unknown'].includes(error.code)
    Logger[isWaiting ? 'warn' : 'error'](`check the payment of order ${order.code}: ${error}`, 'OncedPlugin')
    const errorMessage = 'We could not confirm your payment. Try again in a minute, and contact us before you pay in another way.'
    return { amount, state: 'Error' as const, errorMessage }
  }),
  settlePayment: () => ({ success: true }),
})

@VendurePlugin({
  compatibility: '^3.8.2',
  entities: [ChargeClaim],
  configuration: config => {
    config.paymentOptions.paymentMethodHandlers.push(handler)
    return config
  },
})
export class OncedPlugin {}
