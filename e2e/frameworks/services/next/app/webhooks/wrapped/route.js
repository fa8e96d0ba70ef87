import { charge, eventOf, protectEvent } from '../../../shop.js'

export const POST = protectEvent.wrap(async request => new Response(await charge((await eventOf(request)).id)))
