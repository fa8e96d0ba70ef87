// Responses that a framework lets its handlers throw.
'use strict'

const { isResponse } = require('./fetched.cjs')

/** The digest of the errors of Next.js, for redirect and for functions such as notFound. */
const nextDigest = /^NEXT_(?:REDIRECT;\w+;(?<location>.*)|HTTP_ERROR_FALLBACK);(?<status>\d+);?$/s

/** @type {(thrown: any) => Response | undefined} SvelteKit throws a redirect as a status and a location. */
function thrownResponse(thrown) {
  if (isResponse(thrown)) return thrown
  const { status, location } = thrown?.location ? thrown : nextDigest.exec(thrown?.digest)?.groups ?? {}
  if (!(status >= 300 && status < 500)) return undefined
  return new Response(null, { status, headers: location && { location: location.replace(/[^ -~]+/g, encodeURI) } })
}

/** @type {(response?: Response) => boolean} That of another service says nothing about the caller's work. */
const isOwnRedirect = response => response?.status.toString()[0] === '3' && !response.url

/** ThrownRedirect is the result of a function that has thrown a redirect. Each call of once throws it again. */
class ThrownRedirect {
  /** @param {any} thrown is thrown unless it is a redirect that can be rebuilt from a Response or a digest */
  constructor(thrown) {
    if (!isOwnRedirect(thrownResponse(thrown)) || thrown.location) throw thrown
    this.value = thrown.digest ?? thrown
  }
}

module.exports = { ThrownRedirect, isOwnRedirect, thrownResponse }
