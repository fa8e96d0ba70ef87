// Asks an operator what happened to operations whose outcome is unknown, and settles them.

import {element, plural, since, time} from './dom.js';
import {keyPath, post} from './api.js';
import {askDecision, field} from './decision.js';
import {settlingEffect} from './guards.js';
import {isMarker, isStep} from './records.js';
import {inService, ownerOf} from './services.js';
import {resultProblem} from './steps.js';

// settle asks what happened to the operations of the records. done is called after they may have changed. An unfinished
// or named operation must be the only record. All records must belong to one service.
export function settle(records, done) {
  const one = records.length === 1;
  const [{unfinished, operation}] = records;
  const it = records.every(isStep) ? 'step' : 'operation';
  const these = one ? `this ${it}` : `these ${records.length} ${it}s`;
  const where = inService(ownerOf(records[0]));
  const inputs = resultInputs(records);
  const warning = element('p', {class: 'warning', hidden: true});
  const effect = element('p', {class: 'effect', role: 'status'});
  let timer;

  function warn(text) {
    warning.hidden = !text;
    warning.replaceChildren(element('span', {}, text));
  }
  function offerCompletion(left, keys) {
    const mixed = new Set(left.filter(isStep).map(({step}) => step?.name)).size > 1;
    warn(mixed && 'Different steps have different results. Select only steps with the same name.');
    return {action: 'completed', label: `Mark ${keys} as completed`, style: 'primary', disabled: mixed};
  }
  function offerRelease(left, keys) {
    const running = left.filter(({may_run_until}) => Date.parse(may_run_until) > Date.now());
    const until = running.map(({may_run_until}) => may_run_until).sort().at(-1);
    if (until) {
      timer = setTimeout(update, Date.parse(until) - Date.now() + 1);
      warn([`${one ? `The ${it}` : plural(running.length, it)} may still be running until `, time(until),
        '. Wait until then. Otherwise, a customer may pay twice.']);
    } else {
      warn(`A retry can then run the ${it} again. If it already happened, a customer may pay twice.`);
    }
    return {action: 'released', label: `Release ${keys}`, style: 'danger', disabled: until !== undefined};
  }
  function offer({outcome}, left) {
    clearTimeout(timer);
    if (!outcome) return {action: '', label: 'Settle', disabled: true};
    const happened = outcome === 'completed';
    const keys = plural(left.length, it === 'step' ? it : 'key');
    inputs.hidden = inputs.disabled = !happened;
    effect.replaceChildren(element('span', {}, settlingEffect(left, happened)));
    return happened ? offerCompletion(left, keys) : offerRelease(left, keys);
  }

  const choices = unfinished ? [
    element('p', {class: 'warning'}, 'The remaining steps will never run, and nothing undoes those that are done. ',
      'To run the rest instead, ', operation ? 'resume it.' : 'repeat the request with its key.'),
    choice('completed', 'Yes, I have finished or undone it'),
  ] : [
    choice('completed', one ? 'Yes, it happened' : 'Yes, all of them happened'),
    choice('released', one ? 'No, it did not happen' : 'No, none of them happened'),
  ];
  const update = askDecision({
    records,
    title: unfinished ? `Did you finish this operation${where} by hand?` : `Did ${these}${where} happen?`,
    content: [!one && timesOf(records), choices, inputs, warning, effect],
    reason: {label: 'How do you know?', example: 'Found as ch_123 at the payment provider'},
    offer,
    send,
    done,
  });
}

// timesOf says when the keys were first used, so that those of an earlier incident do not go unnoticed.
function timesOf(records) {
  const times = records.map(record => record.created_at).toSorted();
  return element('p', {}, `The oldest key was first used ${since(times[0])}, and the newest ${since(times.at(-1))}.`);
}

function choice(value, label) {
  return element('label', {class: 'choice'}, element('input', {type: 'radio', name: 'outcome', value, required: true}), label);
}

// returnsJSON reports whether the callers of a record read its body as a function's result, and ignore its status.
function returnsJSON(record) { return isStep(record) || record.operation !== undefined; }

// resultInputs returns the inputs for what the completed records store. They are hidden at first.
function resultInputs(records) {
  const one = records.length === 1;
  const group = (legend, ...fields) => element('fieldset', {}, element('legend', {}, legend), fields);
  const textarea = properties => element('textarea', {rows: 3, spellcheck: 'false', ...properties});
  const placeholder = '{"id": "ch_123"}';
  const json = textarea({name: 'result', required: true, placeholder});
  json.addEventListener('input', () => json.setCustomValidity(resultProblem(json.value)));
  const isNamed = records[0].operation !== undefined;
  const legend = isNamed ? 'Its callers receive this as the result of a successful call' :
    `${one ? 'The step' : 'Each of these steps'} returns this result to its handler`;
  const hint = `Enter what the ${isNamed ? 'operation' : 'step'}’s function would have returned, with all fields that ` +
    `${isNamed ? 'its callers' : 'later steps'} use. If it returns nothing, enter null.`;
  return element('fieldset', {class: 'inputs', hidden: true, disabled: true},
    records.some(record => !isMarker(record) && !returnsJSON(record)) && group(
      one ? 'Retries receive this response' : 'Retries of all these requests receive this response',
      field('Status', element('input', {name: 'status', type: 'number', min: 200, max: 599, required: true, placeholder: '201'})),
      field('Body', textarea({name: 'body', placeholder}))),
    records.some(isMarker) && group('The application reads this value from its Redis key',
      field('Value', textarea({name: 'value'}))),
    records.some(returnsJSON) && group(legend, field('Result as JSON', json), element('p', {class: 'hint'}, hint)));
}

// send settles a record only if its token has not changed since the page loaded it.
function send(record, {outcome, reason, status, body, value, result}) {
  const {scope, key, token, tenant} = record;
  if (isMarker(record)) return post('redis/markers', {scope, key, token, outcome, reason, value}, tenant);
  const content = returnsJSON(record) ? {status: 200, body: result} : {status: Number(status), body};
  const response = outcome === 'completed' ? {headers: [['Content-Type', 'application/json']], ...content} : undefined;
  return post(keyPath(record, '/resolve'), {token, outcome, reason, response}, tenant);
}
