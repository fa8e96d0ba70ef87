// The dialog in which an operator decides about records. It asks for the reason, sends the decision for the records that
// it lists, and says what became of each one.

import {element, plural} from './dom.js';
import {get, keyPath} from './api.js';
import {decisionTitle, isMarker, isStep, keyName, summary} from './records.js';
import {maySettle, session} from './session.js';

const parallel = 8; // calls
const pause = 1000; // milliseconds between attempts to find out a result

/**
 * @typedef {import('./guards.js').Operation & {reported_unknown_at?: string}} Operation
 * @typedef {import('./history.js').Decision} Decision
 * @typedef {Record<string, string>} Fields The values of the form, including the reason.
 *
 * @typedef {object} Offer What the submit button does.
 * @property {string} action of the decision that the node stores
 * @property {string} label
 * @property {string} [style] the button's CSS class
 * @property {boolean} [disabled]
 *
 * @typedef {object} Question
 * @property {Operation[]} records
 * @property {unknown} title
 * @property {(record: Operation) => unknown} [name] returns what the dialog calls a record; by default, its key
 * @property {unknown[]} content follows the list of the records
 * @property {{label: string, example: string}} reason
 * @property {(fields: Fields, left: Operation[]) => Offer} offer is called after each change, and can adapt the content
 * @property {(record: Operation, fields: Fields) => Promise<void>} send
 * @property {() => void} done is called after the records may have changed
 *
 * @typedef {{state: keyof typeof headings | 'confirmed', detail?: string}} Result
 */

// The report has a section for each state of a record whose decision is not confirmed. Only a refusal is final.
const headings = {
  unknown: 'The result is not known for',
  refused: 'Nothing was changed for',
  failed: 'The decision is not stored for',
  unsent: 'The decision was not sent for',
};

/**
 * askDecision opens the dialog. It returns a function that calls the question's offer again.
 * @param {Question} question
 * @returns {() => void}
 */
export function askDecision({records, title, name = defaultName, content, reason, offer, send, done}) {
  /** @type {Map<Operation, Result>} */
  const results = new Map();
  let left = records; // neither confirmed nor refused
  let sending = false;
  let stopped = false;

  const reasonInput = element('input', {
    name: 'reason', required: true, pattern: '.*\\S.*', title: 'The reason must have more than spaces.',
    maxlength: 1000, autocomplete: 'off', placeholder: reason.example,
  });
  const inputs = element('fieldset', {class: 'inputs'}, content, field(reason.label, reasonInput));
  const report = element('div', {class: 'report', role: 'alert'});
  const submit = element('button');
  const cancel = element('button', {type: 'button', click: () => sending ? stop() : dialog.close()});
  const form = element('form', {input: update, submit: sendAll},
    element('h2', {id: 'question'}, title),
    element('ul', {class: 'records'}, records.map(record => recordItem(record, name))),
    inputs, report, element('div', {class: 'actions'}, submit, cancel));
  const dialog = element('dialog', {'aria-labelledby': 'question', close: () => {
    stop();
    if (!dialog.open) dialog.remove();
  }}, form);

  function stop() { stopped = true; }
  function open() {
    document.body.append(dialog);
    dialog.showModal();
  }
  function readFields() { return /** @type {Fields} */ (Object.fromEntries(new FormData(form))); }

  function update() {
    if (sending) return;
    cancel.textContent = results.size > 0 ? 'Close' : 'Cancel';
    inputs.hidden = submit.hidden = submit.disabled = left.length === 0;
    if (left.length === 0) return;
    const {label, style = '', disabled = false} = offer(readFields(), left);
    Object.assign(submit, {textContent: label, className: style, disabled});
  }
  function showReport() {
    report.replaceChildren(...reportOf(results, name));
    report.scrollIntoView({block: 'nearest'});
  }

  /** @param {SubmitEvent} event */
  async function sendAll(event) {
    event.preventDefault();
    update();
    if (submit.disabled || !form.reportValidity()) return;
    const fields = readFields();
    fields.reason = fields.reason.trim();
    const {action} = offer(fields, left);
    const waiting = [...left];
    [sending, stopped] = [true, false];
    inputs.disabled = submit.disabled = true;
    cancel.textContent = 'Stop';
    for (const record of left) results.delete(record);
    report.replaceChildren();

    async function work() {
      for (let record; !stopped && (record = waiting.shift());) {
        submit.textContent = `Sending ${left.length - waiting.length} of ${left.length}…`;
        await sendOne(record, action, fields);
      }
    }
    await Promise.all(Array.from({length: parallel}, work));
    for (const record of waiting) results.set(record, {state: 'unsent'});
    sending = inputs.disabled = false;
    finish();
  }

  /**
   * @param {Operation} record
   * @param {string} action
   * @param {Fields} fields
   */
  async function sendOne(record, action, fields) {
    results.set(record, await attempt(record, () => send(record, fields)));
    if (results.get(record)?.state !== 'unknown') return;
    submit.textContent = 'Finding out…';
    showReport();
    while (!stopped) {
      const result = await findOut(record, action, fields.reason).catch(() => undefined);
      if (result) {
        results.set(record, result);
        return;
      }
      await new Promise(resolve => setTimeout(resolve, pause));
    }
  }

  function finish() {
    if (!maySettle()) return; // The operator has signed out.
    done();
    if (records.every(record => results.get(record)?.state === 'confirmed')) return dialog.close();
    left = left.filter(record => !['confirmed', 'refused'].includes(results.get(record)?.state ?? ''));
    update();
    if (!dialog.open) open(); // Escape or Back must not hide that a decision is missing.
    showReport();
    cancel.focus();
  }

  update();
  open();
  return update;
}

