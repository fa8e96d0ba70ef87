// Follows the state of the cluster, and turns the counters of the nodes into rates.

import {send} from './api.js';
import {describeOutage, noUpdates} from './outage.js';

// live dispatches the events "cluster", "notices", and "outage" when the value of the same name changes.
export const live = Object.assign(new EventTarget(), {
  /** @type {{routes?: {routes: import('./routes.js').Route[]}, observing?: string[], services?: import('./session.js').Services} | null} */
  cluster: null, // the last response of GET /v1/cluster
  notices: null, // the last elections and warnings, newest first; null if the caller may not read them
  outage: null, // why no updates arrive, as describeOutage returns it; null while they do
  replays: 0, // how often the nodes have replayed a response, as far as this page knows
  replaysSince: '', // the earliest start of those nodes, because each counts from its own
  samples: [], // the traffic of the last two minutes, one sample per second
});

// unknownCount returns the number of unknown keys, without unfinished operations.
export function unknownCount(cluster) { return sumRoutes(cluster, ({count, unfinished = 0}) => count - unfinished); }

// unfinishedCount returns the number of unfinished operations.
export function unfinishedCount(cluster) { return sumRoutes(cluster, ({unfinished = 0}) => unfinished); }

// stoppedCount returns how many of the unfinished operations wait for a person.
export function stoppedCount(cluster) { return sumRoutes(cluster, ({stopped = 0}) => stopped); }

// resumingCount returns how many of the unfinished operations are being resumed.
export function resumingCount(cluster) { return sumRoutes(cluster, ({resuming = 0}) => resuming); }

function sumRoutes({unknown_keys = []}, count) { return unknown_keys.reduce((sum, keys) => sum + count(keys), 0); }

// The series that each counter of a node adds to. The counter unknown has refused retries, not lost outcomes.
const series = {executed: 'started', replayed: 'replayed', refused: 'refused', unknown: 'refused'};
const period = 120; // seconds

const previous = new Map(); // by node ID: its last counters, and when they arrived
const maxSilence = 5000; // milliseconds without an event, after which the connection counts as lost
const pause = 1000; // milliseconds before the next attempt to connect

let reading = new AbortController(); // aborted when the current connection is no longer needed
let silence; // the timer for maxSilence
let expired; // called when the session ends; undefined while nobody is signed in

// follow starts to follow the cluster. It calls whenExpired when the session ends.
export function follow(whenExpired) {
  expired = whenExpired;
  connect();
}

export function unfollow() {
  expired = undefined;
  disconnect();
  Object.assign(live, {cluster: null, notices: null, outage: null, replays: 0, replaysSince: '', samples: []});
  previous.clear();
}

function disconnect() {
  reading.abort();
  clearTimeout(silence);
}

// connect reads the events until the page is hidden, because browsers allow only a few connections to a node.
async function connect() {
  disconnect();
  if (!expired || document.hidden) return;
  const {signal} = reading = new AbortController();
  while (!signal.aborted) {
    const error = await readEvents(signal).catch(error => error);
    if (signal.aborted) return;
    if (error?.status === 401) return expired();
    clearTimeout(silence);
    setOutage(error?.status === undefined ? noUpdates : describeOutage(error));
    await new Promise(resolve => setTimeout(resolve, pause));
  }
}
document.addEventListener('visibilitychange', connect);

// readEvents handles the server-sent events until the connection ends.
async function readEvents(signal) {
  const {body} = await send('GET', 'v1/events', {signal});
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  for (let text = '';;) {
    const {value, done} = await reader.read();
    if (done) return;
    const events = (text + value).split('\n\n');
    text = events.pop();
    for (const event of events) {
      const [, name, data] = event.match(/^event: (.*)\ndata: (.*)$/);
      handle(name, JSON.parse(data));
    }
  }
}

function handle(name, data) {
  clearTimeout(silence);
  silence = setTimeout(() => {
    setOutage(noUpdates);
    connect();
  }, maxSilence);
  if (name === 'cluster') {
    live.cluster = data;
    addSample(data);
    setOutage(null);
  } else {
    live.notices = data.notices;
  }
  live.dispatchEvent(new Event(name));
}

function setOutage(outage) {
  if (live.outage?.headline === outage?.headline) return;
  live.outage = outage;
  live.dispatchEvent(new Event('outage'));
}

// addSample adds the change of the counters since the previous response.
function addSample(cluster) {
  const now = Date.now() / 1000;
  const sample = {at: now, latency: new Map(), started: 0, replayed: 0, refused: 0, unknown: unknownCount(cluster)};
  for (const {id, traffic, started_at} of cluster.members) {
    if (!traffic) continue; // The node is down.
    const last = previous.get(id);
    previous.set(id, {traffic, started_at, at: now});
    const restarted = last?.started_at !== started_at;
    live.replays += traffic.replayed - (restarted ? 0 : last.traffic.replayed);
    if (!live.replaysSince || started_at < live.replaysSince) live.replaysSince = started_at;
    if (!last) continue;
    const rate = (value, before) => (value - (restarted ? 0 : before ?? 0)) / Math.max(now - last.at, 0.1);
    for (const [counter, name] of Object.entries(series)) sample[name] += rate(traffic[counter], last.traffic[counter]);
    traffic.write_latency?.forEach(({le_ms, count}, i) => {
      const before = last.traffic.write_latency?.[i]?.count;
      sample.latency.set(le_ms, (sample.latency.get(le_ms) ?? 0) + rate(count, before));
    });
  }
  sample.p50 = quantile(sample.latency, 0.5);
  sample.p99 = quantile(sample.latency, 0.99);
  if (live.samples.length === 1) Object.assign(live.samples[0], sample, {at: live.samples[0].at}); // The first response has no rates.
  live.samples = [...live.samples.filter(({at}) => at > now - period), sample];
}

// quantile returns the latency in milliseconds that the given fraction of the writes does not exceed. Without writes,
// it returns null. buckets maps each upper bound to the cumulative number of writes.
function quantile(buckets, fraction) {
  const bounds = [...buckets];
  const total = bounds.at(-1)?.[1];
  if (!total) return null;
  let [lower, below] = [0, 0];
  for (const [upper, count] of bounds) {
    if (count >= fraction * total) return lower + (upper - lower) * (fraction * total - below) / (count - below);
    [lower, below] = [upper, count];
  }
}
