// Step 1 of a protected request: determines what it is about.
'use strict'

const { customerOf } = require('./api.cjs')
const { isProtected, needsKey } = require('./call.cjs')
const { OncedError } = require('./errors.cjs')
const { byName, fingerprint, formType } = require('./fingerprint.cjs')
const { keyFromFunction, parseBody } = require('./keys.cjs')
const { RequestNames } = require('./names.cjs')
const { arrivals, boundaryOf, headerLines, parseKey, parsedBody, readBody, splitURL } = require('./request.cjs')
const { isPlainJSON } = require('./results.cjs')
const { paymentOfCall, subjectOfCall } = require('./rules.cjs')
const { guardsOf } = require('./subject.cjs')
const { tagOf } = require('./tags.cjs')
const { templateOf } = require('./templates.cjs')

/**
 * Step 1: determines the account, the key, the labels, the order, and the fingerprint. tags.cjs explains why there are two.
 * Returns undefined if the request has no key, and needs none.
 */
async function identify(call, settings) {
  const { req, req: { method } } = call
  if (call.match?.isJoined) {
    throw new OncedError('invalid_request', 'the path is ambiguous, because it joins a protected call with others; send that call alone')
  }
  if (call.isStandard) await readBody(req, settings) // so that the function account can read it, too
  const mayPass = settings.key && !needsKey(call, settings) // A request without a key needs no account.
  const findAccount = () => settings.account && settings.account(...call.args ?? [call.request])
  let account = mayPass ? undefined : requireAccount(await findAccount(), settings)
  let key = settings.key ? undefined : parseKey(headerLines(req, 'idempotency-key'))
  const bytes = await readBody(req, settings)
  key ??= await keyFromFunction(call, bytes, settings)
  if (!key) return undefined
  if (mayPass) account = requireAccount(await findAccount(), settings)
  const subject = call.match && await subjectOfCall(call, bytes, settings)
  const { payment, noOrder } = call.match?.rule.pays ? await paymentOfCall(call, bytes, settings, account) : {}
  if (noOrder && (settings.mode !== 'protect' || isProtected(req, { key, account }, settings.scope))) throw noOrder // There is nothing to replay.
  const login = req.headers.authorization
  if (account && subject && [login, login?.split(' ')[1]].includes(account) && guardsOf(subject).some(guard => !guard.acrossAccounts)) {
    throw new TypeError('the account is the header Authorization, so a new login could pay again; return the ID of the ' +
      'customer, or give the guard acrossAccounts: true')
  }
  const isConsumed = !bytes
  const { body, wholeBody = body } = isConsumed ? await parsedBody(call) : { body: bytes }
  const url = req.originalUrl || req.url
  const wholeURL = arrivals.get(req)?.url ?? call.url ?? url
  const content = fingerprintOf(req, url, body)
  const isComplete = wholeURL === url && wholeBody === body
  const isForm = formType(headerLines(req, 'content-type')) !== undefined
  // In these cases, the fingerprint of this request, or of another one that has the same, can lack something.
  const mayRewrite = ['koa', 'none'].includes(call.framework)
  const isParsedUpload = isConsumed && boundaryOf(req) !== undefined
  return {
    key, account, subject, payment, noOrder, fingerprint: content,
    tag: tagOf(isComplete && !isForm ? content : fingerprintOf(req, wholeURL, wholeBody, isForm)),
    needsTag: !isComplete || mayRewrite || isParsedUpload,
    parsedFingerprint: call.isStandard && (() => parsedFingerprint(req, bytes, settings.maxRequest)),
    route: typeof call.route === 'string' ? recordedRoute(call).slice(0, 200) : undefined,
    request: `${method} ${splitURL(wholeURL)[0]}`.slice(0, 1000),
  }
}

/**
 * Returns the fingerprint that a request has in Express after a parser, which turns 10.0 into 10, and a form into an object.
 * A service can have such records from before its move. A parser loses files and the last digits of long numbers.
 * @type {(req: http.IncomingMessage, bytes: Buffer, max: number) => string | undefined}
 */
function parsedFingerprint(req, bytes, max) {
  if (boundaryOf(req) || /[\d.]{16}/.test(bytes)) return undefined
  try {
    return fingerprintOf(req, req.url, parseBody(req, bytes, max))
  } catch {
    return undefined // A parser would have refused it.
  }
}

/** @type {(call: any) => string} Nodes log this route, so the values of the parameters in its prefix are replaced. */
function recordedRoute(call) {
  const { req: { method }, prefix, route } = call
  if (!prefix) return `${method} ${route}`
  const template = templateOf(call)
  return template ? `${method} ${template}` : new RequestNames().name(method, prefix).name + route
}

/**
 * @param {unknown} value the result of the option account
 * @param {{ account?: Function }} settings
 * @returns {string | undefined} undefined if all callers share their keys
 */
function requireAccount(value, settings) {
  const account = settings.account && customerOf(value)
  if (settings.account && !account) throw new OncedError('unauthenticated', 'the request does not belong to an account')
  return account
}

/**
 * Returns the fingerprint of a request.
 * @param {http.IncomingMessage} req
 * @param {string} url
 * @param {unknown} body the bytes, or what a parser has made of them
 * @param {boolean} [sortsForm] whether the order of different fields is ignored
 * @returns {string}
 */
function fingerprintOf(req, url, body, sortsForm = false) {
  const [path, query] = splitURL(url)
  let types = headerLines(req, 'content-type')
  const coding = headerLines(req, 'content-encoding')[0]
  const plain = typeof body === 'object' && isPlainJSON(body) && body
  if (!(body instanceof Uint8Array)) { // The boundary of an upload is different in each retry.
    types = types.map(type => type.replace(/;\s*boundary=("[^"]*"|[^;]*)/i, ''))
    body = Buffer.from(typeof body === 'string' ? body : JSON.stringify(body, sortsForm ? sortMembers : null) ?? '')
  }
  return fingerprint({ method: req.method, path, query, types, coding, body, plain, sortsForm })
}

/** @type {(name: string, value: any) => unknown} a replacer for JSON.stringify */
const sortMembers = (_, value) => {
  const isObject = typeof value === 'object' && value !== null && !Array.isArray(value)
  return isObject ? Object.fromEntries(Object.entries(value).sort(byName)) : value
}

module.exports = { identify }
