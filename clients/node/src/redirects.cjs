// Responses that a framework lets its handlers throw.
'use strict'

const { isResponse } = require('./fetched.cjs')

/** The digest of the errors of Next.js, for redirect and for functions such as notFound. */
const nextDigest = /^NEXT_(?:REDIRECT;\w+;(?<location>.*)|HTTP_ERROR_FALLBACK);(?<status>\d+);?$/s

/** @type {(thrown: any) => Response | undefined} */
function thrownResponse(thrown) {
  if (isResponse(thrown)) return thrown
  const isOfSvelteKit = thrown?.constructor?.name === 'Redirect'
  const { status, location } = isOfSvelteKit ? thrown : nextDigest.exec(thrown?.digest)?.groups ?? {}
  return status && new Response(null, {
    status,
    headers: location && { location: location.replace(/[^ -~]+/g, encodeURI) },
  })
}

/**
 * Reports whether a response is a redirect that was not fetched, and that has no outcome of its own.
 * @type {(response?: Response) => boolean}
 */
const isOwnRedirect = response => response?.status.toString()[0] === '3' &&
  !response.url && !response.headers.has('onced-outcome')

/** ThrownRedirect is the result of a function that has thrown a redirect. Each call of once throws it again. */
class ThrownRedirect {
  /**
   * Throws its argument unless that is a redirect. It also throws SvelteKit's, which a later call could not create again.
   * @param {any} thrown
   */
  constructor(thrown) {
    if (!isOwnRedirect(thrownResponse(thrown)) || thrown.location) throw thrown
    this.value = thrown.digest ?? thrown
  }
}

module.exports = { ThrownRedirect, isOwnRedirect, thrownResponse }
