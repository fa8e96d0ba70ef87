// A service that the tests of lookups and steps kill. The test plays the payment provider: the service sends it a
// message for each call, and waits for the reply.
'use strict'

const http = require('node:http')
const { onced } = require('../onced.cjs')

const provider = (call, key) => new Promise(resolve => {
  const listener = reply => {
    if (reply.call !== call || reply.key !== key) return
    process.off('message', listener)
    resolve(reply.result)
  }
  process.on('message', listener).send({ call, key })
})

const options = { lease: process.env.LEASE, timeout: '1m', log: { warn() {}, error() {} } }
const lookup = ({ key }) => provider('find', key)
const routes = {
  '/charge': [onced({ account: 'shared', ...options, lookup, lookupName: process.env.NAME }), req => provider('charge', req.onced.key)],
  '/checkout': [onced({ account: 'shared', ...options, steps: true }), async ({ onced: { step } }) => [
    await step('stock', ({ key }) => provider('stock', key)),
    await step('charge', ({ key }) => provider('charge', key), { lookup }),
    await step('receipt', ({ key }) => provider('receipt', key), { onLapse: 'retry' }),
  ]],
}
const server = http.createServer((req, res) => {
  const [protect, handler] = routes[req.url]
  protect(req, res, () => handler(req).catch(String).then(result => res.end(JSON.stringify(result))))
})
server.listen(0, '127.0.0.1', () => process.send({ url: `http://127.0.0.1:${server.address().port}` }))
