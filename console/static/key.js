// The page about one key: what happened, what a retry receives now, and the stored response.

import {element, number, time} from './dom.js';
import {get, keyPath} from './api.js';
import {allow} from './allow.js';
import {guardsOf, hasEnded, subjectCard} from './guards.js';
import {attemptEvents, loadHistory} from './history.js';
import {live} from './live.js';
import {decisionTitle, isStep, keyLink, mayRepeat} from './records.js';
import {responseView} from './response.js';
import {resume} from './resume.js';
import {gatewayName} from './routes.js';
import {inService, ownerOf} from './services.js';
import {maySettle} from './session.js';
import {searchPage} from './search.js';
import {settle} from './settle.js';
import {blockingSteps, stepsView} from './steps.js';
import {sentenceView} from './story.js';
import {markAsChecked} from './unconfirmed.js';

const refreshInterval = 3000; // milliseconds
const orderPaid = 'The lookup said that the order is paid';

// keyPage returns the page of a key. If the parameters do not identify it completely, it searches for the key.
// guessed means that the search has chosen the service.
export async function keyPage({tenant, scope, key, digest, service, guessed}, signal) {
  if (!tenant || scope === undefined || !key) return searchPage({tenant, scope, key, digest, service}, signal);
  const content = element('div'), warning = element('p', {class: 'problem', role: 'status'});
  let shown, updated;
  async function refresh() {
    const [record, history] = await Promise.all([
      get(keyPath({scope, key}), {}, tenant).catch(error => {
        if (error.code !== 'key_not_found') throw error;
        return {tenant, scope, key, state: 'absent'};
      }),
      loadHistory({tenant, scope, key}),
    ]);
    record.step ??= history.step;
    if (record.order_status === 'paid') delete record.response; // It is only a placeholder.
    const latest = JSON.stringify([record, history, ownerOf(record), gatewayName(record)]);
    updated = new Date().toISOString();
    warning.replaceChildren();
    if (latest === shown) return;
    const focused = content.contains(document.activeElement);
    content.replaceChildren(...sections(record, history, update));
    if (focused) document.querySelector('main').focus({preventScroll: true});
    shown = latest;
  }
  function update() {
    return refresh().catch(error => warning.replaceChildren('This page was last updated at ', time(updated), `: ${error.message}`));
  }
  await refresh();
  if (!live.cluster) live.addEventListener('cluster', update, {signal, once: true});
  const timer = setInterval(() => document.hidden || update(), refreshInterval);
  signal.addEventListener('abort', () => clearInterval(timer));
  const guess = guessed && element('p', {class: 'warning guess'}, `The link names no service. This key was found${inService(ownerOf({tenant}))}. `,
    'If another service has logged the link, this is a different key.');
  return element('div', {class: 'key'}, warning, guess, content);
}

// sections returns the content of the page. refresh updates the page after the key is settled.
function sections(record, history, refresh) {
  const {result, headline, details = [], retry, block, standing = []} = history.story;
  const {step, tenant} = record;
  const failed = record.unconfirmed || ['declined', 'payment failed', 'may have succeeded'].includes(result);
  return [
    element('section', {class: `answer ${failed ? 'failed' : record.unfinished ? 'unfinished' : record.state}`},
      element('p', {class: 'eyebrow'},
        step ? ['Step ', element('code', {}, step.name), ' of ', element('a', {href: keyLink({...step, tenant})}, step.key)] : element('code', {}, record.key),
        ` · ${tenant}${inService(ownerOf(record))}`),
      element('h1', {}, sentenceView(headline)),
      details.map(detail => element('p', {}, sentenceView(detail))),
      element('p', {class: 'retry'}, sentenceView(retry)),
      [block, ...standing].map(sentence => sentence && element('p', {class: 'standing'}, sentenceView(sentence))),
      element('div', {class: 'actions'}, maySettle() && settleButtons(record, history, refresh), element('button', {click: copyLink}, 'Copy link'))),
    element('div', {class: 'columns'},
      element('div', {},
        history.steps.length > 0 && element('section', {class: 'card'}, element('h2', {}, 'Steps'), stepsView(history.steps)),
        element('section', {class: 'card'}, element('h2', {}, 'What happened'), element('ol', {class: 'timeline'}, timeline(record, history))),
        record.response && element('section', {class: 'card'}, element('h2', {}, isStep(record) ? 'Stored result' : 'Stored response'), responseView(record.response))),
      element('div', {}, subjectCard(record), element('section', {class: 'card'}, element('h2', {}, 'Record'), facts(record, history)))),
  ];
}

