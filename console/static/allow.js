// Asks an operator for a reason, and then lets another key pass the guard of a completed operation.

import {element, plural} from './dom.js';
import {get, keyPath, post} from './api.js';
import {askDecision} from './decision.js';
import {guardedThing, guardsOf} from './guards.js';
import {keyLink} from './records.js';
import {inService, ownerOf, serviceOf} from './services.js';

/** @typedef {import('./guards.js').Operation} Operation */
/** @typedef {import('./guards.js').Guard} Guard */

/**
 * allow opens the form for a record that blocks other keys with the guard. done is called after the record may have changed.
 * @param {Operation} record
 * @param {Guard} guard
 * @param {() => void} done
 */
export function allow(record, guard, done) {
  const {token, tenant} = record;
  const others = element('div', {class: 'others', role: 'status'});
  askDecision({
    records: [record],
    title: ['Allow another operation for ', guardedThing(record, guard), inService(ownerOf(record)), '?'],
    content: [
      element('p', {class: 'warning'}, 'The guard ', element('code', {}, guard.name),
        ' then ignores this key, so one more operation can succeed. ',
        'This does not undo the first one, so a customer may pay twice. You cannot take it back.'),
      record.pays && element('p', {}, 'The lookup of the order must also say unpaid or failed.'),
      others,
    ],
    reason: {label: 'Why is another one needed?', example: 'Refunded as re_123; the customer pays again'},
    offer: () => ({action: 'allowed', label: 'Allow another', style: 'danger'}),
    send: (_, {reason}) => post(keyPath(record, '/allow'), {token, reason}, tenant),
    done,
  });
  otherBlockers(record, guard).then(found => found.length > 0 && others.append(
    element('p', {}, `A new key is still refused because of ${plural(found.length, 'other key')}:`),
    element('ul', {}, found.map(other => element('li', {}, element('a', {href: keyLink(other)}, other.key)))),
  ), error => others.append(element('p', {class: 'hint'}, `Other keys may block too. The search for them failed: ${error.message}`)));
}

/**
 * otherBlockers returns the other records that a guard counts. No guard reaches beyond its service.
 * @param {Operation} record
 * @param {Guard} guard
 */
async function otherBlockers(record, {label, name, across_accounts}) {
  const value = record.labels?.[label];
  if (value === undefined) throw new Error('the value of the label is erased; if you know it, search for it.');
  /** @param {Operation} other */
  const isCounted = other => !other.declined && !other.allowed && keyLink(other) !== keyLink(record) && guardsOf(other).some(
    guard => [name, record.once_per?.name].includes(guard.name) && (other.tenant === record.tenant || guard.across_accounts) &&
      (other.erased_labels !== undefined || other.labels?.[guard.label] === value)); // The search has compared the digests.
  /** @param {Operation} other */
  const hasSameService = other => serviceOf(other.tenant) === serviceOf(record.tenant);
  /** @type {Operation[]} */
  const found = [];
  let cursor;
  do {
    const page = await get('keys', {label_value: value, all_tenants: across_accounts, limit: 1000, cursor}, across_accounts ? undefined : record.tenant);
    found.push(...page.records.filter(hasSameService).filter(isCounted));
    cursor = page.next_cursor;
  } while (cursor);
  return found;
}
