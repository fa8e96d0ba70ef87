// Lists the orders that are paid although their handler was interrupted, and marks them as checked.

import {element, plural} from './dom.js';
import {keyPath, post} from './api.js';
import {askDecision} from './decision.js';
import {age, recordList} from './list.js';
import {keyLink, requestLine} from './records.js';
import {unconfirmedAdvice} from './reports.js';

/** @typedef {import('./guards.js').Operation} Operation */

/**
 * unconfirmedPage returns the page.
 * @param {object} _parameters
 * @param {AbortSignal} signal
 */
export async function unconfirmedPage(_parameters, signal) {
  const title = element('h1');
  const about = element('p', {class: 'hint'}, `Each of these orders is paid. ${unconfirmedAdvice} `,
    'An order stays here until an operator marks it as checked.');
  const list = await recordList({
    paths: ['keys'],
    query: {unconfirmed: true},
    columns: ['Order', 'Customer', 'Request', 'Since'],
    cells,
    waitsSince: paidSince,
    selectAs: orderOf,
    button: ({length}) => ({label: length > 0 ? `Mark ${plural(length, 'order')} as checked…` : 'Select orders to mark them'}),
    decide: markAsChecked,
    loaded: ({length}, hasMore) => {
      const count = length > 0 ? plural(length, 'unconfirmed order') : 'No unconfirmed orders';
      title.textContent = hasMore ? `More than ${count}` : count;
      about.hidden = length === 0;
    },
  }, signal);
  return element('div', {}, title, about, list);
}

/**
 * markAsChecked opens the dialog for unconfirmed orders. done is called after their records may have changed.
 * @param {Operation[]} records
 * @param {() => void} done
 */
export function markAsChecked(records, done) {
  const these = records.length === 1 ? 'this order' : `these ${records.length} orders`;
  askDecision({
    records,
    title: `Have you checked ${these}?`,
    name: record => [element('strong', {}, orderOf(record)), ' ', element('code', {}, record.key)],
    content: [element('p', {}, 'A checked order leaves the list, and its alert ends. This allows no other payment.')],
    reason: {label: 'What did you find or do?', example: 'The order is complete in the shop'},
    offer: (_, left) => ({action: 'checked', label: `Mark ${plural(left.length, 'order')} as checked`, style: 'primary'}),
    send: (record, {reason}) => post(keyPath(record, '/check'), {token: record.token, reason}, record.tenant),
    done,
  });
}

/** @param {Operation} record */
function orderOf({labels, pays, key}) { return labels?.[pays?.label ?? ''] ?? key; }

/** @param {Operation} record */
function paidSince({completed_at = ''}) { return completed_at; }

/**
 * cells returns the row of an order. The tenant is the customer's account, and other labels can name the customer too.
 * @param {Operation} record
 */
function cells(record) {
  const labels = Object.entries(record.labels ?? {}).filter(([name]) => name !== record.pays?.label);
  return [
    [element('a', {href: keyLink(record)}, orderOf(record)), element('small', {}, record.key)],
    [record.tenant, labels.map(([name, value]) => element('small', {class: 'line'}, `${name}=`, element('bdi', {}, value)))],
    requestLine({request: undefined, route: '', ...record}) || '–',
    age(paidSince(record)),
  ];
}
