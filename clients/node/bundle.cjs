// Generates onced.cjs, the single file that has all the code of the package, from the modules in src:
//
//   node clients/node/bundle.cjs
//
// The file has one scope, in which each module follows those that it requires. So no two modules can declare the same
// name, and a module cannot rename what it requires from another one.
'use strict'

const { createHash } = require('node:crypto')
const fs = require('node:fs')
const path = require('node:path')

const command = 'node clients/node/bundle.cjs'
const requires = /^const (\w+|\{[^}]*\}) = require\('([^']+)'\)\n/gm
const exported = /^module\.exports = \{[^}]*\}\n/m
const declarations = /^(?:async function|function|class|const|let) (\w+)/gm

const loader = `// In an edge runtime, no process outlives a request, so nothing could renew a lease or store a late result.
const isEdge = !globalThis.process?.getBuiltinModule || globalThis.navigator?.userAgent === 'Cloudflare-Workers'
if (isEdge || !Map.prototype.getOrInsert) {
  throw new Error('onced: this runtime cannot run the client, which needs Node.js 26, Bun, or Deno; use one of them, ' +
    "or put onced's gateway in front of the service")
}

// A bundle in the format of ES modules has no require.
const loadBuiltin = process.getBuiltinModule`

/** @type {(code: string) => string} */
const withSharedExports = code => `${code}

// A bundler can put several copies of this file into one process. Those with the same hash export the first one, so that
// they share their classes and their state.
module.exports = globalThis[Symbol.for('onced.${createHash('sha256').update(code).digest('hex').slice(0, 16)}')] ??= module.exports
`

/** @type {(pattern: string) => string[]} returns the parts of "{ a, b: c }" */
const namesIn = pattern => pattern.slice(1, -1).split(',').map(name => name.trim()).filter(Boolean)

/**
 * Returns the text of the single file.
 * @param {string} directory contains index.cjs and the modules that it requires
 * @returns {string}
 */
function bundle(directory = path.join(__dirname, 'src')) {
  /** @type {Map<string, string>} the code of each module, in the order of the file */
  const modules = new Map()
  /** @type {Map<string, Set<string>>} what the modules require from each module of Node.js */
  const builtins = new Map()
  /** @type {Map<string, string>} the module that declares each name */
  const owners = new Map()

  /** @type {(name: string, owner: string) => void} */
  const declare = (name, owner) => {
    if ((owners.get(name) ?? owner) !== owner) throw new Error(`${owners.get(name)} and ${owner} both declare ${name}`)
    owners.set(name, owner)
  }

  /** @type {(file: string, importers: string[]) => void} */
  const add = (file, importers) => {
    if (importers.includes(file)) throw new Error(`the modules require each other: ${[...importers, file].join(', ')}`)
    if (modules.has(file)) return
    const text = fs.readFileSync(path.join(directory, file), 'utf8')
    for (const [, pattern, source] of text.matchAll(requires)) {
      if (source.startsWith('node:')) {
        builtins.set(source, (builtins.get(source) ?? new Set()).add(pattern))
        for (const name of pattern[0] === '{' ? namesIn(pattern) : [pattern]) declare(name.replace(/.*: /, ''), source)
      } else if (source.startsWith('./') && /^\{[^:]*$/.test(pattern)) {
        add(source.slice(2), [...importers, file])
      } else {
        throw new Error(`${file} requires ${source} as ${pattern}; expected "node:..." or { names } from "./..."`)
      }
    }
    const code = text.replace(requires, '')
    if (code.includes("require('./") && importers.length > 0) throw new Error(`${file} must require modules at its top`)
    for (const [, name] of code.matchAll(declarations)) declare(name, file)
    modules.set(file, code)
  }

  add('index.cjs', [])
  const [header, footer] = String(modules.get('index.cjs')).split("'use strict'\n")
  modules.delete('index.cjs')
  const imports = [...builtins].sort().flatMap(([source, patterns]) => {
    const members = new Set([...patterns].filter(pattern => pattern[0] === '{').flatMap(namesIn))
    const wholes = [...patterns].filter(pattern => pattern[0] !== '{')
    const merged = members.size > 0 ? [`{ ${[...members].sort().join(', ')} }`] : []
    return [...wholes, ...merged].map(pattern => `const ${pattern} = loadBuiltin('${source}')`)
  })
  const sections = [...modules].map(([file, code]) => {
    const body = code.replace(/^'use strict'\n+/m, '\n').replace(exported, '').trim()
    return `// ---- ${file} `.padEnd(120, '-') + `\n//\n${body}`
  })
  const notice = `// Code generated from clients/node/src by "${command}". DO NOT EDIT.\n//\n`
  return withSharedExports([`${notice}${header}'use strict'`, loader, imports.join('\n'), ...sections, footer.trim()].join('\n\n'))
}

if (require.main === module) fs.writeFileSync(path.join(__dirname, 'onced.cjs'), bundle())

module.exports = { bundle, command }
