// Lets server.close() wait for named operations, which belong to no server. It does so only after SIGTERM or SIGINT,
// because a server that closes at another time may have nothing to do with them.
'use strict'

const diagnostics = require('node:diagnostics_channel')
const net = require('node:net')
const { beforeClose, shutdown } = require('./shutdown.cjs')

/** @type {Set<net.Server>} The servers of a cluster's worker are not among its handles, so channels reveal them. */
const seenServers = new Set()
const serverChannels = ['tracing:net.server.listen:asyncEnd', 'http.server.request.start'].map(name => diagnostics.channel(name))
let seesServers = false

/** @param {any} message */
function noteServer({ server }) {
  if (!seenServers.has(server)) seenServers.add(server.once('close', () => seenServers.delete(server)))
}

/** @param {() => Promise<void>} drain precedes the 'close' event of each server that is open when the signal arrives */
function delayServers(drain) {
  if (!seesServers) for (const channel of serverChannels) channel.subscribe(noteServer)
  seesServers = true
  shutdown.onHandledSignal?.(() => {
    for (const server of new Set([...seenServers, .../** @type {any} */ (process)._getActiveHandles?.() ?? []])) {
      if (server instanceof net.Server) beforeClose(server, drain)
    }
  })
}

module.exports = { delayServers }
