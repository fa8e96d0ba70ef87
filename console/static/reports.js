// The cards about unconfirmed orders, routes that only observe, requests that match no route, and refused Redis commands.

import {get} from './api.js';
import {element, number, plural, time} from './dom.js';
import {digestLink} from './records.js';
import {ownerOf, serviceOf} from './services.js';
import {mayChooseTenant} from './session.js';

export const unconfirmedAdvice = 'The handler was interrupted, so the rest of it may not have run. Check the order in your service, and complete or refund it there. ' +
  'Do not delete the key or allow another payment.';

const columns = {
  first: 'First requests',
  replayed: 'Would be replayed',
  running: 'Still running',
  unknown: 'Outcome unknown',
  refused: 'Would be refused',
  guarded: 'Guard would refuse',
  unrecorded: 'Not recorded',
};
const maxRefused = 20;
const duplicates = ['replayed', 'running', 'unknown', 'guarded'];

/**
 * @typedef {{route: string, result: string, count: number}} ObservedCount
 * @typedef {{request: string, count: number}} UnmatchedCount
 * @typedef {{tenant: string, command: string, reason: string, script_sha1?: string, script?: string, count: number, last_at: string}} RefusedCommand
 * @typedef {{id: string, redis?: {refused?: RefusedCommand[]}}} Member
 * @typedef {{tenant: string, key_digest: string, route?: string, since: string}} UnconfirmedOrder
 * @typedef {{count: number, latest?: UnconfirmedOrder[]}} UnconfirmedOrders
 */

/**
 * showReports fills a container with the cards. It keeps them while nothing changes, so that their text can be selected.
 * @param {HTMLElement} container
 * @param {{observed?: ObservedCount[], observing?: string[], unmatched?: UnmatchedCount[], members?: Member[], unconfirmed_orders?: UnconfirmedOrders}} cluster
 */
export function showReports(container, {observed = [], observing = [], unmatched = [], members = [], unconfirmed_orders}) {
  const refused = members.flatMap(({id, redis}) => (redis?.refused ?? []).map(command => ({...command, node: id})));
  const state = JSON.stringify([observed, observing, unmatched, refused, unconfirmed_orders]);
  if (shown.get(container) === state) return;
  shown.set(container, state);
  container.replaceChildren(...unconfirmed_orders ? [unconfirmedCard(unconfirmed_orders)] : [],
    ...observed.length ? [observedCard(observed, observing)] : [], ...unmatched.length ? [unmatchedCard(unmatched)] : [],
    ...refused.length ? [refusedCard(refused)] : []);
}

/** @type {WeakMap<HTMLElement, string>} */
const shown = new WeakMap();

/**
 * @param {ObservedCount[]} observed
 * @param {string[]} observing
 */
function observedCard(observed, observing) {
  /** @type {(results: string[], route?: string) => number} */
  const count = (results, route) => observed
    .filter(o => results.includes(o.result) && (route === undefined || o.route === route))
    .reduce((sum, o) => sum + o.count, 0);
  const unrecorded = count(['unrecorded']);
  return element('section', {class: 'card observed'},
    element('h2', {}, `${plural(count(duplicates), 'duplicate')} reached your service in the last 24 hours`),
    element('p', {}, observing.length ? 'Routes that only observe let every request pass. To stop duplicates, remove mode: observe.' : 'No route observes any longer.',
      unrecorded > 0 && ` ${plural(unrecorded, 'key')} could not be recorded, so a retry can run again even on a route that protects.`),
    table(['Route', ...Object.values(columns)], [...new Set(observed.map(o => o.route))].map(route => [
      [route, ' ', element('small', {}, observing.includes(route) ? 'only observes' : 'no longer observes')],
      ...Object.keys(columns).map(result => number(count([result], route))),
    ])));
}

/** @param {UnconfirmedOrders} orders */
function unconfirmedCard({count, latest}) {
  const links = (latest ?? []).map(order => element('a', {href: digestLink(order, ownerOf(order) && serviceOf(order.tenant))}, order.key_digest));
  if (latest && mayChooseTenant()) showOrderNames(latest, links).catch(() => {}); // The digests remain.
  return element('section', {class: 'card unconfirmed'},
    element('h2', {}, 'Unconfirmed orders'),
    element('p', {}, `Each of these orders is paid. ${unconfirmedAdvice} The warning ends when the record expires.`,
      latest && count > latest.length && ` The table shows the newest ${latest.length} of ${number(count)}. The log of the leader has all of them.`),
    latest && table(['Order', 'Tenant', 'Route', 'Since'], latest.map((order, i) => [links[i], order.tenant, order.route ?? '–', time(order.since)])));
}

/** @type {Map<string, Promise<string | undefined>>} */
const orderNames = new Map();

/**
 * showOrderNames replaces the digests in the links. The status has no names, because it is also for roles that may not read keys.
 * A search for a digest reads all keys of the tenant, so only one runs at a time, and none follows one that gives up.
 * @param {UnconfirmedOrder[]} orders
 * @param {HTMLElement[]} links
 */
async function showOrderNames(orders, links) {
  for (const [i, {tenant, key_digest, since}] of orders.entries()) {
    const id = `${tenant} ${key_digest} ${since}`;
    if (!orderNames.has(id)) {
      orderNames.set(id, get('keys', {digest: key_digest}, tenant).then(({records: [record]}) => record?.labels?.[record.pays?.label], error => {
        orderNames.delete(id);
        throw error;
      }));
    }
    const name = await orderNames.get(id);
    if (!name) return;
    links[i].replaceChildren(element('bdi', {}, name));
  }
}

/** @param {UnmatchedCount[]} unmatched */
function unmatchedCard(unmatched) {
  return element('section', {class: 'card unmatched'},
    element('h2', {}, 'Requests that match no route'),
    element('p', {}, 'These requests had an Idempotency-Key, but nothing protected them. Add a route for each, or correct its match.'),
    table(['Request', 'In the last 24 hours'], unmatched.map(({request, count}) => [request, number(count)])));
}

/** @param {(RefusedCommand & {node: string})[]} refused */
function refusedCard(refused) {
  const rows = refused.sort((a, b) => b.count - a.count).slice(0, maxRefused).map(({command, script, script_sha1, reason, tenant, node, count, last_at}) => [
    [command, script && element('code', {}, script), script_sha1 && element('small', {}, `SHA1 ${script_sha1}`)],
    reason, tenant, node, number(count), time(last_at),
  ]);
  return element('section', {class: 'card refused'},
    element('h2', {}, 'Redis commands that were refused'),
    element('p', {}, 'These commands had no effect. The Redis port stores only idempotency keys and locks. Send the rest to a Redis server, with a separate connection.',
      refused.length > maxRefused && ` The table shows the ${maxRefused} most frequent of ${refused.length}. onced doctor lists all.`),
    table(['Command', 'Reason', 'Tenant', 'Node', 'Count', 'Last time'], rows));
}

/**
 * table returns a table whose first column names the rows.
 * @param {string[]} names
 * @param {unknown[][]} rows
 */
export function table(names, rows) {
  return element('div', {class: 'table'}, element('table', {},
    element('thead', {}, element('tr', {}, names.map(name => element('th', {scope: 'col'}, name)))),
    element('tbody', {}, rows.map(([head, ...cells]) =>
      element('tr', {}, element('th', {scope: 'row'}, head), cells.map((cell, i) => element('td', {'data-label': names[i + 1]}, cell)))))));
}
