// A Vendure shop with one product for 10 dollars. The test compiles examples/vendure into the same directory.
'use strict'

const vendure = require('@vendure/core')
const { OncedPlugin } = require('./plugin')
const { createCharge } = require('./provider')

const languageCode = 'en'
const method = (code, createPayment) => new vendure.PaymentMethodHandler({
  code, description: [{ languageCode, value: code }], args: {}, createPayment, settlePayment: () => ({ success: true }),
})
const unprotected = method('unprotected', async (_ctx, order, amount) => {
  const charge = await createCharge({ order: order.code, amount, currency: order.currencyCode, card: 'good' })
  return { amount, state: 'Settled', transactionId: charge.id }
})
const voucher = method('voucher', () => ({ amount: 300, state: 'Settled' }))

// A test stops a request before its commit by holding this call to a second mock provider.
const beforeCommit = {
  async onTransitionEnd(_from, to, { ctx, order }) {
    const url = ctx.req.query.pause
    if (url && to === 'Settled') await fetch(`${url}/charges`, { method: 'POST', body: JSON.stringify({ order: order.code }) })
  },
}

async function populate(config) {
  const app = await vendure.bootstrap(config)
  await app.get(vendure.Populator).populateInitialData({
    defaultLanguage: languageCode,
    defaultZone: 'Americas',
    countries: [{ code: 'US', name: 'United States', zone: 'Americas' }],
    taxRates: [{ name: 'None', percentage: 0 }],
    shippingMethods: [{ name: 'Free', price: 0 }],
    paymentMethods: ['onced-card', 'unprotected', 'voucher'].map(code => ({ name: code, handler: { code, arguments: [] } })),
    collections: [],
  })
  const ctx = await app.get(vendure.RequestContextService).create({ apiType: 'admin' })
  const translations = [{ languageCode, name: 'Book', slug: 'book', description: '' }]
  const product = await app.get(vendure.ProductService).create(ctx, { translations })
  await app.get(vendure.ProductVariantService).create(ctx, [{ productId: product.id, sku: 'book', price: 1000, stockOnHand: 1000, translations }])
  await app.close()
}

const isSetup = process.argv[2] === 'populate'
const config = {
  apiOptions: { hostname: '127.0.0.1', port: Number(process.env.PORT ?? 0) },
  authOptions: { cookieOptions: { secret: 'shared by all processes' } },
  dbConnectionOptions: { type: 'postgres', url: process.env.DATABASE_URL, poolSize: 30, synchronize: isSetup },
  paymentOptions: { paymentMethodHandlers: [unprotected, voucher], process: [vendure.defaultPaymentProcess, beforeCommit] },
  plugins: [OncedPlugin],
}
if (isSetup) populate(config)
else vendure.bootstrap(config)
