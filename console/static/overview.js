// The page about the cluster: its health, traffic, nodes, and recent events.

import {bytes, element, number, plural, replaceIfChanged, since, time} from './dom.js';
import {chart} from './chart.js';
import {live, resumingCount, stoppedCount, unfinishedCount, unknownCount} from './live.js';
import {digestLink, unfinishedLink} from './records.js';
import {showReports, unconfirmedLink} from './reports.js';
import {mayChooseTenant, mayReadTraffic, session} from './session.js';

const maxNotices = 12;
const headlines = {degraded: 'The cluster needs attention', no_majority: 'New protected requests are refused'};

// overview returns the page. It shows each change of the cluster until the signal is aborted.
export function overview(_parameters, signal) {
  const summary = element('div', {'aria-live': 'polite'});
  const hints = element('details', {open: !matchMedia('(max-width: 40rem)').matches}); // They can fill a phone's screen.
  const health = element('section', {class: 'health'}, summary, hints);
  const figures = element('dl', {class: 'figures'});
  const reports = element('div');
  const nodes = element('div', {class: 'table'});
  const notices = element('ol', {class: 'notices'});
  const events = element('section', {class: 'card'}, element('h2', {}, 'Elections and warnings'), notices);
  const requests = chart({
    title: 'Requests per second', stacked: true, format: value => number(value < 10 ? Math.round(value * 10) / 10 : Math.round(value)),
    series: [
      {name: 'started', label: 'Started', color: 'gray'},
      {name: 'replayed', label: 'Replayed', color: 'blue'},
      {name: 'refused', label: 'Refused', color: 'amber'},
    ],
  });
  const unknownKeys = chart({
    title: 'Keys with an unknown outcome', stacked: true,
    format: value => Number.isInteger(value) ? number(value) : '',
    series: [{name: 'unknown', label: 'Unknown', color: 'red'}],
  });
  const latency = chart({
    title: 'Time to store an outcome', format: value => `${number(Number(value.toPrecision(2)))} ms`,
    series: [{name: 'p50', label: 'Median', color: 'blue'}, {name: 'p99', label: '99th percentile', color: 'amber'}],
  });

  const page = element('div', {class: 'overview'}, health, figures, reports, element('div', {class: 'charts'}, requests, unknownKeys, latency),
    element('section', {class: 'card'}, element('h2', {}, 'Nodes'), nodes),
    events);
  const limited = element('p', {class: 'hint'}, 'This token belongs to one of several services. You can look up its keys, but see only the health of the cluster.');

  function showHealth() {
    const {cluster, outage} = live;
    if (!cluster && !outage) return;
    const list = texts => element('ul', {}, texts.map(text => element('li', {}, sentence(text, cluster?.members))));
    const {state, headline, link} = outage ? {state: 'unreachable', headline: outage.headline} : assess(cluster);
    const details = outage ? [...outage.details] : cluster.problems;
    if (outage && cluster) details.push('This page shows the last state that the node reported.');
    health.className = `health ${state}`;
    replaceIfChanged(summary, element('h1', {}, link ? element('a', {href: link}, headline) : headline), list(details));
    const advice = outage ? [] : cluster.hints ?? [];
    hints.hidden = advice.length === 0;
    replaceIfChanged(hints, element('summary', {}, plural(advice.length, 'hint')), list(advice));
  }
  function showCluster() {
    const {cluster, samples} = live;
    showHealth();
    if (!cluster) return;
    const {unknown, unfinished, resuming, stopped} = countsOf(cluster);
    if (mayReadTraffic() && hasOnlyHealth(cluster)) { // The figures would claim that nothing happens.
      if (!page.contains(limited)) page.replaceChildren(health, limited);
      return;
    }
    const unfinishedFigure = (title, count, text) => count > 0 ? figure(title, mayChooseTenant() ? element('a', {href: unfinishedLink}, number(count)) : number(count), text) : '';
    figures.replaceChildren(
      figure(['Replays', live.replaysSince && [' since ', time(live.replaysSince)]], number(live.replays),
        `counted from each node’s start${cluster.observed ? ', including duplicates that were only observed' : ''}`),
      figure('Unknown outcomes', mayChooseTenant() ? element('a', {href: '#unknown'}, number(unknown)) : number(unknown), unknown ? 'operations that may have happened' : 'nothing to settle'),
      unfinishedFigure('Unfinished', unfinished, 'operations that wait for a retry'),
      unfinishedFigure('Resuming', resuming, 'operations that are being resumed'),
      unfinishedFigure('Stopped', stopped, 'operations that wait for a person'),
      figure('Leader', cluster.leader || 'none', `term ${number(cluster.term)}`));
    showReports(reports, cluster);
    nodes.replaceChildren(nodeTable(cluster));
    for (const drawing of [requests, unknownKeys, latency]) drawing.update(samples);
  }
  function showNotices() {
    events.hidden = !live.notices;
    if (!live.notices) return;
    const nodes = new Map(); // the nodes that report a notice, by its text
    for (const {text, node} of live.notices) nodes.set(text, (nodes.get(text) ?? new Set()).add(node));
    const latest = live.notices.filter(({text}, i) => live.notices.findIndex(other => other.text === text) === i);
    notices.replaceChildren(...latest.slice(0, maxNotices).map(({at, level, text, times, details = {}}) =>
      element('li', {class: level}, time(at),
        element('span', {}, text, times > 1 && ` (${number(times)} times)`, details.key_digest && [' ', element('a', {href: digestLink(details)}, 'Show the key')]),
        element('small', {}, [...nodes.get(text)].sort().join(', ')))));
  }
  live.addEventListener('cluster', showCluster, {signal});
  live.addEventListener('outage', showHealth, {signal});
  live.addEventListener('notices', showNotices, {signal});
  showCluster();
  showNotices();
  if (!mayReadTraffic()) {
    return element('div', {class: 'overview'}, health,
      element('p', {class: 'hint'}, `You can look up the keys of the tenant ${session.tenant}, but not change them. The audit log records the responses that you open.`));
  }
  return page;
}

