// Time limits and sizes that several modules use, and functions that wait.
'use strict'

const callTimeout = 10_000 // for reserving a key, and for storing a response before the client gets an error
const recordTimeout = 300_000 // for storing the outcome in the background
const cancelTimeout = 60_000 // for canceling a reserve that failed
const maxGrantAge = 1000 // of the last reserve or renew when the operation starts
const navigationWait = 10_000 // the default of wait for a browser, which shows only the response to a second click
const maxDecoded = 64 << 20 // bytes that stored data can have after decompression
const maxRemembered = 10_000 // values in a set that would otherwise grow forever

const tryTimeout = 5000

/** @type {(timeout: number) => number} returns the time limit that a node gives the lookup of an operation */
const lookupTime = timeout => Math.min(Math.max(timeout, 1000), 10_000)

/** Waits for ms. A timer in the background does not keep the process alive. */
const sleep = (ms, isBackground = false) => new Promise(resolve => {
  const timer = setTimeout(resolve, ms)
  if (isBackground) timer.unref()
})

/** Returns the result of a promise, or undefined after ms. */
function within(ms, promise, isBackground = false) {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, ms)
    if (isBackground) timer.unref()
    const after = settle => value => {
      clearTimeout(timer)
      settle(value)
    }
    Promise.resolve(promise).then(after(resolve), after(reject))
  })
}

/** @type {(set: Set<string>, value: string) => void} adds a value, and drops the oldest one if the set is full */
function addBounded(set, value) {
  if (set.add(value).size > maxRemembered) set.delete(set.values().next().value)
}

module.exports = {
  addBounded, callTimeout, cancelTimeout, lookupTime, maxDecoded, maxGrantAge, navigationWait, recordTimeout, sleep,
  tryTimeout, within,
}
