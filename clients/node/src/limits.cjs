// Time limits and sizes that several modules use, and functions that wait.
'use strict'

const callTimeout = 10_000 // for reserving a key, and for storing a response before the client gets an error
const recordTimeout = 300_000 // for storing the outcome in the background
const cancelTimeout = 60_000 // for canceling a reserve that failed
const maxGrantAge = 1000 // of the last reserve or renew when the operation starts
const navigationWait = 10_000 // the default of wait for a browser, which shows only the response to a second click
const maxDecoded = 64 << 20 // bytes that stored data can have after decompression

const tryTimeout = 5000

const sleep = ms => new Promise(resolve => setTimeout(resolve, ms))

/** Returns the result of a promise, or undefined after ms. */
function within(ms, promise) {
  let timer
  const timeout = new Promise(resolve => { timer = setTimeout(resolve, ms) })
  return Promise.race([promise, timeout]).finally(() => clearTimeout(timer))
}

module.exports = {
  callTimeout, cancelTimeout, maxDecoded, maxGrantAge, navigationWait, recordTimeout, sleep, tryTimeout, within,
}
