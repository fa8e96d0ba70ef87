// A standard Response as the result of a function.
//
// The function has done its work when its Response is read. So a body that cannot be kept fails only those who read it.
'use strict'

const { OncedError } = require('./errors.cjs')
const { callTimeout, within } = require('./limits.cjs')

/** @typedef {{ status: number, headers: [string, string][], body_base64?: string, body_omitted?: string }} ResponseJSON */

const maxKeptBody = 512 << 10 // In Base64, it fits into the default limit of a node.

/** @type {WeakMap<Response, Pick<ResponseJSON, 'body_base64' | 'body_omitted'>>} */
const keptBodies = new WeakMap()

/**
 * It avoids instanceof, because packages such as that of Hono replace the global class.
 * @type {(value: any) => value is Response}
 */
const isResponse = value => value?.[Symbol.toStringTag] === 'Response'

/** @type {(line: [string, string]) => boolean} */
const isCookie = ([name]) => name === 'set-cookie'

/**
 * Returns a body, or undefined if it exceeds max bytes.
 * @type {(body: AsyncIterable<Uint8Array> | null | undefined, max: number) => Promise<Buffer | undefined>}
 */
async function readUpTo(body, max) {
  const chunks = []
  let size = 0
  for await (const chunk of body ?? []) {
    size += chunk.length
    if (size > max) return undefined
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}

/**
 * Returns the headers with which a Response can be passed on. If it was fetched, its body is already decoded.
 * Another service also cannot declare that its caller has had no effect.
 * @type {(response: Response) => Headers}
 */
function headersOf({ headers, url }) {
  if (!url) return headers
  headers = new Headers(headers)
  headers.delete('content-encoding')
  headers.delete('content-length')
  if (/not-executed|declined/.test(`${headers.get('onced-outcome')}`)) headers.delete('onced-outcome')
  return headers
}

/** @type {(response: Response) => Promise<void>} reads the body for responseType */
async function keepBody(response) {
  if (keptBodies.has(response)) return
  const read = async () => {
    if (response.bodyUsed) return { body_omitted: 'the function had already read it' }
    const bytes = await readUpTo(response.body, maxKeptBody)
    return bytes ? { body_base64: bytes.toString('base64') } : { body_omitted: `it exceeds ${maxKeptBody} bytes` }
  }
  keptBodies.set(response, await within(callTimeout, read().catch(() => {})) ?? { body_omitted: 'it broke off, or took too long' })
}

/** The entry of extraTypes. */
const responseType = {
  has: isResponse,

  /** @type {(response: Response) => ResponseJSON} */
  toJSON(response) {
    const stale = ['connection', 'keep-alive', 'transfer-encoding', 'content-length', 'set-cookie', 'x-middleware-set-cookie']
    const headers = [...headersOf(response)].filter(([name]) => !stale.includes(name))
    return { status: response.status, headers, ...keptBodies.get(response) ?? { body_omitted: 'the Response was inside another value' } }
  },

  /** @type {(json: ResponseJSON, cookies?: [string, string][]) => Response} Earlier releases have stored their cookies. */
  from({ status, headers: stored, body_base64: base64, body_omitted: reason }, cookies = []) {
    const headers = [...stored.filter(line => !isCookie(line)), ...cookies]
    if (status < 200 || status > 599) return Response.error() // The constructor refuses such a status.
    if (base64 === '' || [204, 205, 304].includes(status)) return new Response(null, { status, headers })
    if (base64) return new Response(Buffer.from(base64, 'base64'), { status, headers })
    const error = new OncedError('response_not_kept', `the function is done, but the body of its Response was not kept, because ${reason}`)
    return new Response(new ReadableStream({ start: stream => stream.error(error) }), { status, headers })
  },
}

module.exports = { headersOf, isCookie, isResponse, keepBody, readUpTo, responseType }
