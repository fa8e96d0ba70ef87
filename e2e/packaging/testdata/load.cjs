// Loads both modules of the installed package in both ways, and prints the package's license.
const assert = require('node:assert/strict')

async function main() {
  const imported = await import('onced')
  for (const name of ['onced', 'Client', 'OncedError', 'NotExecuted']) {
    assert.equal(typeof imported[name], 'function', name)
  }
  for (const [name, value] of Object.entries(require('onced'))) assert.equal(imported[name], value, name)

  const { fetchOnce } = await import('onced/fetch-once')
  assert.equal(typeof fetchOnce, 'function')
  assert.equal(require('onced/fetch-once').fetchOnce, fetchOnce)

  console.log(require('./node_modules/onced/package.json').license)
}

main()
