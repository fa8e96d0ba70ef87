// Runs an MCP tool once for each key. The rules for tools are in docs/once.md.
import { z } from 'zod'
import { Client, NotExecuted } from 'onced'

const cluster = new Client()

const keySchema = z.string().regex(/^[!-~]{1,255}$/).describe('Identifies this operation, such as an order ID or ' +
  'a new UUID. After an error or a timeout, send the same key and arguments again. A new key could run it twice.')
const advice = {
  same_key: 'The result is not known yet. Repeat the call with the same key and arguments. Never use a new key.',
  stop: 'An earlier call with this key may have taken effect. Do not repeat it, not even with a new key. Tell the user.',
  fix: 'Ask the user to log in. Then repeat the call with the same key and arguments.',
}

/** @type {(value: unknown) => { type: 'text', text: string }} */
const text = value => ({ type: 'text', text: JSON.stringify(value) })

/** @type {(code: string, retry: keyof typeof advice) => import('@modelcontextprotocol/sdk/types.js').CallToolResult} */
const refusal = (code, retry) => ({ isError: true, content: [text({ code, retry, message: advice[retry] })] })

/**
 * Registers a tool with the additional argument idempotency_key.
 * @param {import('@modelcontextprotocol/sdk/server/mcp.js').McpServer} server
 * @param {string} name
 * @param {{ description?: string, inputSchema: z.ZodRawShape }} tool
 * @param {(request: any, account: string) => any} run
 */
export function registerOnce(server, name, { description, inputSchema }, run) {
  if (inputSchema?.constructor !== Object) throw new TypeError(`${name}: inputSchema must be like { card: z.string() }`)
  const config = { description, inputSchema: { ...inputSchema, idempotency_key: keySchema } }
  server.registerTool(name, config, async ({ idempotency_key: key, ...request }, { authInfo }) => {
    // The account is not clientId, which all users of an application share.
    const account = /** @type {string | undefined} */ (authInfo?.extra?.userId)
    if (!account) return refusal('unauthenticated', 'fix')
    let started = false
    try {
      const result = await cluster.once(key, () => {
        started = true
        return run(request, account)
      }, { account, scope: name, request, wait: '10s', retention: '720h' })
      return { isError: result?.isError === true, content: [text({ result, replayed: !started })] }
    } catch (/** @type {any} */ error) { // It can contain the record and its token, so callers get only the code.
      console.error(`${name}: ${error?.stack ?? error}`)
      const retry = error?.retry === 'same_key' ? 'same_key' : 'stop'
      if (started && !(error instanceof NotExecuted)) return refusal('outcome_unknown', retry)
      if (error.status === 409) return refusal(error.code, retry)
      return refusal('unavailable', 'same_key')
    }
  })
}
