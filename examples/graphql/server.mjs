// A GraphQL server whose mutation charges a card once for each key.
import { ApolloServer } from '@apollo/server'
import { expressMiddleware } from '@as-integrations/express5'
import express from 'express'
import { once, oncePlugin } from './once.mjs'
import { chargeCard, users } from './shop.mjs'

const typeDefs = `
  type Query { ready: Boolean }
  type Mutation { charge(idempotencyKey: String!, card: String!, amount: Int!, currency: String! = "eur"): Payment }
  union Payment = Charge | Decline
  type Charge { id: ID!, amount: Int! }
  type Decline { reason: String! }
`
const resolvers = {
  Mutation: {
    charge: once(async (_, { card, amount, currency }) => {
      try {
        return { __typename: 'Charge', id: await chargeCard(card, amount, currency), amount }
      } catch (/** @type {any} */ error) {
        if (error.code !== 'card_declined') throw error // The card may have been charged.
        return { __typename: 'Decline', reason: error.message }
      }
    }),
  },
}

const server = new ApolloServer({ typeDefs, resolvers, plugins: [oncePlugin] })
await server.start()

/** @type {(call: { req: express.Request }) => Promise<import('./once.mjs').Context>} */
const context = async ({ req }) => ({ account: users.get(req.get('Authorization')?.replace('Bearer ', '') ?? '') })
express().use('/graphql', express.json(), expressMiddleware(server, { context })).listen(process.env.PORT || 3000)
