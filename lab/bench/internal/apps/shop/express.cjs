// The benchmark's application in Express. shop.go describes its routes and its variables.
'use strict'

const { createHash } = require('node:crypto')
const express = require('express')

const RETENTION_SECONDS = 600

/** @returns {express.RequestHandler} */
function redisMiddleware() {
  const { Redis } = require('ioredis')
  const redis = new Redis(String(process.env.REDIS_URL))
  return async (req, res, next) => {
    const key = `${req.get('X-Account')}:${req.get('Idempotency-Key')}`
    const fingerprint = createHash('sha256').update(JSON.stringify(req.body)).digest('hex')
    const reserved = await redis.set(key, fingerprint, 'EX', RETENTION_SECONDS, 'NX')
    if (!reserved) {
      res.sendStatus(409)
      return
    }
    const { json } = res
    res.json = (body) => {
      const record = JSON.stringify({ fingerprint, body })
      redis.set(key, record, 'EX', RETENTION_SECONDS).then(() => json.call(res, body), next)
      return res
    }
    next()
  }
}

/** @returns {express.RequestHandler} */
function oncedMiddleware() {
  /** @type {typeof import('onced')} */
  const { onced } = require(String(process.env.NODE_CLIENT))
  return onced({ account: (req) => req.get('X-Account'), wait: '30s' })
}

const protection = []
if (process.env.PROTECTION === 'redis') protection.push(redisMiddleware())
if (process.env.PROTECTION === 'onced') protection.push(oncedMiddleware())

const app = express()
app.use(express.json())

let charges = 0
app.post('/charge', ...protection, (req, res) => {
  charges += 1
  res.status(201).json({ amount: req.body.amount, note: 'x'.repeat(280) })
})

const packages = ['express', 'ioredis'].map((name) => `${name} ${require(`${name}/package.json`).version}`)
app.get('/status', (_req, res) => {
  res.json({ charges, pid: process.pid, versions: [`Node.js ${process.versions.node}`, ...packages] })
})

app.listen(Number(process.env.PORT), '127.0.0.1')
