// Checks the types of JavaScript and TypeScript files in strict mode, in the root of the repository:
//
//   node scripts/lint/typecheck.cjs FILE...
//
// It differs from the tsc command in two ways. It reports errors only in the given files, because these may import
// exempt files. And it also looks for imported packages in .packages.
'use strict'

const path = require('node:path')
const ts = require('typescript')

const packages = ['node', 'lint-node', 'site', 'vendure'].map((name) => path.resolve('.packages', name))

/** @type {ts.CompilerOptions} */
const options = {
  strict: true,
  allowJs: true,
  checkJs: true,
  noEmit: true,
  experimentalDecorators: true,
  target: ts.ScriptTarget.ESNext,
  module: ts.ModuleKind.NodeNext,
  types: ['node'],
  typeRoots: packages.map((dir) => path.join(dir, 'node_modules/@types')),
  paths: {
    onced: [path.resolve('clients/node/onced.d.cts')],
    'onced/fetch-once': [path.resolve('clients/node/fetch-once.d.mts')],
  },
}

const host = ts.createCompilerHost(options)

/** @type {NonNullable<ts.CompilerHost['resolveModuleNameLiterals']>} */
const resolveModuleNameLiterals = (literals, importer, _reference, _options, source) =>
  literals.map((literal) => {
    const mode = ts.getModeForUsageLocation(source, literal, options)
    const importers = [importer, ...packages.map((dir) => path.join(dir, 'index.js'))]
    for (const from of literal.text.startsWith('.') ? [importer] : importers) {
      const result = ts.resolveModuleName(literal.text, from, options, host, undefined, undefined, mode)
      if (result.resolvedModule) return result
    }
    return { resolvedModule: undefined }
  })

const files = process.argv.slice(2).map((file) => path.resolve(file))
const program = ts.createProgram(files, options, { ...host, resolveModuleNameLiterals })
const errors = [...program.getOptionsDiagnostics(), ...program.getGlobalDiagnostics()]
for (const file of files) {
  const source = program.getSourceFile(file)
  if (!source) throw new Error(`TypeScript did not read ${file}`)
  errors.push(...program.getSyntacticDiagnostics(source), ...program.getSemanticDiagnostics(source))
}
process.stdout.write(ts.formatDiagnostics(errors, host))
process.exitCode = errors.length > 0 ? 1 : 0