// settleButtons returns a button for each decision that the cluster accepts now.
function settleButtons(record, {steps}, refresh) {
  const button = (label, target, style) => element('button', {class: style, click: () => settle([target], refresh)}, label);
  if (hasEnded(record)) {
    return [
      record.unconfirmed && element('button', {class: 'primary', click: () => markAsChecked([record], refresh)}, 'Mark as checked…'),
      record.blocks && element('button', {click: () => allow(record, guardsOf(record)[0], refresh)}, 'Allow another…'),
    ];
  }
  if (record.state !== 'unknown') return [];
  if (!record.unfinished && !record.steps) return button('Settle…', record, 'primary');
  const blocking = blockingSteps(steps);
  return [
    ...blocking.filter(step => step.record.state === 'unknown').map(step => button(`Settle the step ${step.name}…`, step.record, 'primary')),
    record.unfinished && record.operation && element('button', {class: record.operation.stopped && blocking.length === 0 && 'primary', click: () => resume(record, refresh)}, 'Resume…'),
    blocking.length === 0 && button('Mark as completed…', record),
  ];
}

async function copyLink({currentTarget: button}) {
  try {
    await navigator.clipboard.writeText(location.href);
    button.textContent = 'Copied';
  } catch { // Browsers allow this only with HTTPS and on localhost.
    prompt('Copy this link:', location.href);
  }
}

// attemptNumber returns the number of the last attempt. Unlike that in the record, it continues after a release.
function attemptNumber(record, {attempts}) { return attempts.at(-1)?.number ?? record.attempt; }

// timeline returns the events in the record, the decisions of operators, and the last replay.
function timeline(record, history) {
  const {replays, attempts, decisions = []} = history;
  const events = attemptEvents(record, history).filter(({at}) => at);
  const add = (kind, at, title, detail) => at && events.push({kind, at, title, detail});
  const {state, response, lease_expires_at, expires_at} = record, attempt = attemptNumber(record, history);
  const running = state === 'in_progress' && !mayRepeat(record);
  if (attempts.length === 0) { // The record describes the only attempt that is known.
    add('', record.created_at, isStep(record) ? 'The step started' : 'A request reserved the key', record.request ?? record.route);
    if (record.unfinished) add('bad', record.reported_unknown_at ?? lease_expires_at, `Attempt ${attempt} was interrupted`, record.unknown_reason);
    else if (record.reported_unknown_at) add('bad', record.reported_unknown_at, 'The outcome was reported as unknown', `Attempt ${attempt}`);
    else if (!running) add('bad', lease_expires_at, 'The lease expired without a result', `Attempt ${attempt}`);
  }
  if (running) add('next', lease_expires_at, 'The lease expires', `Attempt ${attempt}`);
  const stored = isStep(record) ? 'The result' : response ? `Response ${response.status}` : 'The response';
  add(record.declined ? '' : 'good', record.completed_at, record.order_status === 'paid' ? orderPaid : `${stored} was stored`, attempt > 1 && `Attempt ${attempt}`);
  for (const decision of decisions) add('person', decision.at, decisionTitle(decision), decision.reason);
  if (!decisions.some(({at}) => at === record.erased_at)) add('person', record.erased_at, 'The content was erased');
  add('', replays.last_at, 'A retry found the key completed', replays.count > 1 && `The last of ${number(replays.count)} retries`);
  if (state === 'completed') add('next', expires_at, 'The record expires');
  if (events.length === 0) return element('li', {}, history.remembered ? 'Only the day is remembered.' : 'Nothing is recorded about this key.');
  return events.sort((a, b) => Date.parse(a.at) - Date.parse(b.at)).map(({kind, at, title, detail}) =>
    element('li', {class: kind}, time(at), element('div', {}, element('strong', {}, title), detail && element('p', {}, detail))));
}

const labels = {
  tenant: 'Tenant', scope: 'Scope', route: 'Route', request: 'Request', service: 'Service', gateway: 'Gateway', fingerprint: 'Fingerprint',
  attempt: 'Attempt', token: 'Token', owner: 'Owner', lease: 'Lease', timeout: 'Timeout', on_lapse: 'If the lease expires',
};

function facts(record, history) {
  const {count, since, complete} = history.replays;
  const gateway = gatewayName(record), service = ownerOf(record) || gateway;
  const values = {...record, service, gateway: gateway !== service && gateway, attempt: record.attempt && attemptNumber(record, history)};
  if (record.steps || record.operation) values.on_lapse = 'resume';
  const fact = (label, ...value) => element('div', {}, element('dt', {}, label), element('dd', {}, value));
  return element('dl', {class: 'facts'},
    isStep(record) && fact('Key for the provider', element('code', {}, record.key)),
    Object.entries(labels).filter(([name]) => values[name]).map(([name, label]) => fact(label, element('code', {}, values[name]))),
    record.operation && fact('Operation', element('code', {}, record.operation.name)),
    record.lookup?.name && fact('Lookup', element('code', {}, record.lookup.name)),
    record.lookup?.account && fact('Account', element('code', {}, record.lookup.account)),
    record.state === 'completed' && fact('Replays', `${complete ? '' : 'at least '}${number(count)} since `, time(since)));
}
