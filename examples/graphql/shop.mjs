// Stands in for your authentication and your payment provider.
export const users = new Map([['alice-token', 'alice']])

let charges = 0

/** @type {(card: string, amount: number, currency: string) => Promise<string>} */
export async function chargeCard(card) {
  if (card === 'pm_empty') throw Object.assign(new Error('The card was declined.'), { code: 'card_declined' })
  return `ch_${++charges}`
}
