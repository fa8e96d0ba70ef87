// The rules of ESLint. lint.sh sets NODE_PATH, so that require finds the locked packages.
'use strict'

const js = require('@eslint/js')
const globals = require('globals')
const typescript = require('typescript-eslint')

const browser = ['console/static/**', 'docs/site/theme/**']

module.exports = [
  js.configs.recommended,
  ...typescript.configs.recommended.map((config) => ({ ...config, files: ['**/*.{ts,cts,mts,tsx}'] })),
  { files: browser, languageOptions: { globals: globals.browser } },
  { ignores: browser, languageOptions: { globals: globals.node } },
  { files: ['**/*.cts'], rules: { '@typescript-eslint/no-require-imports': ['error', { allowAsImport: true }] } },
]
