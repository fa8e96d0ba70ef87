// A mock of Stripe's PaymentIntents. It has these rules from Stripe's documentation, and was never compared with Stripe:
//
//   - An idempotency key repeats its first result, also a decline, and is refused with other parameters.
//   - A PaymentIntent makes at most one charge. After a decline, it can be confirmed again.
//   - A PaymentIntent that has succeeded or is canceled can be neither confirmed nor canceled.
//   - A 3-D Secure check stays open until the customer ends it, or the PaymentIntent is canceled.
import { text } from 'node:stream/consumers'

const failure = (status, type, code) => [status, { error: { type, code, message: code } }]
const invalid = code => failure(400, 'invalid_request_error', code)
const isOpen = intent => intent.status.startsWith('requires_')

export class StripeMock {
  intents = []
  /** The status after a confirmation with each payment method. */
  cards = { pm_visa: 'succeeded', pm_empty: 'requires_payment_method', pm_check: 'requires_action', pm_slow: 'processing' }
  /** Each hook runs once, at a point such as "before confirm" or "after create". It can return "drop" to close the connection. */
  hooks = {}
  #results = new Map()

  /** Pays in the customer's browser, with the client secret, if that is still possible. */
  finish(intent) {
    if (isOpen(intent)) intent.status = 'succeeded'
  }

  async serve(req, res) {
    const [, id, call = id ? 'retrieve' : 'create'] = /^\/v1\/payment_intents(?:\/(\w+)(?:\/(confirm|cancel))?)?$/.exec(req.url)
    const [body, key] = [await text(req), req.headers['idempotency-key']]
    if (await this.#hook(`before ${call}`) === 'drop') return res.destroy()
    const request = `${req.url} ${body}`
    const first = this.#results.get(key) ?? { request, result: structuredClone(this.#run(call, id, new URLSearchParams(body))) }
    if (key) this.#results.set(key, first)
    const [status, json] = first.request === request ? first.result : failure(400, 'idempotency_error')
    if (await this.#hook(`after ${call}`) === 'drop') return res.destroy()
    res.writeHead(status, { 'Content-Type': 'application/json' }).end(JSON.stringify(json))
  }

  #hook(point) {
    const hook = this.hooks[point]
    delete this.hooks[point]
    return hook?.()
  }

  #run(call, id, form) {
    if (call === 'create') {
      id = `pi_${this.intents.length + 1}`
      this.intents.push({
        id, client_secret: `${id}_secret`, status: 'requires_payment_method', created: Math.floor(Date.now() / 1000),
        amount: Number(form.get('amount')), metadata: { order: form.get('metadata[order]'), onced_key: form.get('metadata[onced_key]') },
      })
    }
    const intent = this.intents.find(one => one.id === id)
    if (!intent) return failure(404, 'invalid_request_error', 'resource_missing')
    if (call === 'create' || call === 'retrieve') return [200, intent]
    if (!isOpen(intent)) return invalid('payment_intent_unexpected_state')
    const status = call === 'cancel' ? 'canceled' : this.cards[form.get('payment_method')]
    if (!status) return invalid('resource_missing')
    intent.status = status
    return status === 'requires_payment_method' ? failure(402, 'card_error', 'card_declined') : [200, intent]
  }
}
