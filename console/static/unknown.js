// Lists the operations that may or may not have happened, those that are unfinished, and the decisions of operators.

import {element, plural, since, time} from './dom.js';
import {get} from './api.js';
import {showGroups} from './groups.js';
import {listDecisions, loadHistory} from './history.js';
import {live} from './live.js';
import {progressText} from './named.js';
import {stoppedCount, unfinishedCount, unknownCount} from './overview.js';
import {decisionTitle, isInternal, isMarker, isStep, keyLink, keyName, requestLine} from './records.js';
import {hasLookup} from './routes.js';
import {inService, ownerOf, serviceLabel, serviceOf, services} from './services.js';
import {maySettle, mayChooseTenant, mayReadDecisions} from './session.js';
import {settle} from './settle.js';

const pageSize = 200;
const maxDecisions = 50;

// unknownPage returns the page. With the parameter unfinished, it lists only unfinished operations. With service, only its keys.
export async function unknownPage(parameters, signal) {
  const onlyUnfinished = parameters.unfinished === 'true', {service} = parameters;
  const title = element('h1');
  const tabs = element('p', {class: 'tabs'}, tab('All', !onlyUnfinished, false, service), tab('Only unfinished', onlyUnfinished, true, service));
  const choice = element('div');
  const aboutUnknown = element('p', {class: 'hint'}, 'An operation with an unknown outcome may or may not have happened, so it does not run again. ',
    'Find out what happened, for example from your payment provider, and settle the key.',
    !maySettle() && ' This requires a token with the role operator.');
  const aboutUnfinished = element('p', {class: 'hint'}, 'An unfinished operation has started some of its steps. ',
    'A named one is resumed unless it waits for a person. Any other continues when a client repeats the request with the same key. Open it to see how far it got.');
  const counts = () => live.cluster && `${unknownCount(live.cluster)} ${unfinishedCount(live.cluster)} ${stoppedCount(live.cluster)}`;
  const list = recordList(reload);
  const more = element('button', {click: loadMore}, 'Show more');
  const decisions = element('div');
  const groups = element('div', {hidden: onlyUnfinished});
  let lists; // the lists that have more records: their paths and cursors
  let total; // the counts of the cluster when the page was loaded

  async function loadMore() {
    const unread = [], current = lists;
    for (const [path, cursor] of current) {
      const query = {...onlyUnfinished ? {unfinished: true} : {state: 'unknown'}, all_tenants: mayChooseTenant() || undefined, limit: pageSize, cursor};
      const page = await get(path, query, undefined, service);
      if (lists !== current) return; // The list was loaded again in the meantime.
      list.add(page.records.filter(record => !isInternal(record)));
      if (page.next_cursor) unread.push([path, page.next_cursor]);
    }
    lists = unread;
    more.hidden = lists.length === 0;
    const unfinished = list.unfinished(), unknown = list.count() - unfinished;
    const parts = [unknown > 0 && plural(unknown, 'unknown outcome'), unfinished > 0 && plural(unfinished, 'unfinished operation')].filter(Boolean);
    title.textContent = parts.length > 0 ? (lists.length ? 'More than ' : '') + parts.join(' and ') : `No ${onlyUnfinished ? 'unfinished operations' : 'unknown outcomes'}`;
    if (service) title.append(inService(serviceLabel(service)));
    tabs.hidden = aboutUnfinished.hidden = !onlyUnfinished && unfinished === 0 && !(live.cluster && mayChooseTenant() && unfinishedCount(live.cluster) > 0);
    aboutUnknown.hidden = unknown === 0 && !aboutUnfinished.hidden;
  }
  async function load() {
    const shown = list.count();
    total = counts();
    list.clear();
    lists = onlyUnfinished ? [['keys']] : [['keys'], ['redis/markers']];
    do await loadMore(); while (lists.length > 0 && list.count() < shown);
    if (mayReadDecisions()) decisions.replaceChildren(...decisionList(await loadDecisions(service)));
  }
  function reload() { load().catch(() => total = undefined); } // The next event tries again.
  function showServices() {
    const state = `${services()} ${serviceLabel()}`;
    if (services().length === 0 || choice.dataset.state === state) return; // The links keep the focus.
    choice.dataset.state = state;
    choice.replaceChildren(element('p', {class: 'tabs services'}, tab('All services', !service, onlyUnfinished),
      services().map(name => tab(serviceLabel(name), name === service, onlyUnfinished, name))));
  }
  await load();
  showServices();
  showGroups(groups, live.cluster?.unknown_groups, service);
  live.addEventListener('cluster', () => {
    showServices();
    showGroups(groups, live.cluster.unknown_groups, service);
    list.updateAges();
    if (counts() !== total && !list.isUsed()) reload();
  }, {signal});
  return element('div', {}, title, aboutUnknown, aboutUnfinished, choice, tabs, groups, list.element, more, decisions);
}

// tab returns a link to the page with other parameters.
function tab(text, isCurrent, unfinished, service) {
  const query = new URLSearchParams({...unfinished && {unfinished}, ...service && {service}});
  return element('a', {href: query.size ? `#unknown?${query}` : '#unknown', 'aria-current': isCurrent && 'true'}, text);
}

