// The timeout of a step, or of a call of once.
'use strict'

/**
 * Expires an operation after its timeout. Its signal also checks the clock whenever it is read, because in a process that
 * was frozen, something else can wake the function before the timer fires.
 * @param {import('./operation.cjs').Operation} operation
 * @param {number} timeout
 * @returns {() => void} ends the limit
 */
function limitTime(operation, timeout) {
  const { signal } = operation.reservation()
  const timer = setTimeout(() => operation.expire(), timeout)
  let deadline = performance.now() + timeout
  const end = () => {
    deadline = Infinity
    clearTimeout(timer)
  }
  for (const property of ['aborted', 'throwIfAborted']) {
    Object.defineProperty(signal, property, { get() {
      if (performance.now() >= deadline) {
        end()
        operation.expire()
      }
      return Reflect.get(AbortSignal.prototype, property, signal)
    } })
  }
  return end
}

module.exports = { limitTime }
