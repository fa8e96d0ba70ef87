// Lets onced.cjs load the modules of Node.js in a bundle without require, if process.getBuiltinModule is missing too,
// as it is before Node.js 20.16 and 22.3. This is a file of its own because it must run before onced.cjs.
import Module from 'node:module'

Reflect.set(globalThis, Symbol.for('onced.Module'), Module)
