// The page about the cluster: its health, traffic, nodes, and recent events.

import {bytes, element, number, plural, since, time} from './dom.js';
import {chart} from './chart.js';
import {live} from './live.js';
import {digestLink, unfinishedLink} from './records.js';
import {showReports} from './reports.js';
import {mayChooseTenant, mayReadTraffic, session} from './session.js';

const maxNotices = 12;
const headlines = {degraded: 'The cluster needs attention', no_majority: 'New protected requests are refused'};

// overview returns the page. It shows each change of the cluster until the signal is aborted.
export function overview(_parameters, signal) {
  const health = element('section', {class: 'health', 'aria-live': 'polite'});
  const figures = element('dl', {class: 'figures'});
  const reports = element('div');
  const nodes = element('div', {class: 'table'});
  const notices = element('ol', {class: 'notices'});
  const events = element('section', {class: 'card'}, element('h2', {}, 'Elections and warnings'), notices);
  const requests = chart({
    title: 'Requests per second', stacked: true, format: value => number(value < 10 ? Math.round(value * 10) / 10 : Math.round(value)),
    series: [
      {name: 'executed', label: 'Executed', color: 'green'},
      {name: 'replayed', label: 'Replayed', color: 'blue'},
      {name: 'refused', label: 'Refused', color: 'amber'},
      {name: 'unknown', label: 'Unknown', color: 'red'},
    ],
  });
  const latency = chart({
    title: 'Time to store an outcome', format: value => `${number(Number(value.toPrecision(2)))} ms`,
    series: [{name: 'p50', label: 'Median', color: 'blue'}, {name: 'p99', label: '99th percentile', color: 'amber'}],
  });

  const page = element('div', {class: 'overview'}, health, figures, reports, element('div', {class: 'charts'}, requests, latency),
    element('section', {class: 'card'}, element('h2', {}, 'Nodes'), nodes),
    events);
  const limited = element('p', {class: 'hint'}, 'This token belongs to one of several services. You can look up its keys, but see only the health of the cluster.');

  // showHealth replaces the text only if it is different, because screen readers read every change aloud.
  function showHealth(state, headline, details, link) {
    const text = [headline, ...details].join('\n');
    if (health.dataset.text === text) return;
    health.dataset.text = text;
    health.className = `health ${state}`;
    health.replaceChildren(element('h1', {}, link ? element('a', {href: link}, headline) : headline), element('ul', {}, details.map(detail => element('li', {}, detail))));
  }
  function showCluster() {
    const {cluster, connected, samples} = live;
    if (!cluster) return;
    const stopped = stoppedCount(cluster), resuming = sumRoutes(cluster, keys => keys.resuming ?? 0);
    const unknown = unknownCount(cluster), unfinished = unfinishedCount(cluster) - stopped - resuming;
    const details = [...cluster.problems, ...cluster.hints ?? []].map(text => sentence(text, cluster.members));
    if (!connected) showHealth('unreachable', 'This node does not respond', ['This page shows the last state that the node reported.']);
    else if (cluster.members.some(hasLostKeys)) showHealth('no_majority', 'The cluster has lost keys', details);
    else if (cluster.health !== 'healthy') showHealth(cluster.health, headlines[cluster.health], details);
    else if (cluster.warnings?.some(w => w.kind === 'breaker')) showHealth('degraded', 'Your service is in trouble', details);
    else if (unknown > 0) showHealth('degraded', `${plural(unknown, 'unknown outcome needs', 'unknown outcomes need')} to be settled`, details, '#unknown');
    else if (stopped > 0) showHealth('degraded', `${plural(stopped, 'operation waits', 'operations wait')} for a person`, details, unfinishedLink);
    else if (unfinished + resuming > 0) showHealth('degraded', `${plural(unfinished + resuming, 'operation is', 'operations are')} unfinished`, details, unfinishedLink);
    else if (cluster.unconfirmed_orders) showHealth('degraded', `${plural(cluster.unconfirmed_orders.count, 'paid order is', 'paid orders are')} unconfirmed`, details);
    else if (hasWarnings(cluster)) showHealth('degraded', 'Some operations may be unprotected', details);
    else showHealth('healthy', 'All is well', details);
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
    requests.update(samples);
    latency.update(samples);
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
  live.addEventListener('connected', showCluster, {signal});
  live.addEventListener('notices', showNotices, {signal});
  showCluster();
  showNotices();
  if (!mayReadTraffic()) {
    return element('div', {class: 'overview'}, health,
      element('p', {class: 'hint'}, `You can look up the keys of the tenant ${session.tenant}, but not change them. The audit log records the responses that you open.`));
  }
  return page;
}

// hasOnlyHealth reports whether the node has left out all that a service must not learn about the others.
// A full status has the start of at least the node itself.
function hasOnlyHealth({members, node_id}) { return members.some(({id, started_at}) => id === node_id && !started_at); }

// unknownCount returns the number of unknown keys, without unfinished operations.
export function unknownCount(cluster) { return sumRoutes(cluster, ({count, unfinished = 0}) => count - unfinished); }

// unfinishedCount returns the number of unfinished operations.
export function unfinishedCount(cluster) { return sumRoutes(cluster, ({unfinished = 0}) => unfinished); }

// stoppedCount returns how many of the unfinished operations wait for a person.
export function stoppedCount(cluster) { return sumRoutes(cluster, ({stopped = 0}) => stopped); }

function sumRoutes({unknown_keys = []}, count) { return unknown_keys.reduce((sum, keys) => sum + count(keys), 0); }

// hasWarnings reports whether the status says that an operation can run twice.
function hasWarnings({hints = [], unmatched = []}) {
  return unmatched.length > 0 || hints.some(hint => hint.startsWith('warning: '));
}

// hasLostKeys reports whether a member keeps keys that the cluster has lost.
function hasLostKeys({findings = []}) {
  return findings.some(({kind}) => kind === 'lost_entries');
}

// sentence capitalizes a text, unless it begins with the name of a node.
function sentence(text, members) {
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