/**
 * field returns an input with its label.
 * @param {string} label
 * @param {HTMLElement} input
 */
export function field(label, input) {
  return element('label', {class: 'field'}, element('span', {}, label), input);
}

/** @param {Operation} record */
function defaultName(record) { return element('code', {}, keyName({step: undefined, ...record})); }

/**
 * @param {Operation} record
 * @param {(record: Operation) => unknown} name
 */
function recordItem(record, name) {
  return element('li', {}, name(record), ' ', element('small', {}, summary(record)),
    isStep(record) && element('small', {class: 'line'}, 'Key for the provider: ', element('code', {}, record.key)));
}

/**
 * attempt makes the call for a record, and returns what its response proves.
 * @param {Operation} record
 * @param {() => Promise<void>} call
 * @returns {Promise<Result>}
 */
async function attempt(record, call) {
  try {
    await call();
    return {state: 'confirmed'};
  } catch (thrown) {
    const error = /** @type {import('./api.js').Problem} */ (thrown);
    if (error.isTemporary) return {state: 'unknown', detail: error.message}; // The cluster can still store it.
    if (error.status !== 404 && error.status !== 409) return {state: 'failed', detail: error.message};
    // The node names who has decided, except for a marker.
    const [other] = isMarker(record) ? await decisionsSince(record).catch(() => []) : [];
    if (other) return {state: 'refused', detail: `${decisionTitle(other)}: ${other.reason}`};
    const hasChanged = error.status === 404 || error.code === 'stale_token';
    return {state: 'refused', detail: hasChanged ? `The record has changed: ${error.message}` : error.message};
  }
}

/**
 * findOut looks for the operator's own decision in the history of a record. It changes nothing.
 * @param {Operation} record
 * @param {string} action
 * @param {string} reason
 * @returns {Promise<Result>}
 */
async function findOut(record, action, reason) {
  const decisions = await decisionsSince(record);
  const isStored = decisions.some(d => d.who === session.name && d.action === action && d.reason === reason);
  if (isStored) return {state: 'confirmed'};
  const others = decisions.map(decision => ` ${decisionTitle(decision)}: ${decision.reason}.`).join('');
  return {state: 'failed', detail: `The call got no result, and the key’s history does not have your decision so far.${others}`};
}

/**
 * decisionsSince returns the decisions that are newer than a record, newest first. The others are about earlier attempts.
 * @param {Operation} record as the dialog shows it
 * @returns {Promise<Decision[]>}
 */
async function decisionsSince(record) {
  const times = [record.created_at, record.reported_unknown_at, record.completed_at].filter(at => at !== undefined);
  const changed = Math.max(...times.map(Date.parse));
  /** @type {{decisions?: Decision[]}} */
  const {decisions = []} = await get(keyPath(record, '/history'), {}, record.tenant);
  return decisions.filter(({at}) => Date.parse(at) > changed);
}

/**
 * reportOf counts the confirmed decisions, and names all other records.
 * @param {Map<Operation, Result>} results
 * @param {(record: Operation) => unknown} name
 */
function reportOf(results, name) {
  /** @param {string} wanted */
  const having = wanted => [...results].filter(([, {state}]) => state === wanted);
  const sections = Object.entries(headings).filter(([state]) => having(state).length > 0).map(([state, heading]) =>
    element('section', {class: 'warning'},
      element('strong', {}, `${heading} ${plural(having(state).length, 'key')}:`),
      element('ul', {class: 'records'}, having(state).map(([record, {detail}]) =>
        element('li', {}, name(record), ' ', element('small', {}, record.tenant), detail && element('p', {}, detail))))));
  const confirmed = having('confirmed').length;
  if (confirmed === 0) return sections;
  return [element('p', {}, `The decision is stored for ${plural(confirmed, 'key')}.`), ...sections];
}
