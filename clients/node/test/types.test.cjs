// Compiles a program against the types, in a project that has installed the files of the package.
'use strict'

const assert = require('node:assert/strict')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { files } = require('../package.json')
const { optional, withPackages } = require('./helper.cjs')

test('a TypeScript program compiles against the published types', { ...withPackages, timeout: 180_000 }, t => {
  const project = fs.mkdtempSync(path.join(os.tmpdir(), 'onced-'))
  t.after(() => fs.rmSync(project, { recursive: true }))
  const installed = path.join(project, 'node_modules/onced')
  fs.mkdirSync(installed, { recursive: true })
  for (const file of ['package.json', ...files.filter(name => /\.[cm][jt]s$/.test(name))]) {
    fs.copyFileSync(path.join(__dirname, '..', file), path.join(installed, file))
  }
  for (const name of ['@types', 'fastify', 'hono']) {
    fs.symlinkSync(path.resolve(process.env.ONCED_NODE_MODULES, name), path.join(project, 'node_modules', name))
  }
  const main = path.join(project, 'program.mts')
  fs.copyFileSync(path.join(__dirname, 'types/program.mts'), main)

  const ts = optional('typescript')
  const program = ts.createProgram([main], {
    strict: true, noEmit: true, module: ts.ModuleKind.NodeNext, target: ts.ScriptTarget.ES2022, lib: ['lib.es2022.d.ts'],
    types: ['node'], typeRoots: [path.join(project, 'node_modules/@types')],
  })
  const own = program.getSourceFiles().filter(({ fileName }) => fileName.includes(path.basename(project)))
  const names = own.map(({ fileName }) => path.basename(fileName))
  assert.ok(['onced.d.cts', 'fetch-once.d.mts'].every(name => names.includes(name)), String(names))
  const problems = own.filter(({ fileName }) => !/node_modules\/(?!onced\/)/.test(fileName))
    .flatMap(file => [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)])
  assert.equal(ts.formatDiagnostics(problems, ts.createCompilerHost({})), '')
})
