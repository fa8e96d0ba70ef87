// Runs a mutation of Apollo Server once for each key. The rules for resolvers are in docs/once.md.
import { GraphQLError } from 'graphql'
import { Client, NotExecuted } from 'onced'

/** @typedef {{ account?: string, usedKeys?: Record<string, string | number> }} Context */
/** @typedef {import('graphql').GraphQLFieldResolver<unknown, Context>} Resolver */

const cluster = new Client()

/** @type {Record<string, string>} */
const advice = {
  same_key: 'The result is not known yet. Repeat the call with the same key. A new key could run it twice.',
  stop: 'An earlier call with this key may have taken effect. Do not repeat it, not even with a new key.',
}

/** @type {(code: string, retry: string, message?: string) => GraphQLError} */
const refusal = (code, retry, message = advice[retry]) => new GraphQLError(message, { extensions: { code, retry } })

/**
 * Wraps a resolver. It takes the key from the idempotencyKey argument, and turns onced's errors into GraphQL errors.
 * @type {(resolve: Resolver) => Resolver}
 */
export const once = resolve => async (parent, args, context, info) => {
  const { account, usedKeys } = context
  if (!usedKeys) throw new Error('once requires oncePlugin')
  if (info.path.prev) throw new Error('once requires a top-level field, because it cannot compare the parent')
  if (!account) throw refusal('unauthenticated', 'fix', 'Log in, and repeat the call with the same key.')

  const { idempotencyKey: key, ...request } = args
  if (!key) throw refusal('idempotency_key_invalid', 'fix', 'The key is missing. Pass it in the argument idempotencyKey.')
  const scope = `${info.parentType.name}.${info.fieldName}` // not info.path, which contains the alias
  if ((usedKeys[`${scope} ${key}`] ??= info.path.key) !== info.path.key) {
    throw refusal('idempotency_key_invalid', 'fix', 'An earlier field has this key. Change only the key of this field.')
  }

  let started = false
  try {
    return await cluster.once(key, async () => {
      started = true
      const result = await resolve(parent, args, context, info)
      if (result instanceof Error) throw result // as in GraphQL; stored, it would look like a success
      return result
    }, { account, scope, request, wait: '10s', retention: '720h' })
  } catch (/** @type {any} */ error) { // It can contain the record and its token, so callers get only the code.
    console.error(`${scope}: ${error?.stack ?? error}`)
    const retry = error?.retry === 'same_key' ? 'same_key' : 'stop'
    if (started && !(error instanceof NotExecuted)) throw refusal('outcome_unknown', retry)
    if (error.code === 'idempotency_key_invalid') throw refusal(error.code, 'fix', error.detail)
    if (error.status === 409) throw refusal(error.code, retry)
    throw refusal('unavailable', 'same_key')
  }
}

/** @type {import('@apollo/server').ApolloServerPlugin<Context>} */
export const oncePlugin = {
  async requestDidStart({ contextValue }) {
    const usedKeys = contextValue.usedKeys = {}
    return {
      // Another resolver can fail after the charge, and remove its result from the response.
      async willSendResponse({ response }) {
        if (Object.keys(usedKeys).length === 0 || response.body.kind !== 'single') return
        for (const error of response.body.singleResult.errors ?? []) {
          Object.assign(error, { extensions: { retry: 'same_key', ...error.extensions } })
        }
      },
    }
  },
}
