// Describes the labels and guards of a record, and what they mean for other keys.

import {element} from './dom.js';

/**
 * @typedef {{label: string, name: string, across_accounts?: boolean}} Guard
 * @typedef {import('./history.js').KeyRecord & {labels?: Record<string, string>, erased_labels?: Record<string, string>, erased_at?: string,
 *   once_per?: Guard, one_at_a_time?: Guard, declined?: boolean, pays?: {label: string, name: string, proof?: boolean},
 *   step?: object, completed_at?: string, expires_at?: string, tombstone_until?: string, may_run_until?: string,
 *   allowed?: boolean, blocks?: boolean, would_refuse?: string, repeats?: import('./history.js').ID & {text: string}, token?: number,
 *   route?: string, request?: string, created_at?: string, result?: string, unconfirmed?: boolean, response_status?: number,
 *   earlier_attempts?: import('./story.js').Sentence[]}} Operation
 */

/**
 * labelLinks returns a link to the search for each label of a record. An erased one has only its name.
 * @param {Operation} record
 */
export function labelLinks({labels = {}, erased_labels}) {
  if (erased_labels) return Object.keys(erased_labels).map(name => element('span', {class: 'label'}, `${name} (erased)`));
  return Object.entries(labels).map(([name, value]) =>
    element('a', {class: 'label', href: `#key?${new URLSearchParams({key: `${name}=${value}`})}`}, `${name}=`, element('bdi', {}, value)));
}

/**
 * guardedThing returns what a guard of a record protects, such as "order A-1042".
 * @param {Operation} record
 * @param {Guard} guard
 */
export function guardedThing({labels = {}}, {label}) { return [`${label} `, element('bdi', {}, labels[label] ?? '(erased)')]; }

/** @param {Operation} record */
export function hasEnded({state}) { return state === 'completed' || state === 'expired'; }

/**
 * guardsOf returns the guards of a record, the strictest first. A failed payment no longer has that of its order.
 * @param {Operation} record
 * @returns {Guard[]}
 */
export function guardsOf({pays, order_status, once_per, one_at_a_time}) {
  const order = pays && order_status !== 'failed' ? {label: pays.label, name: `pays:${pays.name}`, across_accounts: true} : undefined;
  return [order, once_per, one_at_a_time].filter(guard => guard !== undefined);
}

/**
 * followsOrder reports whether the lookup of its order can settle an unknown record.
 * @param {Operation} record
 */
export function followsOrder({pays, imported, erased_at, steps}) { return Boolean(pays) && !imported && !erased_at && !steps; }

/**
 * subjectCard returns the card with the labels and guards of a record, or false if it has none.
 * @param {Operation} record
 */
export function subjectCard(record) {
  /** @type {(name: string, ...value: unknown[]) => HTMLElement} */
  const fact = (name, ...value) => element('div', {}, element('dt', {}, name), element('dd', {}, value));
  /** @type {(kind: string, guard?: Guard) => HTMLElement | undefined} */
  const guardFact = (kind, guard) => guard && fact(kind, guard.label, guard.across_accounts && ', across accounts', ', under the name ', element('code', {}, guard.name));
  return (record.labels ?? record.erased_labels) !== undefined && element('section', {class: 'card subject'}, element('h2', {}, 'Labels and guards'), element('dl', {class: 'facts'},
    fact('Labels', labelLinks(record)), guardFact('Once per', record.once_per), guardFact('One at a time', record.one_at_a_time),
    guardFact(record.pays?.proof ? 'Pays, with proof' : 'Pays, without proof', record.pays)));
}

/**
 * settlingEffect returns what it means for other keys if an operator settles these records. It is empty if none has a guard.
 * @param {Operation[]} records
 * @param {boolean} happened
 * @returns {unknown[]}
 */
export function settlingEffect(records, happened) {
  const guarded = records.filter(record => guardsOf(record).length > 0), [first] = guarded;
  const guard = first && guardsOf(first)[0];
  if (!guard) return [];
  const keys = records.length === 1 ? ['new keys for ', guardedThing(first, guard)] : 'new keys with the same labels';
  const it = records.length === 1 ? 'This key' : 'Each key that has a guard';
  const lasting = guarded.filter(record => record.once_per ?? record.pays);
  if (!happened || lasting.length === 0) return [`${it} then no longer blocks `, keys, '.'];
  const hasStatus = lasting.some(record => !record.operation && !record.step); // The others get only a result.
  return [`${it} `, lasting.length === guarded.length ? '' : 'of the kind once_per or pays ', 'then keeps blocking ', keys,
    '.', hasStatus && ' But a 4xx status other than 408 can count as a decline, which lets a new key run.'];
}
