// The routes that every framework has. Their handlers are outside the bundle, but the client is inside.
import 'onced'
import { after } from 'next/server'

let routes

function createRoutes() {
  const load = process.getBuiltinModule('node:module').createRequire(`${process.env.CLIENTS}/../e2e/frameworks/services/node/`)
  const { protect, protectByID } = load('./common.cjs')
  const { accountOf, bodyOf, respond } = load('./standard.cjs')
  const abort = status => {
    throw new Response('aborted', { status })
  }
  const handler = request => respond(request, { abort, later: after })
  const byID = protectByID(bodyOf).wrap(handler)
  return {
    'id/parsed': byID,
    'id/unparsed': byID,
    'id/optional': protectByID(bodyOf, true).wrap(handler),
    late: protect().wrap(request => accountOf(request) ? handler(request) : new Response(null, { status: 401 })),
    other: protect(accountOf).wrap(handler),
  }
}

export async function POST(request, context) {
  routes ??= createRoutes()
  const { path } = await context.params
  return (routes[path.join('/')] ?? routes.other)(request, context).catch(error => {
    if (!error.statusCode) throw error
    return new Response(error.message, { status: error.statusCode })
  })
}
