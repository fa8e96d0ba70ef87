// onced for Node.js services: makes a sensitive HTTP operation happen once, however often the client sends it.
// One file without dependencies, for Node.js 26 and later. onced.d.cts explains the options.
//
//   const { onced } = require('onced')                             // or: import { onced } from 'onced'
//
//   const once = onced({ account: request => request.user?.id })   // from your authentication
//   app.post('/charge', once, handler)                             // Express 4 and 5, Nest
//   fastify.post('/charge', { preHandler: once }, handler)         // Fastify
//   router.post('/charge', once, handler)                          // Koa
//   app.post('/charge', once, handler)                             // Hono
//   export const POST = once.wrap(handler)                         // from Request to Response, as in Next.js
//   http.createServer((req, res) => once(req, res, () => handler(req, res)))
//
// A protected request takes five steps:
//
//   1. identify   determines the account, the key, and the fingerprint of the request.
//   2. reserve    reserves the key. A duplicate gets the stored response or an error, and ends here.
//   3. run        runs the handler. HeldResponse keeps what it writes, Watch sees what it throws, and Operation renews
//                 the lease.
//   4. record     stores the outcome in the cluster.
//   5. respond    sends the response to the client.
//
// If the client disconnects, the steps continue, so that a retry gets the result. Client.once takes steps 2 to 4 for
// operations that are not HTTP requests.
'use strict'

const { Client } = require('./client.cjs')
const { NotExecuted, OncedError } = require('./errors.cjs')
const { MemoryClient } = require('./memory.cjs')
const { onced } = require('./middleware.cjs')
const { errorResponse } = require('./responses.cjs')

module.exports = { onced, Client, MemoryClient, OncedError, NotExecuted, errorResponse }
