// Turns what the middleware writes to a response of node:http into a standard Response.
'use strict'

const { ServerResponse } = require('node:http')
const { PassThrough, Readable, finished } = require('node:stream')
const { shutdown } = require('./shutdown.cjs')

const sendTime = 500 // for the framework to send the last response before a signal ends the process

class Outgoing extends ServerResponse {
  /** @type {PromiseWithResolvers<Response>} */
  result = Promise.withResolvers()
  /** @type {PassThrough | undefined} the body, if it is sent before its end */
  #stream
  #isLate = shutdown.isStopping() // Refusals must not prolong a shutdown.

  /** @type {(status: number) => any} */
  writeHead(status) {
    this.status = Math.min(status, 599) // A fetched Response can have one that its constructor refuses.
  }

  flushHeaders() {
    this.#stream = new PassThrough().on('drain', () => this.emit('drain'))
    this.#respond(Readable.toWeb(this.#stream))
    // A framework need not cancel the body of a client that has left.
    finished(this.#stream, { signal: this.req.signal }, () => this.#close())
  }

  /** @type {(chunk: Uint8Array) => any} */
  write(chunk) {
    return this.#stream?.write(chunk)
  }

  /** @type {(body?: any) => any} */
  end(body) {
    if (this.#stream) this.#stream.end(body)
    else this.#respond(body?.length ? body : null)
    this.destroyed = true // so that the middleware does not wait until it is sent
    this.emit('finish')
    if (this.#isLate || !shutdown.isStopping()) return
    shutdown.begin(this)
    setTimeout(shutdown.end, sendTime, this)
  }

  /** @type {(error?: Error) => any} */
  destroy(error) {
    this.result.reject(error)
    this.#close(error)
  }

  /** @param {Error} [error] */
  #close(error) {
    this.#stream?.destroy(error)
    this.destroyed = true
    this.emit('close')
    this.emit('drain')
  }

  /** @param {any} body */
  #respond(body) {
    /** @type {any[]} */
    const headers = Object.entries(this.getHeaders()).flatMap(([name, values]) => [values].flat().map(value => [name, value]))
    this.result.resolve(new Response(body, { status: this.status, headers }))
  }
}

module.exports = { Outgoing }
