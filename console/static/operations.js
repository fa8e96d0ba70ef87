// Finds the operations that have a label or belong to an account, and lists them in the order of their start.

import {element, number, plural, time} from './dom.js';
import {get, keyPath} from './api.js';
import {labelLinks} from './guards.js';
import {isInternal, isStep, keyLink, requestLine} from './records.js';
import {table} from './reports.js';
import {inService, localName, ownerOf, serviceOf, services} from './services.js';
import {resultView, sentenceView} from './story.js';

/**
 * @typedef {import('./guards.js').Operation} Operation
 * @typedef {{tenant?: string, scope?: string}} Where Without a tenant, a search covers all of them.
 * @typedef {{title: unknown[], parameters: {label?: string, label_value?: string, account?: string}, service?: string}} Query
 * @typedef {{element: HTMLElement, has: (record: Operation) => boolean}} List
 */

const pageSize = 200; // The API finds repeats only within a page.
const maxBlockNotes = 5; // With more, the label is probably not an order.

/**
 * labelQueries returns the labels that a text can mean. A value can contain an equals sign too.
 * @param {string} text
 * @returns {Query[]}
 */
export function labelQueries(text) {
  const [, label, value = ''] = /^([A-Za-z][\w.-]{0,63}) *= *(.+)$/su.exec(text) ?? [];
  return [
    {title: [`for ${label} `, element('bdi', {}, value)], parameters: {label, label_value: value}},
    {title: ['for ', element('bdi', {}, text)], parameters: {label_value: text}},
  ].filter(({parameters}) => isLabelValue(parameters.label_value));
}

/** @param {string} text */
function isLabelValue(text) {
  return text !== '' && !/^ | $/.test(text) && new TextEncoder().encode(text).length <= 255 && ![...text].some(c => c < ' ' || c === '\x7f');
}

/**
 * accountQuery returns the query for the keys of an account. Like a tenant, it can begin with a private service, as in billing/ann.
 * @param {string} account
 * @returns {Query}
 */
export function accountQuery(account) {
  const title = ['of the account ', element('bdi', {}, account)], service = serviceOf(account), local = localName(account);
  const isFullName = local !== account && local !== '' && services().includes(service);
  return isFullName ? {title, parameters: {account: local}, service} : {title, parameters: {account}};
}

/**
 * findOperations returns a list with the first page of the operations, or undefined if there are none.
 * @param {Query} query
 * @param {Where} where
 * @param {AbortSignal} signal
 * @returns {Promise<List | undefined>}
 */
export async function findOperations({title, parameters, service}, {tenant, scope}, signal) {
  /** @type {Operation[]} */
  const records = [];
  /** @type {string | undefined} */
  let cursor;
  const heading = element('h1', {tabindex: -1}), content = element('div'), problem = element('p', {class: 'problem', role: 'alert'});
  const more = element('button', {click: showMore}, 'Show more');
  const incomplete = element('div', {}, element('p', {class: 'hint'}, 'The list is incomplete. More operations can belong anywhere in it.'), element('p', {}, more), problem);
  async function load() {
    /** @type {Operation[]} */
    let added;
    do {
      /** @type {{records: Operation[], next_cursor?: string}} */
      const page = await get('keys', {...parameters, released: true, scope, all_tenants: !tenant || undefined, limit: pageSize, cursor}, tenant, service);
      added = page.records.filter(record => !isInternal(record) && !isStep(record));
      cursor = page.next_cursor;
    } while (cursor && added.length === 0 && !signal.aborted);
    records.push(...added);
    records.sort(byStart);
    const notes = parameters.label_value ? await blockNotes(records) : [];
    heading.replaceChildren(element('span', {}, cursor ? 'At least ' : '', plural(records.length, 'operation'), ' ', title));
    const tenants = [...new Set(records.map(record => record.tenant))];
    const several = parameters.account && tenants.length > new Set(tenants.map(serviceOf)).size;
    content.replaceChildren(...several ? [element('p', {class: 'hint'}, 'This account has several tenants. Each login provider has its own, so they can be different customers.')] : [],
      ...notes, ...repeatGroups(records).map(repeatCard), operationTable(records));
    incomplete.hidden = !cursor;
  }
  async function showMore() {
    more.disabled = true;
    await load().then(() => problem.textContent = '', error => problem.textContent = error.message);
    more.disabled = false;
    (cursor ? more : heading).focus();
  }
  await load();
  if (records.length === 0) return undefined;
  return {
    element: element('section', {class: 'operations'}, heading, incomplete, content),
    has: other => records.some(record => keyLink(record) === keyLink(other)),
  };
}

