// What the services for Hono and Next.js share. Their handlers take a Request, and return a Response.
'use strict'

const { createHmac } = require('node:crypto')
const { charge, hasAmount, secret } = require('./common.cjs')

/** Returns the account in a request's token, or undefined. */
function accountOf(request) {
  const [head, claims, signature] = request.headers.get('Authorization')?.replace('Bearer ', '').split('.') ?? []
  const isValid = signature === createHmac('sha256', secret).update(`${head}.${claims}`).digest('base64url')
  return isValid ? JSON.parse(Buffer.from(claims, 'base64url')).sub : undefined
}

const isForm = request => !request.headers.get('Content-Type').includes('json')

/** Returns the JSON or the form that reader has. A repeated field is an array. */
async function bodyOf(request, reader = request) {
  if (!isForm(request)) return reader.json()
  const form = await reader.formData()
  return Object.fromEntries(form.keys().map(name => [name, form.getAll(name).length > 1 ? form.getAll(name) : form.get(name)]))
}

/** Validates a request, and charges. abort throws a status, and later runs a task after the response. */
async function respond(request, { reader, abort, later }) {
  const fields = await bodyOf(request, reader)
  if (!hasAmount(fields, isForm(request))) return Response.json({ error: 'amount must be a number' }, { status: 400 })
  const call = { headers: Object.fromEntries(request.headers), query: Object.fromEntries(new URL(request.url).searchParams) }
  const { status, headers, body, background } = await charge(call, abort, fields.note?.length ?? fields.receipt?.size)
  if (background) later(background)
  if (!body) return new Response(null, { status, headers })
  if (!body.pipe) return Response.json(body, { status, headers })
  return new Response(ReadableStream.from(body).pipeThrough(new TextEncoderStream()), { status, headers })
}

module.exports = { accountOf, bodyOf, respond }
