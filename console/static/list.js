// A table of records that keeps itself current. An operator can filter it, and select rows for a decision.

import {element, replaceIfChanged, since} from './dom.js';
import {get} from './api.js';
import {live} from './live.js';
import {isInternal} from './records.js';
import {maySettle, mayChooseTenant} from './session.js';

const pageSize = 200;
const minPause = 3000; // milliseconds between two loads

/**
 * @typedef {import('./guards.js').Operation} Operation
 *
 * @typedef {object} ListOptions
 * @property {string[]} paths of the calls that list the records
 * @property {object} query their parameters
 * @property {string} [service] limits the list to its keys
 * @property {string[]} columns
 * @property {(record: Operation) => unknown[]} cells returns the content of each column
 * @property {(record: Operation) => string} waitsSince returns the time that orders the rows
 * @property {(record: Operation) => string | false} selectAs returns the name of the row's check box, if it has one
 * @property {(selected: Operation[]) => {label: string, disabled?: boolean}} button
 * @property {(selected: Operation[], done: () => void) => void} decide
 * @property {(records: Operation[], hasMore: boolean) => void | Promise<void>} loaded is called after each load
 *
 * @typedef {{record: Operation, element: HTMLElement, cells: HTMLElement[], box?: HTMLInputElement}} Row
 */

/**
 * recordList loads the first page of a list, and returns its element. It follows the cluster until the signal is aborted.
 * @param {ListOptions} options
 * @param {AbortSignal} signal
 * @returns {Promise<HTMLElement>}
 */
export async function recordList(options, signal) {
  /** @type {Row[]} */
  let rows = [];
  let pages = 1;
  let loads = 0; // how many have started
  let nextLoad = Infinity; // when the list is due

  const body = element('tbody');
  const button = element('button', {class: 'primary', click: () => options.decide(selected(), reload)});
  const filter = element('input', {type: 'search', 'aria-label': 'Filter', placeholder: 'Filter the rows below', input: update});
  const all = element('input', {type: 'checkbox', 'aria-label': 'Select all', change: () => {
    for (const box of visibleBoxes()) box.checked = all.checked;
    update();
  }});
  const selectAll = element('label', {class: 'all'}, all, 'Select all');
  const more = element('button', {class: 'more', click: () => {
    pages++;
    reload();
  }}, 'Show more');
  const problem = element('p', {class: 'problem', role: 'status'});
  const head = element('tr', {}, maySettle() && element('td', {class: 'select'}),
    options.columns.map(name => element('th', {scope: 'col'}, name)));
  const table = element('div', {},
    element('div', {class: 'actions'}, filter, selectAll, button),
    element('div', {class: 'card table'}, element('table', {}, element('thead', {}, head), body)));

  function selected() { return rows.filter(({box}) => box?.checked).map(({record}) => record); }
  function visibleBoxes() { return rows.flatMap(({element, box}) => box && !element.hidden ? [box] : []); }

  // update applies the filter. A row that it hides is never selected.
  function update() {
    const text = filter.value.toLowerCase();
    for (const {element, box} of rows) {
      element.hidden = !element.textContent?.toLowerCase().includes(text);
      if (box && element.hidden) box.checked = false;
    }
    const count = selected().length;
    const {label, disabled} = options.button(selected());
    Object.assign(button, {textContent: label, disabled: disabled || count === 0});
    all.checked = count > 0 && count === visibleBoxes().length;
    button.hidden = selectAll.hidden = !rows.some(({box}) => box);
    table.hidden = rows.length === 0;
  }

  /**
   * @param {Operation} record
   * @returns {Row}
   */
  function newRow(record) {
    const name = maySettle() && options.selectAs(record);
    const box = name ? element('input', {type: 'checkbox', 'aria-label': `Select ${name}`, change: update}) : undefined;
    const cells = options.columns.map((column, i) =>
      i === 0 ? element('th', {scope: 'row'}) : element('td', {'data-label': column}));
    return {record, box, cells, element: element('tr', {}, maySettle() && element('td', {class: 'select'}, box), cells)};
  }

  /**
   * show keeps the rows of unchanged records, with their selection. A record that has changed is no longer selected.
   * @param {Operation[]} records
   */
  function show(records) {
    const known = new Map(rows.map(row => [JSON.stringify(row.record), row]));
    const previous = rows;
    rows = records.map(record => known.get(JSON.stringify(record)) ?? newRow(record));
    for (const {record, cells} of rows) { // The cells also depend on the cluster's routes.
      options.cells(record).forEach((content, i) => replaceIfChanged(cells[i], element('span', {}, content)));
    }
    const isSame = rows.length === previous.length && rows.every((row, i) => row === previous[i]);
    if (!isSame) body.replaceChildren(...rows.map(row => row.element));
    update();
  }

  async function load() {
    const number = ++loads;
    const started = Date.now();
    nextLoad = Infinity;
    try {
      const {records, hasMore} = await readPages(options, pages);
      if (number !== loads) return; // A later load has newer records.
      show(records.sort((a, b) => Date.parse(options.waitsSince(a)) - Date.parse(options.waitsSince(b))));
      more.hidden = !hasMore;
      problem.textContent = '';
      await options.loaded(records, hasMore);
    } finally { // A list that takes long to read must not keep the node busy.
      if (number === loads) nextLoad = Date.now() + Math.max(minPause, 3 * (Date.now() - started));
    }
  }
  function reload() { load().catch(error => problem.textContent = `The list may be out of date: ${error.message}`); }

  await load();
  if (!live.cluster) nextLoad = 0;
  live.addEventListener('cluster', () => {
    for (const at of body.querySelectorAll('.age')) at.textContent = since(at.dateTime);
    // Rows must not move while the operator selects them, but a load that has failed is repeated.
    const isInUse = selected().length > 0 && problem.textContent === '';
    if (Date.now() >= nextLoad && !isInUse) reload();
  }, {signal});
  return element('div', {}, problem, table, more);
}

/**
 * age returns how long ago a time was. A list keeps the text current.
 * @param {string} at
 */
export function age(at) { return element('time', {class: 'age', datetime: at, title: at}, since(at)); }

/**
 * readPages reads the first pages of each path. Empty pages do not count, because a call reads a limited number of keys.
 * @param {ListOptions} options
 * @param {number} pages
 */
async function readPages({paths, query, service}, pages) {
  /** @type {Operation[]} */
  const records = [];
  const parameters = {...query, all_tenants: mayChooseTenant() || undefined, limit: pageSize};
  let hasMore = false;
  for (const path of paths) {
    let cursor;
    let read = 0;
    do {
      /** @type {{records: Operation[], next_cursor?: string}} */
      const page = await get(path, {...parameters, cursor}, undefined, service);
      const found = page.records.filter(record => !isInternal(record));
      records.push(...found);
      if (found.length > 0) read++;
      cursor = page.next_cursor;
    } while (cursor && read < pages);
    hasMore ||= Boolean(cursor);
  }
  return {records, hasMore};
}
