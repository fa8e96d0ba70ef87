// An MCP server whose tool charges a card once for each key.
import { InvalidTokenError } from '@modelcontextprotocol/sdk/server/auth/errors.js'
import { requireBearerAuth } from '@modelcontextprotocol/sdk/server/auth/middleware/bearerAuth.js'
import { createMcpExpressApp } from '@modelcontextprotocol/sdk/server/express.js'
import { McpServer } from '@modelcontextprotocol/sdk/server/mcp.js'
import { StreamableHTTPServerTransport } from '@modelcontextprotocol/sdk/server/streamableHttp.js'
import { z } from 'zod'
import { registerOnce } from './once.mjs'
import { chargeCard, users } from './shop.mjs'

/** @param {{ card: string, amount: number, currency: string }} request */
async function charge({ card, amount, currency }) {
  try {
    return { status: 'paid', id: await chargeCard(card, amount, currency) }
  } catch (/** @type {any} */ error) {
    if (error.code !== 'card_declined') throw error // The card may have been charged.
    return { status: 'declined', reason: error.message }
  }
}

/** @param {string} token */
async function verifyAccessToken(token) {
  if (!users.has(token)) throw new InvalidTokenError('unknown token')
  return { token, clientId: 'agent', scopes: [], expiresAt: Date.now() / 1000 + 60, extra: { userId: users.get(token) } }
}

const app = createMcpExpressApp()
app.post('/mcp', requireBearerAuth({ verifier: { verifyAccessToken } }), async (req, res) => {
  const server = new McpServer({ name: 'shop', version: '1.0.0' })
  const inputSchema = { card: z.string(), amount: z.int(), currency: z.string().default('eur') }
  registerOnce(server, 'charge', { description: 'Charges a card.', inputSchema }, charge)
  const transport = new StreamableHTTPServerTransport({ sessionIdGenerator: undefined })
  res.on('close', () => server.close())
  await server.connect(transport)
  await transport.handleRequest(req, res, req.body)
})
app.all('/mcp', (req, res) => res.set('Allow', 'POST').sendStatus(405))
app.listen(Number(process.env.PORT || 3000), '127.0.0.1')
