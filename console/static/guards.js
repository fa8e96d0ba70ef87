// Describes the labels and guards of a record, and what they mean for other keys.

import {element} from './dom.js';

/**
 * @typedef {{label: string, name: string, across_accounts?: boolean}} Guard
 * @typedef {import('./history.js').KeyRecord & {labels?: Record<string, string>, erased_labels?: Record<string, string>, erased_at?: string,
 *   once_per?: Guard, one_at_a_time?: Guard, declined?: boolean,
 *   allowed?: boolean, blocks?: boolean, would_refuse?: string, repeats?: import('./history.js').ID & {text: string}, token?: number,
 *   route?: string, request?: string, created_at?: string, response?: {status: number}}} Operation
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

/** @type {Record<string, string>} */
const obstacles = {
  guard_in_progress: 'was still running', guard_outcome_unknown: 'had an unknown outcome', guard_already_done: 'had already completed',
};

/**
 * standing returns sentences that say how the guards treat a record.
 * @param {Operation} record
 */
export function standing(record) {
  const {once_per, one_at_a_time, blocks, declined, allowed, would_refuse} = record, guard = once_per ?? one_at_a_time;
  /** @type {(title: string, ...rest: unknown[]) => unknown[]} */
  const sentence = (title, ...rest) => [element('strong', {}, title), ' ', rest];
  if (!guard) return declined ? [sentence('It was declined,', 'so it had no effect.')] : [];
  const keys = ['new keys for ', guardedThing(record, guard)];
  const until = hasEnded(record) ? '' : record.state === 'unknown' ? ' while its outcome is unknown' : ' while it is running';
  return [
    blocks && sentence('It blocks', keys, until, '.'),
    declined && sentence('It was declined,', 'so it does not block ', keys, '.'),
    allowed && sentence('An operator allowed another,', 'so it no longer blocks ', keys, '.'),
    would_refuse && sentence('A guard would have refused it,', `because another key ${obstacles[would_refuse] ?? 'blocked it'}. It ran anyway.`),
  ].filter(Boolean);
}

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
    fact('Labels', labelLinks(record)), guardFact('Once per', record.once_per), guardFact('One at a time', record.one_at_a_time)));
}

/**
 * settlingEffect returns what it means for other keys if an operator settles these records. It is empty if none has a guard.
 * @param {Operation[]} records
 * @param {boolean} happened
 * @returns {unknown[]}
 */
export function settlingEffect(records, happened) {
  const guarded = records.filter(record => record.once_per ?? record.one_at_a_time), [first] = guarded;
  const guard = first?.once_per ?? first?.one_at_a_time;
  if (!guard) return [];
  const keys = records.length === 1 ? ['new keys for ', guardedThing(first, guard)] : 'new keys with the same labels';
  const it = records.length === 1 ? 'This key' : 'Each key that has a guard';
  if (!happened || !guarded.some(record => record.once_per)) return [`${it} then no longer blocks `, keys, '.'];
  return [`${it} `, guarded.every(record => record.once_per) ? '' : 'of the kind once_per ', 'then keeps blocking ', keys,
    '. But a 4xx status other than 408 can count as a decline, which lets a new key run.'];
}