// countsOf returns the numbers of the keys that wait. Each key counts once.
function countsOf(cluster) {
  const stopped = stoppedCount(cluster);
  const resuming = resumingCount(cluster);
  return {unknown: unknownCount(cluster), unfinished: unfinishedCount(cluster) - stopped - resuming, resuming, stopped};
}

// assess returns the most urgent fact about a cluster, and the link to the keys that it concerns.
function assess(cluster) {
  const {unknown, unfinished, resuming, stopped} = countsOf(cluster);
  const unconfirmed = cluster.unconfirmed_orders?.count;
  const degraded = (headline, link) => ({state: 'degraded', headline, link});
  if (cluster.members.some(hasLostKeys)) return {state: 'no_majority', headline: 'The cluster has lost keys'};
  if (cluster.health !== 'healthy') return {state: cluster.health, headline: headlines[cluster.health]};
  if (cluster.warnings?.some(({kind}) => kind === 'breaker')) return degraded('Your service is in trouble');
  for (const [count, one, many, link] of [
    [unknown, 'unknown outcome needs to be settled', 'unknown outcomes need to be settled', '#unknown'],
    [stopped, 'operation waits for a person', 'operations wait for a person', unfinishedLink],
    [unfinished + resuming, 'operation is unfinished', 'operations are unfinished', unfinishedLink],
    [unconfirmed, 'paid order is unconfirmed', 'paid orders are unconfirmed', unconfirmedLink()],
  ]) {
    if (count > 0) return degraded(plural(count, one, many), link);
  }
  if (hasWarnings(cluster)) return degraded('Some operations may be unprotected');
  return {state: 'healthy', headline: 'All is well'};
}

// hasOnlyHealth reports whether the node has left out all that a service must not learn about the others.
// A full status has the start of at least the node itself.
function hasOnlyHealth({members, node_id}) { return members.some(({id, started_at}) => id === node_id && !started_at); }

// hasWarnings reports whether the status says that an operation can run twice.
function hasWarnings({hints = [], unmatched = []}) {
  return unmatched.length > 0 || hints.some(hint => hint.startsWith('warning: '));
}

// hasLostKeys reports whether a member keeps keys that the cluster has lost.
function hasLostKeys({findings = []}) {
  return findings.some(({kind}) => kind === 'lost_entries');
}

// sentence capitalizes a text, unless it begins with the name of a node.
function sentence(text, members = []) {
  return members.some(({id}) => text.startsWith(`${id} `)) ? text : text.charAt(0).toUpperCase() + text.slice(1);
}

function figure(name, value, note) {
  return element('div', {}, element('dt', {}, name), element('dd', {}, value), element('small', {}, note));
}

function nodeTable({members, commit_index, node_id}) {
  return element('table', {},
    element('thead', {}, element('tr', {}, ['Node', 'Role', 'Log entries behind', 'Free disk space', 'Version', 'Certificate expires'].map(name => element('th', {scope: 'col'}, name)))),
    element('tbody', {}, members.map(member => {
      const name = member.id === node_id ? [member.id, ' ', element('small', {}, 'this node')] :
        member.api ? element('a', {href: `${member.api}/ui/`, title: `Open the console of ${member.id}`}, member.id) : member.id;
      const expiry = member.certificates?.map(({expires_at}) => expires_at).sort()[0];
      const cells = {
        Role: element('span', {class: `role ${member.not_ready ? 'not-ready' : member.role}`, title: member.not_ready},
          hasLostKeys(member) ? 'not replicating' : member.not_ready ? 'not ready' : member.role),
        'Log entries behind': member.applied_index ? number(Math.max(commit_index - member.applied_index, 0)) : '–',
        'Free disk space': member.disk_free_bytes ? bytes(member.disk_free_bytes) : '–',
        Version: member.version ?? '–',
        'Certificate expires': expiry ? since(expiry) : '–',
      };
      return element('tr', {}, element('th', {scope: 'row'}, name),
        Object.entries(cells).map(([label, cell]) => element('td', {'data-label': label}, cell)));
    })));
}
