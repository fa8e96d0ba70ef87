// Pages for browsers.
//
// The Go package errorpage is the reference. An earlier request with the same key may have run, so no page says that
// nothing happened.
'use strict'

const { headerLines } = require('./request.cjs')

/** @type {(req: http.IncomingMessage) => boolean} whether a browser shows the response as a page */
function isNavigation(req) {
  const [mode] = headerLines(req, 'sec-fetch-mode') // Browsers send it only over HTTPS and to localhost.
  return mode ? mode === 'navigate' : /^text\/html,application\/xhtml\+xml/.test(headerLines(req, 'accept')[0])
}

const nextSteps = {
  reload: 'Wait a moment, then reload this page. If your browser asks to send a form again, allow it. Do not start over.',
  checkFirst: 'If you have tried this before, check whether it went through before you start over.',
  contact: 'Do not start over until you have checked your account or contacted us.',
}

/** [code, advice, or both, title, what has happened, next step]. The first match applies, and the last row matches all. */
const pageTexts = [
  ['idempotency_conflict', 'This form was already sent',
    'It was first sent with different details, and that request may have gone through. Your changes were not applied.', nextSteps.contact],
  ['key_expired', 'This form was already sent',
    'That request may have gone through, but its result is no longer available.', nextSteps.contact],
  ['response_not_kept', 'This request was already sent',
    'Your request was processed, but we cannot show its result again.', nextSteps.contact],
  ['guard_already_done', 'This has already been done',
    'An earlier request for the same thing was processed, so we did not process it again.', nextSteps.contact],
  ['guard_in_progress same_key', 'We are still working on an earlier request',
    'It is for the same thing, so this one has to wait.', nextSteps.reload],
  ['guard_outcome_unknown same_key', 'We could not confirm an earlier request yet',
    'It was for the same thing, and may have gone through.', nextSteps.reload],
  ['guard_outcome_unknown', 'We could not confirm an earlier request',
    'It was for the same thing, and may have gone through.', nextSteps.contact],
  ['stop', 'We could not confirm your request', 'It may have gone through.', nextSteps.contact],
  ['outcome_unknown', 'We could not confirm your request yet', 'It may have gone through.', nextSteps.reload],
  ['request_in_progress', 'We are still working on your request', 'It is taking longer than usual.', nextSteps.reload],
  ['same_key', 'Please try again in a moment', 'We cannot complete your request right now.', nextSteps.reload],
  ['unauthenticated', 'Please sign in', 'You are not signed in, or your session has ended.', nextSteps.checkFirst],
  ['request_too_large', 'This form is too large',
    'Go back, and choose smaller files or enter less text.', nextSteps.checkFirst],
  ['', 'We could not accept this request', 'The page that sent it may be out of date.', nextSteps.checkFirst],
]

/** @type {(req: http.IncomingMessage) => string} returns the page that sent a request, or "/"; it never leads to another host */
function backLink(req) {
  const [, host, path] = /^https?:\/\/([^/]+)(\/[\w%?~-][!-~]*)$/.exec(headerLines(req, 'referer')[0]) ?? []
  return ['host', ':authority'].some(name => headerLines(req, name).includes(host)) ? path : '/'
}

/** @type {(error: OncedError, req: http.IncomingMessage) => string} */
function pageOf({ code, retry, detail }, req) {
  const [, title, what, next] = pageTexts.find(([name]) => [code, retry, `${code} ${retry}`, ''].includes(name))
  const entities = { '<': '&lt;', '>': '&gt;', '&': '&amp;', "'": '&#39;', '"': '&#34;' }
  const escape = (/** @type {unknown} */ text) => String(text).replace(/[<>&'"]/g, sign => entities[sign])
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>${title}</title>
<style>
body { font: 1.125rem/1.5 system-ui, sans-serif; max-width: 34rem; margin: 12vh auto; padding: 0 1.25rem; overflow-wrap: anywhere }
h1 { font-size: 1.625rem; line-height: 1.25 }
footer { margin-top: 2.5rem; border-top: 1px solid #8886; font-size: .8125rem; opacity: .7 }
</style>
<main>
<h1>${title}</h1>
<p>${what}</p>
<p>${next}</p>
<p><a href="${escape(backLink(req))}">Back to the website</a></p>
</main>
<footer>
<p>Details for support: <code>${code}</code>: ${escape(detail)}</p>
<p></p>
</footer>
</html>
`
}

module.exports = { isNavigation, pageOf }
