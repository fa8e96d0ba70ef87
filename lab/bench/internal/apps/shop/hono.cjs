// The benchmark's application in Hono or, with the argument "handler", as a plain handler on Hono's server.
// shop.go describes its routes and its variables.
'use strict'

const { serve } = require('@hono/node-server')
const { Hono } = require('hono')

/** @type {typeof import('onced')} */
const { onced } = require(String(process.env.NODE_CLIENT))
const isProtected = process.env.PROTECTION === 'onced'
const note = 'x'.repeat(280)

let charges = 0
const status = () => Response.json({ charges, pid: process.pid, versions: [] })

/** @returns {(request: Request) => Response | Promise<Response>} */
function honoApp() {
  const app = new Hono().get('/status', status)
  if (isProtected) app.post('/charge', onced({ account: (c) => c.req.header('X-Account'), wait: '30s' }))
  return app.post('/charge', async (c) => {
    charges += 1
    const { amount } = /** @type {{ amount: number }} */ (await c.req.json())
    return c.json({ amount, note }, 201)
  }).fetch
}

/** @returns {(request: Request) => Response | Promise<Response>} */
function plainHandler() {
  /** @param {Request} request */
  const handler = async (request) => {
    if (request.method === 'GET') return status()
    charges += 1
    const { amount } = /** @type {{ amount: number }} */ (await request.json())
    return Response.json({ amount, note }, { status: 201 })
  }
  return isProtected ? onced({ account: (request) => request.headers.get('X-Account'), wait: '30s' }).wrap(handler) : handler
}

serve({ fetch: process.argv[2] === 'handler' ? plainHandler() : honoApp(), hostname: '127.0.0.1', port: Number(process.env.PORT) })
