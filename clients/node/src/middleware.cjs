// The middleware.
'use strict'

const { adapt, delayShutdown, hasLeft, isProtected, isSafe, needsKey, protectors, routeName } = require('./call.cjs')
const { callersOf } = require('./callers.cjs')
const { OncedError, outcomeUnknown } = require('./errors.cjs')
const { checkGetRoutes } = require('./get-routes.cjs')
const { HeldResponse } = require('./held.cjs')
const { serveHono } = require('./hono.cjs')
const { identify } = require('./identify.cjs')
const { correctKoaLayers, correctKoaRouters } = require('./koa-prefix.cjs')
const { callTimeout, within } = require('./limits.cjs')
const { withMark } = require('./marks.cjs')
const { frames } = require('./nesting.cjs')
const { findWithoutOrder } = require('./no-order.cjs')
const { Observer, observations } = require('./observe.cjs')
const { isNavigation } = require('./pages.cjs')
const { PatternCheck } = require('./patterns.cjs')
const { headerLines, noteArrivals } = require('./request.cjs')
const { answer, markers, misleads, problem, refusal, replay } = require('./responses.cjs')
const { matchRule, warnOfLabels } = require('./rules.cjs')
const { checkNesting, setUp } = require('./setup.cjs')
const { shutdown } = require('./shutdown.cjs')
const { expectNewProperties } = require('./speed.cjs')
const { newOperation } = require('./steps.cjs')
const { UnmatchedCheck } = require('./unmatched.cjs')
const { wrap } = require('./wrapper.cjs')

/** Returns a middleware that runs the next handler once for each idempotency key. */
function onced(options) {
  const { settings, client, close } = setUp(options)
  const { log } = settings
  const observer = settings.mode !== 'protect' && new Observer(client, settings)
  const handle = observer ? call => observer.observe(call) : call => protect(call, client, settings)
  const patterns = new PatternCheck(settings.rules, settings.warnings)
  const checkGetRoute = checkGetRoutes(settings.rules, log)
  const creator = callersOf(onced)[0]?.file
  correctKoaRouters(creator)
  noteArrivals(Boolean(settings.key))
  const unmatched = new UnmatchedCheck(patterns, settings.warnings)
  return Object.assign(oncedMiddleware, {
    wrap: handler => wrap(handler, serve),
    close() {
      unmatched.close()
      return close()
    },
  })

  function oncedMiddleware(request, response, next) {
    if (typeof (next ?? response) !== 'function') {
      throw new TypeError('onced: for a handler that takes a Request, use the method wrap')
    }
    if (request.newResponse) return serveHono(request, response, serve)
    const call = adapt(request, response, next)
    const done = serve(call)
    if (call.framework === 'koa') return done // Other frameworks would take the end of a promise for a call of next.
  }

  function serve(call) {
    Object.assign(call, { middleware: oncedMiddleware, creator, warnings: settings.warnings })
    if (settings.rules.length > 0 && !isSafe(call.req)) call.match = matchRule(call, settings.rules, expectsKey(call, settings))
    if (call.framework === 'koa') correctKoaLayers(call.request.router)
    patterns.note(call)
    unmatched.note(call)
    checkGetRoute(call)
    // The middleware can be used twice. The key of a header does not replace that of a function.
    // A wrapper that gets a Request again is not nested, because that is a retry.
    const isInner = !settings.key && !call.args && call.request.onced
    if (isInner) return passInner(call, settings)
    const mayHaveKey = settings.key || expectsKey(call, settings)
    if (isSafe(call.req) || !mayHaveKey) return pass(call)
    if (!call.isStandard) [call.req, call.res].forEach(expectNewProperties)
    return handle(call)
  }
}

/** @type {(call: { next: Function }) => Promise<unknown>} */
const pass = async call => call.next()

/** Passes a request on that an outer middleware protects. */
async function passInner(call, settings) {
  const outer = protectors.get(call.req) ?? []
  const error = checkNesting(outer, settings, call.match?.rule)
  if (!error && call.match && !outer.some(operation => operation.settings === settings)) {
    warnOfLabels(call.match.rule, settings.log, 'an earlier onced() already protects this request; move them to its option routes')
  }
  if (!error) return call.next()
  answer(call, withMark(refusal(error, call.req, settings.log), 'not-executed'))
}

/** @type {(call: any, settings: { optional: boolean }) => boolean} reports whether a request needs a key, or has one in its header */
const expectsKey = (call, settings) => needsKey(call, settings) || headerLines(call.req, 'idempotency-key').length > 0

/** Refuses a payment whose order the gateway already holds, so that it would wait for itself. */
function refuseSecondPays(call, log) {
  const detail = 'both the gateway and the middleware have pays for this request; remove it from one of them'
  log.error(`onced: ${detail}`)
  answer(call, withMark(problem(new OncedError('unavailable', detail), call.req), 'not-executed'))
}

