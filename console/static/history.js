// Loads the history of a key, and describes its attempts: which of them may have run, and what settled each one.

import {get, keyPath} from './api.js';
import {decisionTitle} from './records.js';
import {mayChooseTenant} from './session.js';

/**
 * The types are the parts of the API's responses that the history needs.
 * @typedef {{tenant: string, scope: string, key: string}} ID
 * @typedef {{number: number, started_at?: string, unknown_at?: string, unknown_reason?: string, operation_attempt?: number,
 *   outcome: 'running' | 'unknown' | 'executed' | 'not_executed', settled_by?: 'holder' | 'lookup' | 'operator', settled_at?: string}} Attempt
 * @typedef {ID & {at: string, who: string, action: string, reason: string}} Decision
 * @typedef {{name: string, resume_at?: string, stopped?: string}} Progress
 * @typedef {ID & {state: string, attempt?: number, on_lapse?: string, imported?: boolean, lookup?: object, steps?: string[],
 *   unfinished?: boolean, operation?: Progress, unknown_reason?: string, lease_expires_at?: string, order_status?: string}} KeyRecord
 * @typedef {{name: string, state: string, record: KeyRecord, attempts: Attempt[], decisions?: Decision[]}} Step
 * @typedef {{attempts: Attempt[], steps: Step[], step?: object, remembered?: string[], decisions?: Decision[],
 *   story?: import('./story.js').Story}} History Only operators get the decisions.
 * @typedef {{kind: string, at?: string, title: string, detail?: string}} Event
 */

/**
 * loadHistory returns the history of a key. It adds the decisions of the steps that operators have settled.
 * @param {ID} id
 * @returns {Promise<History>}
 */
export async function loadHistory(id) {
  /** @type {History} */
  const history = {attempts: [], steps: [], ...await get(keyPath(id, '/history'), {}, id.tenant)};
  const settled = history.steps.filter(({attempts}) => history.decisions && attempts.some(({settled_by}) => settled_by === 'operator'));
  await Promise.all(settled.map(async step => step.decisions = (await loadHistory(step.record)).decisions));
  return history;
}

/**
 * listDecisions returns the newest decisions. A service's own token gets none beside other services, even with the role support.
 * @param {object} parameters
 * @param {string} [service]
 * @returns {Promise<Decision[]>}
 */
export function listDecisions(parameters, service) {
  return get('decisions', {...parameters, all_tenants: mayChooseTenant() || undefined}, undefined, service).then(page => page.decisions, error => {
    if (error.status !== 403) throw error;
    return [];
  });
}

/**
 * settlement returns what settled an attempt, and the operator's reason. It returns undefined if nothing has.
 * @param {Attempt} attempt
 * @param {string} name what the sentence calls the attempt
 * @param {Decision[]} [decisions] about its key
 * @returns {Event | undefined}
 */
export function settlement({outcome, settled_by, settled_at: at}, name, decisions = []) {
  const happened = outcome === 'executed', kind = happened ? 'good' : '';
  switch (settled_by) {
    case 'holder':
      return {kind, at, title: `The gateway or client reported that ${name} ${happened ? 'finished' : 'had no effect'}`};
    case 'lookup':
      return {kind, at, title: happened ? `A lookup found that ${name} happened` : `A lookup found no sign of ${name}`};
    case 'operator': {
      const decision = decisions.find(decision => decision.at === at);
      return {kind: 'person', at, title: decisionTitle(decision ?? {action: happened ? 'completed' : 'released', who: 'an operator'}), detail: decision?.reason};
    }
  }
}

/**
 * attemptName returns the name of an attempt within a sentence.
 * @param {Attempt} attempt
 */
function attemptName({number}) { return number === 0 ? 'an attempt from before a gap' : `attempt ${number}`; }

/**
 * attemptEvents returns the events of all attempts, oldest first. It leaves out what the record and the decisions show.
 * @param {KeyRecord} record
 * @param {History} history
 * @returns {Event[]}
 */
export function attemptEvents(record, {attempts, steps, decisions}) {
  return attempts.flatMap(attempt => {
    const {number, started_at, unknown_at, unknown_reason, operation_attempt, outcome, settled_by} = attempt;
    const started = steps.filter(step => step.attempts.some(a => a.operation_attempt === number)).map(({name}) => name);
    const detail = operation_attempt ? `In attempt ${operation_attempt} of the operation` : started.length > 0 ? `Steps that it started: ${started.join(', ')}` : undefined;
    const shown = settled_by === 'operator' ? decisions : (settled_by === 'holder' || record.order_status === 'paid') && outcome === 'executed' && record.state !== 'absent';
    return [
      number > 0 && {kind: '', at: started_at, title: `Attempt ${number} started`, detail},
      {kind: 'bad', at: unknown_at, title: steps.length > 0 ? `Attempt ${number} was interrupted` : `The outcome of ${attemptName(attempt)} became unknown`, detail: unknown_reason},
      !shown && settlement(attempt, attemptName(attempt)),
    ].filter(event => typeof event === 'object');
  });
}
