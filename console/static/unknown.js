// Lists the operations that may or may not have happened, those that are unfinished, and the decisions of operators.

import {element, plural, replaceIfChanged, time} from './dom.js';
import {showGroups} from './groups.js';
import {listDecisions, loadHistory} from './history.js';
import {age, recordList} from './list.js';
import {live, unfinishedCount} from './live.js';
import {progressText} from './named.js';
import {decisionTitle, isMarker, isStep, keyLink, keyName, requestLine} from './records.js';
import {hasLookup} from './routes.js';
import {inService, ownerOf, serviceLabel, serviceOf, services} from './services.js';
import {maySettle, mayChooseTenant, mayReadDecisions} from './session.js';
import {settle} from './settle.js';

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
  const decisions = element('div');
  const groups = element('div', {hidden: onlyUnfinished});

  async function loaded(records, hasMore) {
    const unfinished = records.filter(record => record.unfinished).length;
    const unknown = records.length - unfinished;
    const parts = [unknown > 0 && plural(unknown, 'unknown outcome'), unfinished > 0 && plural(unfinished, 'unfinished operation')].filter(Boolean);
    title.textContent = parts.length > 0 ? (hasMore ? 'More than ' : '') + parts.join(' and ') : `No ${onlyUnfinished ? 'unfinished operations' : 'unknown outcomes'}`;
    if (service) title.append(inService(serviceLabel(service)));
    tabs.hidden = aboutUnfinished.hidden = !onlyUnfinished && unfinished === 0 && !(live.cluster && mayChooseTenant() && unfinishedCount(live.cluster) > 0);
    aboutUnknown.hidden = unknown === 0 && !aboutUnfinished.hidden;
    if (mayReadDecisions()) replaceIfChanged(decisions, decisionList(await loadDecisions(service)));
  }
  function showServices() {
    if (services().length === 0) return;
    replaceIfChanged(choice, element('p', {class: 'tabs services'}, tab('All services', !service, onlyUnfinished),
      services().map(name => tab(serviceLabel(name), name === service, onlyUnfinished, name))));
  }
  const list = await recordList({
    paths: onlyUnfinished ? ['keys'] : ['keys', 'redis/markers'],
    query: onlyUnfinished ? {unfinished: true} : {state: 'unknown'},
    service,
    columns: ['Key', 'Request', 'Since', 'Attempts', 'Reason'],
    cells,
    waitsSince: unknownSince,
    // What an unfinished operation needs depends on its steps, so it is settled on its own page.
    selectAs: record => !record.unfinished && !record.operation && keyName(record),
    button: settleButton,
    decide: settle,
    loaded,
  }, signal);
  showServices();
  showGroups(groups, live.cluster?.unknown_groups, service);
  live.addEventListener('cluster', () => {
    showServices();
    showGroups(groups, live.cluster.unknown_groups, service);
  }, {signal});
  return element('div', {}, title, aboutUnknown, aboutUnfinished, choice, tabs, groups, list, decisions);
}

// tab returns a link to the page with other parameters.
function tab(text, isCurrent, unfinished, service) {
  const query = new URLSearchParams({...unfinished && {unfinished}, ...service && {service}});
  return element('a', {href: query.size ? `#unknown?${query}` : '#unknown', 'aria-current': isCurrent && 'true'}, text);
}

function settleButton(selected) {
  const owners = new Set(selected.map(({tenant}) => serviceOf(tenant)));
  if (owners.size > 1) return {label: 'Select keys of only one service', disabled: true};
  return {label: selected.length > 0 ? `Settle ${plural(selected.length, 'key')}…` : 'Select keys to settle them'};
}

function cells(record) {
  const {key, tenant, attempt, attempts, step, unfinished, operation, unknown_reason} = record;
  const name = isMarker(record) ? key : element('a', {href: keyLink(record)}, keyName(record));
  const strong = text => element('strong', {class: 'unfinished'}, text);
  const progress = operation ? [strong(progressText(operation)), ' Its last attempt: '] :
    unfinished && [strong('Unfinished.'), ' Why it stopped: '];
  return [
    [name, element('small', {}, tenant, step && ` · ${key}`)],
    [requestLine(record) || '–', lookupNote(record)],
    age(unknownSince(record)),
    attempts?.at(-1).number || attempt,
    [progress, unknown_reason],
  ];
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
  if (decisions.length === 0) return false;
  return element('section', {class: 'card'}, element('h2', {}, 'Recent decisions'), element('ol', {class: 'timeline'}, decisions.map(decision =>
    element('li', {class: 'person'}, time(decision.at), element('div', {},
      element('strong', {}, isMarker(decision) ? decision.key : element('a', {href: keyLink(decision)}, keyName(decision))),
      ownerOf(decision) && element('small', {}, ` · ${decision.tenant}`),
      element('p', {}, `${decisionTitle(decision)}: ${decision.reason}`))))));
}
