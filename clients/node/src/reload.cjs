// Tells a module that runs again, as after a hot reload, from a second registration of a name.
//
// A registration belongs to the innermost module whose top level is on the call stack. Next.js merges and copies
// modules, so its stacks identify none, and it has a weaker rule.
'use strict'

const { Module } = require('node:module')
const { callSites } = require('./callers.cjs')

/**
 * @typedef {object} Origin where and when a name was registered
 * @property {string} [file] of the module
 * @property {unknown} [run] identifies one run of a module that Node.js itself has loaded
 * @property {string} [hash] of the module's code
 * @property {number} [position] in that code
 * @property {boolean} [isPast] The synchronous code around the registration has ended.
 * @property {boolean} isNext
 * @property {string} [steps] in a production build of Next.js, the function's step names, which survive minification
 * @property {object} client
 */

/** @type {(site: NodeJS.CallSite) => boolean} Vite makes a module the body of a new function, which starts in column 2. */
const isModuleBody = site => site.getEnclosingLineNumber?.() === 1 &&
  (site.isEval() ? site.getEnclosingColumnNumber() === 2 : site.getEnclosingColumnNumber() === 1 && !site.getFunctionName())

/** @type {(client: object, fn: unknown) => Origin} */
function originOf(client, fn) {
  const sites = callSites(originOf, Infinity)
  const site = sites.find(isModuleBody)
  const url = site?.getScriptNameOrSourceURL() ?? ''
  const isNext = Boolean(process.env.NEXT_RUNTIME) || sites.some(site => /[\\/]\.next[\\/]/.test(site.getFileName() ?? ''))
  /** @type {Origin} */
  const origin = {
    client, isNext, file: url.replace(/\?.*/, ''), hash: site?.getScriptHash?.(), position: site?.getPosition(),
    run: site?.isEval() ? undefined : /** @type {any} */ (Module)._cache?.[url] ?? url,
    steps: isNext && process.env.NODE_ENV === 'production' ? String(String(fn).match(/(?<=\(["'`])[^"'`$]+(?=["'`],)/g) ?? '') : undefined,
  }
  Promise.resolve().then(() => { origin.isPast = true })
  return origin
}

/** @type {(old: Origin | undefined, next: Origin) => boolean} Older copies of this client note no origin. */
function isRerun(old, next) {
  if (old?.isNext && next.isNext) return next.steps !== '' && old.steps === next.steps && (old.isPast || old.client !== next.client)
  if (!old?.file || old.file !== next.file) return false
  if (next.run) return old.run !== next.run
  return Boolean(old.isPast) && (!next.hash || old.hash !== next.hash || old.position === next.position)
}

module.exports = { isRerun, originOf }
