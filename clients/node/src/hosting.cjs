// Recognizes the processes that should not work in the background.
'use strict'

const cluster = require('node:cluster')

const serverlessVariables = ['AWS_LAMBDA_FUNCTION_NAME', 'VERCEL', 'NETLIFY', 'K_SERVICE', 'FUNCTION_TARGET', 'FUNCTIONS_WORKER_RUNTIME']

/** @returns {boolean} whether the process starts workers, or builds a Next.js application */
function isSupervisor() {
  const { isPrimary, settings } = /** @type {any} */ (cluster) // The first fork fills the settings, which outlast the workers.
  return Boolean(isPrimary && settings.exec) || process.env.NEXT_PHASE === 'phase-production-build'
}

/** @returns {boolean} whether the process has protected a request or a call itself, as unmatched.cjs notes */
function hasProtected() {
  const { calls, servers } = Reflect.get(globalThis, Symbol.for('onced.protection'))
  return calls + servers.size > 0
}

/** Throws a TypeError on a serverless platform, where only the user knows whether the process stays awake. */
function refuseIfServerless() {
  const variable = serverlessVariables.find(name => process.env[name])
  if (!variable) return
  throw new TypeError(`onced: ${variable} is set, so this process may be frozen during a resume, which can then charge twice; give ` +
    'the operation the option resumes: false and resume it in another process, or set resumes: true if this one stays awake')
}

module.exports = { hasProtected, isSupervisor, refuseIfServerless }
