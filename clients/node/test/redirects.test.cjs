// Tests redirects that the function of once throws. console/browsertest runs a server action in Next.js.
'use strict'

const assert = require('node:assert/strict')
const { after, before, test } = require('node:test')
const { Client } = require('../onced.cjs')
const { listen, optional, startNode, withPackages } = require('./helper.cjs')

let node, client
before(async () => {
  node = await startNode()
  client = new Client({ nodes: node.url })
})
after(() => client.close().then(node.stop))

test('each call throws the redirect of Next.js, which is no decline', withPackages, async () => {
  const { redirect } = optional('next/navigation')
  const { getURLFromRedirectError } = optional('next/dist/client/components/redirect')
  const options = { labels: { order: 7 }, declined: result => !result.isPaid }
  for (const fn of [() => client.once('inner', () => redirect('/東京;7')), assert.fail]) {
    await assert.rejects(client.once('outer', fn, options), error => getURLFromRedirectError(error) === '/東京;7')
  }
  assert.ok(!(await client.get('outer')).declined)
})

test('each call throws a Response that redirects, and only the first has its cookies', async () => {
  const response = new Response(null, { status: 302, headers: { Location: '/done', 'Set-Cookie': 'a=1' } })
  for (const [fn, cookie] of [[() => Promise.reject(response), 'a=1'], [assert.fail, null]]) {
    const { status, headers } = await client.once('response', fn).then(assert.fail, thrown => thrown)
    assert.deepEqual([status, headers.get('Location'), headers.get('Set-Cookie')], [302, '/done', cookie])
  }
})

test('the cookies of a NextResponse are not stored', withPackages, async () => {
  const response = optional('next/server').NextResponse.json({})
  response.cookies.set('session', 'secret')
  await client.once('cookies', () => response)
  assert.doesNotMatch(JSON.stringify(await client.get('cookies')), /secret/)
})

test('anything else that is thrown leaves an unknown outcome', withPackages, async t => {
  const provider = await listen((_, res) => res.writeHead(302, { Location: '/login' }).end(), t)
  for (const [key, fn] of Object.entries({
    notFound: optional('next/navigation').notFound,
    refusal: () => Promise.reject(new Response(null, { status: 402 })),
    fetched: async () => { throw await fetch(provider.url, { redirect: 'manual' }) },
    reported: () => Promise.reject(new Response(null, { status: 303, headers: { 'Onced-Outcome': 'unknown' } })),
    svelteKit: () => Promise.reject(new class Redirect { status = 303; location = '/done' }()), // Only SvelteKit can create one.
  })) {
    await assert.rejects(client.once(key, fn))
    assert.equal((await client.get(key)).state, 'unknown', key)
  }
})
