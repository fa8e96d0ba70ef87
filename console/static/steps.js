// Shows the steps of an operation.

import {element, time} from './dom.js';
import {settlement} from './history.js';
import {keyLink} from './records.js';

/** @typedef {import('./history.js').Step} Step */

/**
 * stepsView returns the steps in the order of their start, each with its attempts.
 * @param {Step[]} steps
 * @returns {HTMLElement}
 */
export function stepsView(steps) {
  return element('ol', {class: 'steps'}, steps.map(step => element('li', {},
    element('a', {href: keyLink(step.record)}, step.name),
    element('span', {class: stateStyle(step)}, step.state),
    element('ol', {}, step.attempts.map(attempt => attemptView(attempt, step))))));
}

/** @param {Step} step */
function stateStyle({record, state}) { return record.state === 'completed' && state !== 'done' ? 'repeated' : record.state; }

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
 * blockingSteps returns the steps that must be settled, or must end, before their operation can be completed.
 * @param {Step[]} steps
 */
export function blockingSteps(steps) {
  return steps.filter(({record: {state, on_lapse}}) => on_lapse !== 'retry' && (state === 'unknown' || state === 'in_progress'));
}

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
