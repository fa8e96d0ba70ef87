// The cards about unconfirmed orders, routes that only observe, requests that match no route, and refused Redis commands.

import {element, number, plural, replaceIfChanged, time} from './dom.js';
import {mayReadDecisions} from './session.js';

export const unconfirmedAdvice = 'The handler was interrupted, so the rest of it may not have run. ' +
  'Check the order in your service, and complete or refund it there. Do not delete the key or allow another payment.';

/** unconfirmedLink returns the address of the list, or false if the token may not read it. */
export function unconfirmedLink() { return mayReadDecisions() && '#unconfirmed'; }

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
 */

/**
 * showReports fills a container with the cards. It keeps them while nothing changes, so that their text can be selected.
 * @param {HTMLElement} container
 * @param {{observed?: ObservedCount[], observing?: string[], unmatched?: UnmatchedCount[], members?: Member[], unconfirmed_orders?: {count: number}}} cluster
 */
export function showReports(container, {observed = [], observing = [], unmatched = [], members = [], unconfirmed_orders}) {
  const refused = members.flatMap(({id, redis}) => (redis?.refused ?? []).map(command => ({...command, node: id})));
  replaceIfChanged(container,
    unconfirmed_orders && unconfirmedCard(unconfirmed_orders.count),
    observed.length > 0 && observedCard(observed, observing),
    unmatched.length > 0 && unmatchedCard(unmatched),
    refused.length > 0 && refusedCard(refused));
}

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

/** @param {number} count */
function unconfirmedCard(count) {
  const href = unconfirmedLink();
  return element('section', {class: 'card unconfirmed'},
    element('h2', {}, plural(count, 'unconfirmed order')),
    element('p', {}, `Each of these orders is paid. ${unconfirmedAdvice}`),
    href ? element('a', {href}, 'Show the orders') : element('small', {}, 'The roles operator and support can list them.'));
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
