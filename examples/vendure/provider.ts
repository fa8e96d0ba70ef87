// The two calls to the payment provider. Replace them with those of yours.

export interface Charge {
  id: string
  /** The code of Vendure's order. */
  order: string
  /** In minor units, as in Vendure. */
  amount: number
  currency: string
  /** Only a charge that has taken no money, and never will, is declined. A partial refund counts as refunded. */
  status: 'succeeded' | 'declined' | 'pending' | 'refunded'
}

/** Charges a card. It returns a decline, and throws an error if the outcome is unknown. It must not retry. */
export async function createCharge(
  request: { order: string; amount: number; currency: string; card: string },
  signal: AbortSignal,
): Promise<Charge> {
  const response = await fetch(`${process.env.PROVIDER_URL}/charges`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify(request),
    signal,
  })
  if (!response.ok && response.status !== 402) throw new Error(`charging a card: status ${response.status}`)
  return await response.json() as Charge
}

/** Returns all charges of an order, or throws an error. If it misses one, the order can be charged twice. */
export async function listCharges(order: string, signal: AbortSignal): Promise<Charge[]> {
  const response = await fetch(`${process.env.PROVIDER_URL}/charges?${new URLSearchParams({ order })}`, { signal })
  if (!response.ok) throw new Error(`listing charges: status ${response.status}`)
  return await response.json() as Charge[]
}
