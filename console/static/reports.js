// The cards about routes that only observe, and about requests that match no route.

import {element, number, plural} from './dom.js';

const columns = {
  first: 'First requests',
  replayed: 'Would be replayed',
  running: 'Still running',
  unknown: 'Outcome unknown',
  refused: 'Would be refused',
  unrecorded: 'Not recorded',
};
const duplicates = ['replayed', 'running', 'unknown'];

/**
 * @typedef {{route: string, result: string, count: number}} ObservedCount
 * @typedef {{request: string, count: number}} UnmatchedCount
 */

/**
 * showReports fills a container with the cards. It keeps them while nothing changes, so that their text can be selected.
 * @param {HTMLElement} container
 * @param {{observed?: ObservedCount[], observing?: string[], unmatched?: UnmatchedCount[]}} cluster
 */
export function showReports(container, {observed = [], observing = [], unmatched = []}) {
  const state = JSON.stringify([observed, observing, unmatched]);
  if (shown.get(container) === state) return;
  shown.set(container, state);
  container.replaceChildren(...observed.length ? [observedCard(observed, observing)] : [], ...unmatched.length ? [unmatchedCard(unmatched)] : []);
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

/** @param {UnmatchedCount[]} unmatched */
function unmatchedCard(unmatched) {
  return element('section', {class: 'card unmatched'},
    element('h2', {}, 'Requests that match no route'),
    element('p', {}, 'These requests had an Idempotency-Key, but nothing protected them. Add a route for each, or correct its match.'),
    table(['Request', 'In the last 24 hours'], unmatched.map(({request, count}) => [request, number(count)])));
}

/**
 * @param {string[]} names
 * @param {unknown[][]} rows
 */
function table(names, rows) {
  return element('div', {class: 'table'}, element('table', {},
    element('thead', {}, element('tr', {}, names.map(name => element('th', {scope: 'col'}, name)))),
    element('tbody', {}, rows.map(([head, ...cells]) =>
      element('tr', {}, element('th', {scope: 'row'}, head), cells.map((cell, i) => element('td', {'data-label': names[i + 1]}, cell)))))));
}
