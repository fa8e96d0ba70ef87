import { cookies } from 'next/headers'
import { notFound, permanentRedirect, redirect } from 'next/navigation'
import { NextResponse } from 'next/server'
import { onced } from 'onced'
import { charge } from '../../../shop.js'

function returned(url) {
  const response = NextResponse.redirect(url)
  response.cookies.set('session', 'secret')
  return response
}

const ways = { redirect, permanentRedirect, notFound, returned }

export const POST = onced({ account: () => 'alice' }).wrap(async (request, { params }) => {
  const id = await charge(request.onced.key)
  const jar = await cookies()
  jar.set('charge', id)
  return ways[(await params).way](`http://shop.test/charges/${id};paid`)
})