async function protect(call, client, settings) {
  const pays = call.match?.rule.pays
  if (pays && headerLines(call.req, 'onced-pays').includes(pays.name.trim())) return refuseSecondPays(call, settings.log)
  let operation
  try {
    const id = await identify(call, settings)
    if (!id) return pass(call) // Its errors are not caught here.
    if (isProtected(call.req, id, settings.scope)) return passInner(call, settings)
    operation = newOperation(client, settings, id)
    if (observations.has(call.req)) await observations.get(call.req).stepAside(operation)
    const wait = isNavigation(call.req) ? settings.navigationWait : settings.wait
    if (id.noOrder) return answer(call, await replay(await findWithoutOrder(operation, wait), call.req, settings))
    delayShutdown(call, operation)
    const stored = await operation.reserve(wait)
    if (stored) return answer(call, await replay(stored, call.req, settings))
  } catch (error) {
    return answer(call, refusal(error, call.req, settings.log))
  }
  // In the meantime, other middleware, such as a timeout, may have responded, or the client may have disconnected.
  if (call.res.headersSent || hasLeft(call.req)) return operation.record({ outcome: 'not-executed' })
  return await run(call, operation, settings)
}

/** Step 3: runs the handler. When the handler ends its response, finish takes over. */
async function run(call, operation, settings) {
  const { req, request } = call
  const { log, timeout } = settings
  const giveUp = reason => { // If the handler ends its response after all, that counts.
    const route = call.match?.rule.pattern ?? routeName(call) // The URL can contain a secret.
    log.warn(`onced: the outcome of ${route} with the key ${JSON.stringify(operation.id.key)} is unknown: ${reason}`)
    operation.record({ outcome: 'unknown', reason })
  }
  const timer = setTimeout(() => {
    giveUp(`no response after ${timeout / 1000} seconds`)
    held.expire()
    if (operation.canRecover) operation.expire() // Another attempt can start.
  }, timeout).unref()
  const held = new HeldResponse(call, settings.maxResponse)
  if (settings.steps) held.isStopped = () => operation.stoppedBy
  held.watch.hasOncePer = Boolean(call.match?.rule.oncePer || operation.id.payment) && !settings.steps
  const frame = held.watch.frame = operation.frame
  frame.mayHaveEffect = !settings.steps
  held.onAbort = () => giveUp('the connection was closed before the end of the response')
  held.onEnd = async () => {
    frame.mayHaveEffect = false
    if (frame.lastError?.record?.key === operation.id.key && frame.lastError.code === 'idempotency_conflict') {
      log.warn('onced: a handler has called onced with the key of its own request; take the middleware off this route')
    }
    clearTimeout(timer)
    shutdown.begin(held)
    try {
      await finish(call, held, operation, settings)
    } catch (error) {
      log.error('onced: sending a response failed:', error)
    } finally {
      shutdown.end(held)
    }
  }
  req.headers['idempotency-key'] = operation.id.key // without quotes, so that handlers see one form of the key
  request.onced = operation.reservation()
  protectors.set(req, [...protectors.get(req) ?? [], operation])
  try {
    return await frames.run(frame, () => held.watch.run())
  } catch (error) {
    // Only Koa responds to an error that arrives here.
    if (call.framework !== 'koa' && !held.isComplete) giveUp('the handler threw an error')
    throw error
  }
}

/** Steps 4 and 5: stores the outcome, and then sends the response. */
async function finish(call, held, operation, settings) {
  if (held.isEventStream) await new Promise(resolve => setImmediate(resolve)) // see Watch.fail
  const stop = settings.steps && await operation.endSteps(settings.timeout)
  const { status } = held
  // With steps, their records say whether anything happened before the handler threw the refusal of a guard.
  const postponed = settings.steps && held.outcome === 'unknown' && held.watch.refusal
  const outcome = postponed ? 'not-executed' : held.outcome
  const advice = held.watch.hidesError(status) ? ' after an error; if nothing has happened, set Onced-Outcome: declined' : ''
  const reason = held.isBrokenOff ? 'the event stream broke off' : `the handler responded with status ${status}${advice}`
  const verified = settings.lookup && held.mayHideEffect && await settings.lookup.verifyRelease(operation)
  const result = await within(callTimeout, operation.record(verified || { outcome, reason, response: held.stored(settings) }))
  const { mayHaveRunBefore } = operation
  if (stop) {
    held.replace(problem(stop.problem, call.req, markers(false)))
  } else if (postponed) {
    held.replace(problem(mayHaveRunBefore ? outcomeUnknown(true) : postponed, call.req))
  } else if (result?.other) {
    held.replace(await replay(result.other, call.req, settings))
  } else if (misleads(status, outcome, mayHaveRunBefore) || outcome === 'executed' && !result?.recorded) {
    held.replace(problem(outcomeUnknown(operation.canChange(result)), call.req, markers(false)))
  } else {
    held.send(markers(false, verified ? undefined : result?.expires_at))
  }
  const sending = held.sent()
  if (sending) await within(settings.timeout, sending) // A client that does not read must not prevent a shutdown.
}

module.exports = { onced }