/** @type {(a: Operation, b: Operation) => number} */
const byStart = (a, b) => Date.parse(a.created_at ?? '') - Date.parse(b.created_at ?? '') || (a.token ?? 0) - (b.token ?? 0);

/** @param {Operation} record */
function outcomeView(record) {
  const {response_status, blocks, allowed, would_refuse, earlier_attempts = []} = record;
  const notes = [
    ...earlier_attempts.map(sentenceView),
    record.unconfirmed && 'unconfirmed', blocks && 'blocks new keys', allowed && 'another was allowed', would_refuse && 'would have been refused',
    record.erased_at && 'erased',
  ];
  return element('span', {}, resultView(record), response_status && ` (${response_status})`,
    notes.map(note => note && element('small', {class: 'line'}, note)));
}

/**
 * blockNotes returns a paragraph for each record that blocks new keys. The list is useful without those that fail to load.
 * @param {Operation[]} records
 */
async function blockNotes(records) {
  const blocking = records.filter(record => record.blocks);
  if (blocking.length > maxBlockNotes) return [];
  const notes = await Promise.all(blocking.filter(({key}) => key !== '.' && key !== '..').map(async record => {
    const {story} = await get(keyPath(record, '/history'), {}, record.tenant).catch(() => ({}));
    return story?.block && element('p', {class: 'block'}, element('code', {}, record.key), inService(ownerOf(record)), ': ', sentenceView(story.block));
  }));
  return notes.filter(Boolean);
}

/**
 * repeatGroups returns each operation that was repeated, followed by its repeats.
 * @param {Operation[]} records in the order of their start
 */
function repeatGroups(records) {
  /** @type {Map<string, Operation[]>} */
  const groups = new Map();
  for (const record of records) {
    const group = (record.repeats && groups.get(keyLink(record.repeats))) ?? [];
    group.push(record);
    groups.set(keyLink(record), group);
  }
  return [...new Set(groups.values())].filter(group => group.length > 1);
}

/** @param {Operation[]} group */
function repeatCard(group) {
  const results = group.map(record => resultView(record).textContent), [{once_per, route, request}] = group, kind = route || once_per?.name || request;
  const tenantsDiffer = group.some(({tenant}) => tenant !== group[0].tenant);
  const counts = [...new Set(results)].map(text => `${number(results.filter(other => other === text).length)} ${text}`);
  return element('section', {class: 'card repeats'},
    element('h2', {}, plural(group.length, 'key'), kind && [' for ', element('bdi', {}, kind)], inService(ownerOf(group[0])), `: ${counts.join(', ')}`),
    element('ol', {}, group.map(record => element('li', {},
      element('a', {href: keyLink(record)}, record.key), element('small', {}, time(record.created_at), tenantsDiffer && ` · ${record.tenant}`), outcomeView(record),
      record.repeats && element('p', {}, record.repeats.text)))));
}

/** @param {Operation[]} records */
function operationTable(records) {
  return element('div', {class: 'card'}, table(['Key', 'Started', 'Request', 'Result', 'Labels'], records.map(record => [
    [element('a', {href: keyLink(record)}, record.key), element('small', {}, record.tenant, record.scope && record.scope !== record.route && ` · scope ${record.scope}`)],
    time(record.created_at), requestLine({request: undefined, route: '', ...record}) || '–', outcomeView(record), element('span', {}, record.labels ?? record.erased_labels ? labelLinks(record) : '–'),
  ])));
}
