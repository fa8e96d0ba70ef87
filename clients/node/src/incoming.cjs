// Presents a standard Request to the middleware as a request of node:http.
'use strict'

const { readUpTo } = require('./fetched.cjs')
const { incompleteBody } = require('./request.cjs')

/** @type {(request: Request, members: any) => void} It keeps the object, because frameworks add their own members. */
function override(request, members) {
  for (const name in members) Object.defineProperty(request, name, { configurable: true, value: members[name] })
}

/**
 * @param {Request} request
 * @param {{ arrayBuffer(): Promise<ArrayBuffer> }} reader of the body, which a framework can have cached
 * @returns {any}
 */
function incomingOf(request, reader = request) {
  const { method, url, signal } = request
  const headers = Object.fromEntries(request.headers)
  headers['accept-encoding'] = '' // A replay must be decompressed, because Next.js removes its Content-Encoding.
  return {
    method, url, signal, headers,
    rawHeaders: Object.entries(headers).flat(),
    socket: { readableEnded: true }, // A close counts as the client's disconnect.
    /** @type {(req: any, max: number, keepsOriginal: boolean) => Promise<Buffer | undefined>} replaces that of request.cjs */
    async readAhead(req, max, keepsOriginal) {
      const needsCopy = keepsOriginal || !headers['content-length'] // A copy is slower, but can stop at the limit.
      const reading = needsCopy && !request.bodyUsed ? readCopy(request.clone().body, max) : reader.arrayBuffer().then(Buffer.from)
      const bytes = await reading.finally(() => {
        if (signal.aborted) throw incompleteBody() // After a disconnect, Next.js passes an empty body.
      })
      if (bytes) keepReadable(request, bytes)
      req.readableLength = bytes?.length
      return bytes
    },
  }
}

/** @type {(copy: ReadableStream | null, max: number) => Promise<Buffer | undefined>} The original stays intact. */
async function readCopy(copy, max) {
  const bytes = await readUpTo(copy?.values({ preventCancel: true }), max)
  copy?.cancel().catch(() => {}) // This settles only when the original ends.
  return bytes
}

/** @type {PropertyDescriptor & ThisType<Request>} A new getter for each request would burden the garbage collector. */
const newStream = {
  get() {
    return this.clone().body
  },
}

/** @type {(request: Request, body: any) => void} lets the functions of the options and the handler each read the body */
function keepReadable(request, body) {
  const clone = () => new Request(request.url, { body, method: request.method, headers: request.headers })
  const text = async () => new TextDecoder().decode(body)
  Object.defineProperty(request, 'body', newStream)
  override(request, {
    clone, text,
    bodyUsed: false,
    json: () => text().then(JSON.parse),
    arrayBuffer: () => clone().arrayBuffer(),
    blob: () => clone().blob(),
    bytes: () => clone().bytes(),
    formData: () => clone().formData(),
  })
}

/** @type {(request: Request, reservation: any) => void} The reservation's signal does not abort after a disconnect. */
function showReservation(request, { key, signal }) {
  override(request, { signal })
  if (request.headers.get('idempotency-key') === key) return
  override(request, { headers: new Headers(request.headers) }) // The original can be immutable.
  request.headers.set('idempotency-key', key)
}

module.exports = { incomingOf, showReservation }
