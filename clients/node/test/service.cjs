// The service of the shutdown tests. A charge ends when the test sends the message "finish". ON_SIGTERM is what the
// service itself does after a SIGTERM: nothing, close, or exit.
'use strict'

const http = require('node:http')

/** Loads another copy of the middleware, like a package that contains its own. */
function load() {
  return require('./copy.cjs').loadCopy().onced({ account: 'shared', log: { warn() {}, error() {} } })
}

const [protect, protectQuick] = [load(), load()]
const select = req => req.headers['idempotency-key'] === 'quick' ? protectQuick : protect
const server = http.createServer((req, res) => select(req)(req, res, () => {
  if (req.onced.key.startsWith('quick')) return res.end()
  process.on('message', message => {
    if (message === 'finish') res.end('charged')
    if (message === 'throw') throw new Error('failed')
    if (message === 'exit') process.exit(7)
  })
  process.send('started')
  if (req.onced.key === 'throws') throw new Error('failed')
}))
server.listen(0, '127.0.0.1', () => process.send(`http://127.0.0.1:${server.address().port}`))

// With this header, a signal arrives while the response is sent, just before the last operation ends.
server.prependListener('request', (req, res) => {
  const { end } = res
  if (req.headers.signal) res.end = (...args) => process.kill(process.pid, req.headers.signal) && end.apply(res, args)
})

const action = {
  close: () => server.close(() => process.exit(7)),
  exit: () => process.exit(7),
}[process.env.ON_SIGTERM]
if (action) process.once('SIGTERM', action)

// Like the package signal-exit, this listener ends the process only if it is the only one.
process.on('message', message => {
  if (message !== 'listen') return
  process.on('SIGTERM', () => process.listenerCount('SIGTERM') === 1 && process.exit(8))
  process.send('listening')
})
