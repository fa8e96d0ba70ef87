// Shows the steps of an operation, and says what an unfinished operation needs.

import {element, plural, time} from './dom.js';
import {settlement} from './history.js';
import {keyLink, mayRepeat} from './records.js';

/** @typedef {import('./history.js').Step} Step */

/**
 * stepsView returns the steps in the order of their start, each with its attempts.
 * @param {Step[]} steps
 * @returns {HTMLElement}
 */
export function stepsView(steps) {
  return element('ol', {class: 'steps'}, steps.map(step => element('li', {},
    element('a', {href: keyLink(step.record)}, step.name),
    element('span', {class: mayHaveRepeated(step) ? 'repeated' : step.record.state}, stepState(step)),
    element('ol', {}, step.attempts.map(attempt => attemptView(attempt, step))))));
}

/** @param {Step} step */
function stepState(step) {
  const {record} = step;
  if (record.state === 'absent') return 'did not happen';
  if (record.state === 'unknown') return 'unknown';
  if (record.state === 'in_progress') return mayRepeat(record) ? 'unknown, safe to repeat' : 'running';
  return mayHaveRepeated(step) ? 'done, possibly more than once' : 'done';
}

/**
 * mayHaveRepeated reports whether a step was run again although the outcome of an earlier attempt was unknown.
 * @param {Step} step
 */
function mayHaveRepeated({attempts}) { return attempts.slice(0, -1).some(({outcome}) => outcome === 'unknown'); }

/**
 * @param {import('./history.js').Attempt} attempt
 * @param {Step} step
 */
function attemptView(attempt, {decisions}) {
  const {started_at, unknown_at, unknown_reason, operation_attempt, outcome, settled_by} = attempt;
  const where = operation_attempt ? ` in attempt ${operation_attempt}` : '';
  /** @type {(at: string | undefined, text: string, reason?: string) => unknown} */
  const line = (at, text, reason) => at && element('p', {}, time(at), element('span', {}, text, reason && [': ', element('bdi', {}, reason)]));
  if (outcome === 'executed' && settled_by === 'holder' && !unknown_at) return element('li', {}, line(started_at, `Ran${where}`));
  const settled = settlement(attempt, 'the step', decisions);
  return element('li', {},
    line(started_at, `Started${where}`), line(unknown_at, 'The outcome became unknown', unknown_reason), settled && line(settled.at, settled.title, settled.detail));
}

/**
 * stepDoubts returns a sentence for each step that may have run more than once, or that the operation can leave unfinished.
 * @param {Step[]} steps
 */
export function stepDoubts(steps) {
  return steps.flatMap(step => {
    const freed = step.attempts.some(({outcome, settled_by}, i) => outcome === 'not_executed' && settled_by !== 'holder' && i < step.attempts.length - 1);
    if (mayRepeat(step.record)) return [['The step ', nameOf(step), ' did not finish, so it may or may not have happened.']];
    if (mayHaveRepeated(step)) return [['The step ', nameOf(step), ' may have run more than once.']];
    return freed ? [['The step ', nameOf(step), ' ran again, because its earlier attempt was judged not to have happened.']] : [];
  });
}

/**
 * blockingSteps returns the steps that must be settled, or must end, before their operation can be completed.
 * @param {Step[]} steps
 */
export function blockingSteps(steps) {
  return steps.filter(({record: {state, on_lapse}}) => on_lapse !== 'retry' && (state === 'unknown' || state === 'in_progress'));
}

/**
 * explainUnfinished returns how far an unfinished operation got, and what a retry does.
 * @param {Step[]} steps
 */
export function explainUnfinished(steps) {
  const done = steps.filter(({record}) => record.state === 'completed').length, blocking = blockingSteps(steps);
  const [first] = blocking;
  const retry = !first ? 'resumes the operation. The steps that are done return their stored results, and the others run.' :
    first.record.state === 'in_progress' ? ['receives 409 request_in_progress until the step ', nameOf(first), ' ends.'] :
    first.record.lookup ? ['looks up the step ', nameOf(first), ', and resumes the operation if that settles it.'] :
    ['receives 409 outcome_unknown until the step ', nameOf(first), ' is settled.'];
  return {
    headline: 'The operation is unfinished',
    details: [
      `${done === 0 ? 'No step is' : plural(done, 'step is', 'steps are')} done. The operation continues only when a client repeats the request with this key.`,
      ...blocking.map(step => ['The step ', nameOf(step), step.record.state === 'unknown' ? ' may or may not have happened.' : ' is still running.']),
    ],
    retry,
  };
}

/** @param {Step} step */
function nameOf({name}) { return element('code', {}, name); }

/**
 * resultProblem returns why a step would not return the value that an operator has entered, or "" if it would.
 * @param {string} text
 */
export function resultProblem(text) {
  try {
    JSON.parse(text);
  } catch {
    return 'Enter the result as JSON. A text needs double quotes, such as "ch_123". If the step returns nothing, enter null.';
  }
  const numbers = text.replace(/"(?:[^"\\]|\\.)*"/g, '').match(/-?\d[\d.eE+-]*/g) ?? [];
  const rounded = numbers.find(number => /^-?\d+$/.test(number) ? !Number.isSafeInteger(Number(number)) : !Number.isFinite(Number(number)));
  return rounded ? `Node.js would round the number ${rounded.slice(0, 40)}. Put it in double quotes, or use the command onced keys resolve.` : '';
}
