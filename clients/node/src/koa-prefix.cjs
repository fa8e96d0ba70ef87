// Keeps @koa/router from skipping the middleware.
//
// Its routes ignore case, but the layers of router.use do not. With the prefix /api, a request for /API/charge reaches the
// handler without passing onced or the authentication. That can be the first request, and a function can hide the
// middleware from its router, so this module corrects the class of the layers before any request arrives.
'use strict'

const { createRequire } = require('node:module')
const { resolve: resolvePath } = require('node:path')
const { isFirstVisit } = require('./watches.cjs')

/** @type {Set<string>} */
const koaImporters = new Set()

/**
 * Corrects the routers that the program and the file that has created a middleware would import.
 * @param {string} [creator] a path, or the URL of an ES module
 */
function correctKoaRouters(creator = '') {
  if (koaImporters.has(creator)) return
  koaImporters.add(creator)
  const extensions = creator.startsWith('file:') ? ['.js', '.mjs'] : ['.js']
  for (const file of [creator, resolvePath(process.argv[1] ?? 'index.js')]) {
    for (const name of ['@koa/router', 'koa-router']) {
      try {
        const load = createRequire(file)
        for (const extension of extensions) {
          const loaded = load(load.resolve(name).replace(/\.js$/, extension))
          correctKoaLayers(new (loaded.default ?? loaded)().use(() => {}))
        }
      } catch {
        // The package is missing, or a bundle hides it. A request that reaches the middleware then shows its router.
      }
    }
  }
}

/** @param {any} router any router of the class */
function correctKoaLayers(router) {
  const layer = router?.stack?.[0] && Object.getPrototypeOf(router.stack[0])
  if (typeof layer?.match !== 'function' || !isFirstVisit(layer)) return
  const { match } = layer
  /** @type {(this: any, path: string) => boolean} */
  layer.match = function (path) {
    if (match.call(this, path)) return true
    const isPrefix = this.methods.length === 0 && this.opts.pathAsRegExp && typeof this.path === 'string'
    return Boolean(isPrefix) && !this.opts.sensitive && new RegExp(`^${this.path}`, 'i').test(path)
  }
}

module.exports = { correctKoaLayers, correctKoaRouters }
