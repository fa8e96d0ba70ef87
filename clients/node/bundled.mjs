// The entry point for bundlers, which select it with the condition "module". Node.js itself loads onced.cjs.
export { default, onced, Client, MemoryClient, OncedError, NotExecuted, errorResponse } from './onced.cjs'
