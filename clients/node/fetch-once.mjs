// Calls an operation that onced protects, such as a payment, from a browser or from Node.js 26 and later.
//
//   import { fetchOnce, finishOperation, operationKey } from 'onced/fetch-once'
//
//   const key = operationKey('checkout') // the same after a reload
//   const response = await fetchOnce('/charge', { method: 'POST', key, body })
//   showReceipt(await response.json())
//   finishOperation('checkout', key) // the next checkout gets a new key
//
// If the order has an ID, use it as the key: { key: 'order-42' }. This needs no storage, and it also prevents a second
// payment in another tab or on another device.

/**
 * Sends a request, and repeats it with the same key until its result is known. It takes the arguments of fetch, and:
 *
 * - key: identifies the operation. Create it before the first call, and use it until the operation is finished.
 * - timeout: limits one attempt, in milliseconds (default: 40,000). It must exceed the timeout of the route.
 *
 * Resolves with the final response, which can be a rejection by the service, such as 402. If there is none, it throws
 * an OnceError. If the signal is aborted, it throws the reason of the signal, and the operation may still happen.
 */
export async function fetchOnce(url, { key, timeout = 40_000, signal, ...init } = {}) {
  if (typeof key !== 'string' || key === '') throw new TypeError('fetchOnce requires a key, such as an order ID')
  const request = new Request(url, { duplex: 'half', ...init }) // throws if the arguments are invalid
  if (request.method === 'GET') throw new TypeError('fetchOnce does not support GET; expected a method such as POST')
  request.headers.set('Idempotency-Key', key)
  const body = await request.clone().arrayBuffer() // Every attempt must send the same bytes, also those of a stream.

  // With the default settings of a route, the outcome is settled in this time, or the advice is to stop.
  const giveUpAt = Date.now() + 2 * timeout + 60_000
  for (let attempt = 0; ; attempt++) {
    const { response, text, cause } = await send(request, body, timeout, signal)
    const next = response ? advise(response.status, response.headers, text) : { advice: 'same_key', repeat: true }
    if (next.advice === 'done') return response
    const pause = 1000 * (next.retryAfter ?? Math.min(2 ** attempt, 10) * (0.5 + Math.random() / 2))
    if (!next.repeat || Date.now() + pause > giveUpAt) throw new OnceError(next, response, cause ?? next.cause)
    await sleep(pause, signal)
  }
}

/** Sends one request and reads the whole response. If the connection breaks, it returns only the cause. */
async function send(request, body, timeout, signal) {
  signal?.throwIfAborted()
  const controller = new AbortController()
  const timer = setTimeout(() => controller.abort(new Error(`no response within ${timeout} ms`)), timeout)
  const abort = () => controller.abort(signal.reason)
  signal?.addEventListener('abort', abort)
  try {
    const response = await fetch(request, { body, signal: controller.signal })
    return { response, text: await response.clone().text() }
  } catch (cause) {
    signal?.throwIfAborted()
    return { cause }
  } finally {
    clearTimeout(timer)
    signal?.removeEventListener('abort', abort)
  }
}

function sleep(ms, signal) {
  return new Promise((resolve, reject) => {
    const abort = () => {
      clearTimeout(timer)
      reject(signal.reason)
    }
    const timer = setTimeout(() => {
      signal?.removeEventListener('abort', abort)
      resolve()
    }, ms)
    signal?.addEventListener('abort', abort)
  })
}

/** The operation has no final response. Unless the advice is 'fix', the message is written for customers. */
export class OnceError extends Error {
  constructor({ advice, code, detail }, response, cause) {
    super(detail ?? 'The result of this operation is not known yet. Please try again later.', { cause })
    this.name = 'OnceError'
    /**
     * What to do next:
     * - 'same_key': Call fetchOnce again later, with the same key. The operation may have happened.
     * - 'stop': Do not repeat the operation, not even with a new key, until someone has checked whether it happened.
     * - 'fix': Correct the request. If the code is idempotency_conflict, the key belongs to a different request, for
     *   example to the order before the customer changed it. That request may have happened.
     */
    this.retry = advice
    this.code = code // such as outcome_unknown; undefined if there is no response from onced
    this.response = response // the last one; undefined if there is none
  }
}

/**
 * Returns what to do after a response. fetchOnce uses it, and you can use it with other HTTP libraries.
 *
 * - advice: 'done', or a value of OnceError.retry
 * - repeat: whether to send the request again without asking the user
 * - retryAfter: how many seconds to wait before that; undefined if the response does not say it
 */
export function advise(status, headers, text) {
  const problem = status >= 400 ? parseProblem(text) : undefined
  const seconds = Number(headers.get('Retry-After') ?? problem?.retry_after) // NaN if it is a date
  const retryAfter = seconds > 0 ? seconds : undefined
  if (problem) {
    const { retry, code, detail = problem.message } = problem
    return { advice: retry, repeat: retry === 'same_key', retryAfter, code, detail }
  }
  const replayed = headers.get('Idempotency-Replayed') ?? headers.get('Idempotent-Replayed')
  if (replayed === 'true' || (replayed !== null && status < 500)) return { advice: 'done', repeat: false }
  if (replayed !== null) return { advice: 'same_key', repeat: true, retryAfter }
  // The response is not from onced. If it is not a temporary error, it can be a login page, or the route is not
  // protected. Then every repetition would run the operation again.
  const repeat = status >= 500 || status === 429
  return { advice: 'same_key', repeat, retryAfter, cause: new Error(`${withoutHeader} (status ${status})`) }
}

const withoutHeader =
  'The response has no Idempotency-Replayed header. Check that onced protects the route. If the page has another ' +
  'origin than the service, Access-Control-Expose-Headers must list the header.'

/** Returns the error of onced in a body, or undefined. In the contract "stripe", it is the member "error". */
function parseProblem(text) {
  try {
    const body = JSON.parse(text)
    return [body, body?.error].find((p) => ['same_key', 'stop', 'fix'].includes(p?.retry))
  } catch {
    return undefined
  }
}

/**
 * Returns the key of an operation that is not finished yet. The key remains in the localStorage of the browser, so that
 * it is the same after a reload and in other tabs. In Node.js, create a key with crypto.randomUUID(), and store it with
 * the order.
 */
export function operationKey(name) {
  if (typeof document === 'undefined') {
    throw new Error('operationKey requires a browser; in Node.js, create a key once and store it with the order')
  }
  const key = storage.get(name) ?? randomKey()
  storage.set(name, key)
  return key
}

/**
 * Forgets the key of an operation. Call it after you have processed the final response, but not after an OnceError.
 * After the code key_expired, show the customer the earlier operation, and call it only if they ask for another one.
 */
export function finishOperation(name, key) {
  if (storage.get(name) === key) storage.delete(name) // Another tab may have started the next operation.
}

function randomKey() {
  // crypto.randomUUID does not exist on pages without HTTPS.
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, '0')).join('')
}

// If the browser does not allow localStorage, for example in a private window, keys last until the page is closed.
const storage = {
  memory: new Map(),
  get(name) {
    try {
      return this.memory.get(name) ?? localStorage.getItem(`onced:${name}`) ?? undefined
    } catch {
      return undefined
    }
  },
  set(name, key) {
    try {
      localStorage.setItem(`onced:${name}`, key)
    } catch {
      this.memory.set(name, key)
    }
  },
  delete(name) {
    this.memory.delete(name)
    try {
      localStorage.removeItem(`onced:${name}`)
    } catch {
      // The key was only in memory.
    }
  },
}