// recordList returns a table of records with a button that settles the selected ones. It is hidden if there are no
// records. settled is called after some records are settled.
function recordList(settled) {
  const selected = new Map(); // records by their checkbox
  const rows = element('tbody');
  const button = element('button', {class: 'primary', click: () => settle([...selected.values()], settled)});
  const filter = element('input', {type: 'search', 'aria-label': 'Filter', placeholder: 'Filter the rows below', input: () => {
    for (const row of rows.children) {
      row.hidden = !row.textContent.toLowerCase().includes(filter.value.toLowerCase());
      if (row.hidden) select(row, false);
    }
    all.checked = false;
  }});
  const all = element('input', {type: 'checkbox', 'aria-label': 'Select all', change: () => {
    for (const row of rows.children) if (!row.hidden) select(row, all.checked);
  }});
  const table = element('table', {}, element('thead', {}, element('tr', {}, maySettle() && element('td', {class: 'select'}, all),
    ['Key', 'Request', 'Since', 'Attempts', 'Reason'].map(name => element('th', {scope: 'col'}, name)))), rows);
  const container = element('div', {}, element('div', {class: 'actions'}, maySettle() && button, filter), element('div', {class: 'card table'}, table));

  function select(row, checked) {
    const box = row.querySelector('input');
    if (box && box.checked !== checked) box.click();
  }
  function update() {
    container.hidden = rows.children.length === 0;
    button.hidden = all.hidden = rows.querySelector('input') === null;
    const owners = new Set([...selected.values()].map(({tenant}) => serviceOf(tenant)));
    button.disabled = owners.size !== 1;
    if (owners.size > 1) button.textContent = 'Select keys of only one service';
    else button.textContent = selected.size ? `Settle ${plural(selected.size, 'key')}…` : 'Select keys to settle them';
  }
  function row(record) {
    const {key, tenant, attempt, attempts, step, unfinished, operation, unknown_reason} = record, name = keyName(record), at = unknownSince(record);
    const box = element('input', {type: 'checkbox', 'aria-label': `Select ${name}`, change: () => {
      if (box.checked) selected.set(box, record); else selected.delete(box);
      update();
    }});
    // What an unfinished operation needs depends on its steps, so it is settled on its own page.
    return element('tr', {class: unfinished && 'unfinished'}, maySettle() && element('td', {class: 'select'}, !unfinished && !operation && box),
      element('th', {scope: 'row'}, isMarker(record) ? key : element('a', {href: keyLink(record)}, name), element('small', {}, tenant, step && ` · ${key}`)),
      element('td', {'data-label': 'Request'}, element('span', {}, requestLine(record) || '–', lookupNote(record))),
      element('td', {'data-label': 'Since', title: at}, since(at)),
      element('td', {'data-label': 'Attempts'}, attempts?.at(-1).number || attempt),
      element('td', {'data-label': 'Reason'}, element('span', {}, operation ? [element('strong', {}, progressText(operation)), ' Its last attempt: '] :
        unfinished && [element('strong', {}, 'Unfinished.'), ' Why it stopped: '], unknown_reason)));
  }
  return {
    element: container,
    count: () => rows.children.length,
    unfinished: () => rows.querySelectorAll('.unfinished').length,
    updateAges() { for (const cell of rows.querySelectorAll('[title]')) cell.textContent = since(cell.title); },
    isUsed: () => selected.size > 0 || filter.value !== '' || document.querySelector('dialog') !== null,
    add(records) {
      rows.append(...records.toSorted((a, b) => Date.parse(unknownSince(a)) - Date.parse(unknownSince(b))).map(row));
      all.checked = false;
      update();
    },
    clear() {
      rows.replaceChildren();
      selected.clear();
      filter.value = '';
      update();
    },
  };
}

function lookupNote(record) {
  const lookup = record.unfinished ? undefined : hasLookup(record);
  return lookup !== undefined && element('small', {class: 'line'}, lookup ? 'has a lookup' : 'has no lookup');
}

function unknownSince({reported_unknown_at, lease_expires_at}) { return reported_unknown_at ?? lease_expires_at; }

const stepNames = new Map(); // the operation and name of steps, by their link; these never change

// loadDecisions returns the recent decisions. Those about a step have its name and operation, as long as it is kept.
async function loadDecisions(service) {
  const decisions = await listDecisions({limit: maxDecisions}, service);
  await Promise.all(decisions.filter(isStep).map(async decision => {
    const link = keyLink(decision);
    if (!stepNames.has(link)) await loadHistory(decision).then(({step}) => stepNames.set(link, step), () => {}); // It then shows the key.
    decision.step = stepNames.get(link);
  }));
  return decisions;
}

function decisionList(decisions) {
  if (decisions.length === 0) return [];
  return [element('section', {class: 'card'}, element('h2', {}, 'Recent decisions'), element('ol', {class: 'timeline'}, decisions.map(decision =>
    element('li', {class: 'person'}, time(decision.at), element('div', {},
      element('strong', {}, isMarker(decision) ? decision.key : element('a', {href: keyLink(decision)}, keyName(decision))),
      ownerOf(decision) && element('small', {}, ` · ${decision.tenant}`),
      element('p', {}, `${decisionTitle(decision)}: ${decision.reason}`))))))];
}
