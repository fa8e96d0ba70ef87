import { charge, protectOrder } from '../../../../shop.js'

export const POST = protectOrder.wrap(async (request, { params }) => new Response(await charge((await params).order), { status: 201 }))
