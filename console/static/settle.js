// Asks an operator what happened to operations whose outcome is unknown, and settles them.

import {element, plural, since, time} from './dom.js';
import {keyPath, post} from './api.js';
import {settlingEffect} from './guards.js';
import {isMarker, isStep, keyName, summary} from './records.js';
import {inService, ownerOf} from './services.js';
import {resultProblem} from './steps.js';

const parallel = 8;
const shown = 5; // operations in the question

// settle asks what happened to the operations of the records. done is called after some of them are settled. An
// unfinished operation must be the only record, and can only be completed. All records must belong to one service.
export function settle(records, done) {
  const one = records.length === 1, steps = records.filter(isStep), [{unfinished, operation}] = records;
  const it = steps.length === records.length ? 'step' : 'operation', these = one ? `this ${it}` : `these ${records.length} ${it}s`;
  const where = inService(ownerOf(records[0]));
  const response = fieldset(one ? 'Retries receive this response' : 'Retries of all these requests receive this response', records.some(record => !isMarker(record) && !isStep(record)),
    field('Status', element('input', {name: 'status', type: 'number', min: 200, max: 599, required: true, placeholder: '201'})),
    field('Body', element('textarea', {name: 'body', rows: 3, spellcheck: 'false', placeholder: '{"id": "ch_123"}'})));
  const value = fieldset('The application reads this value from its Redis key', records.some(isMarker),
    field('Value', element('textarea', {name: 'value', rows: 3, spellcheck: 'false'})));
  const json = element('textarea', {name: 'result', rows: 3, required: true, spellcheck: 'false', placeholder: '{"id": "ch_123"}',
    input: () => json.setCustomValidity('')});
  const result = fieldset(steps.length === 1 ? 'The step returns this result to its handler' : 'Each of these steps returns this result to its handler', steps.length > 0,
    field('Result as JSON', json),
    element('p', {class: 'hint'}, 'Enter what the step’s function would have returned, with all fields that later steps use. If it returns nothing, enter null.'));
  const warning = element('p', {class: 'warning', hidden: true});
  const effect = element('p', {class: 'effect', role: 'status'});
  const problem = element('p', {class: 'problem', role: 'alert'});
  const submit = element('button', {disabled: true}, 'Settle'), cancel = element('button', {type: 'button', click: () => dialog.close()}, 'Cancel');
  let left = records; // the records that are not settled yet

  function choose({target}) {
    const happened = target.value === 'completed', keys = plural(left.length, it === 'step' ? it : 'key');
    const running = happened ? [] : left.filter(({may_run_until}) => Date.parse(may_run_until) > Date.now());
    const until = running.map(({may_run_until}) => may_run_until).sort().at(-1);
    if (until) setTimeout(() => dialog.open && target.checked && choose({target}), Date.parse(until) - Date.now() + 1);
    for (const fields of [response, value, result]) fields.hidden = fields.disabled = !happened || !fields.used;
    const mixed = happened && steps.some(({step}) => step?.name !== steps[0].step?.name);
    warning.hidden = happened && !mixed;
    warning.replaceChildren(...mixed ? ['Different steps have different results. Select only steps with the same name.'] : until ? [
      `${one ? `The ${it}` : plural(running.length, it)} may still be running until `, time(until),
      '. Wait until then. Otherwise, a customer may pay twice.'] :
      [`The next retry runs the ${it}. If it already happened, a customer may pay twice.`]);
    effect.replaceChildren(element('span', {}, settlingEffect(left, happened)));
    submit.disabled = mixed || until !== undefined;
    submit.className = happened ? 'primary' : 'danger';
    submit.textContent = happened ? `Mark ${keys} as completed` : `Release ${keys}`;
  }
  async function send(event) {
    event.preventDefault();
    json.setCustomValidity(resultProblem(json.value));
    if (!json.reportValidity()) return;
    submit.disabled = true;
    cancel.textContent = 'Stop';
    const failures = await settleAll(left, Object.fromEntries(new FormData(event.target)), () => !dialog.open, count => submit.textContent = `Settling ${count} of ${left.length}…`);
    done(); // Some records are settled now, by this operator or by others.
    if (failures.length === 0) return dialog.close();
    const {error} = failures[0];
    problem.textContent = `${plural(failures.length, 'key')} could not be settled: ${hasChanged(error) ? 'the outcome has already been settled, or a new attempt has started' : error.message}`;
    left = failures.filter(({error}) => !hasChanged(error)).map(({record}) => record);
    submit.disabled = left.length === 0;
    submit.textContent = left.length > 0 ? 'Try again' : 'Not settled';
    cancel.textContent = 'Close';
  }
  const dialog = element('dialog', {'aria-labelledby': 'question', close: () => dialog.remove()}, element('form', {submit: send},
    element('h2', {id: 'question'}, unfinished ? `Did you finish this operation${where} by hand?` : `Did ${these}${where} happen?`),
    element('ul', {}, records.slice(0, shown).map(record =>
      element('li', {}, element('code', {}, keyName(record)), ' ', element('small', {}, summary(record)),
        isStep(record) && element('small', {class: 'line'}, 'Key for the provider: ', element('code', {}, record.key)))),
      records.length > shown && element('li', {}, `and ${records.length - shown} more`)),
    !one && timesOf(records),
    unfinished ? [
      element('p', {class: 'warning'}, 'The remaining steps will never run, and nothing undoes those that are done. To run the rest instead, ',
        operation ? 'resume it.' : 'repeat the request with its key.'),
      choice('completed', 'Yes, I have finished or undone it', choose),
    ] : [
      choice('completed', one ? 'Yes, it happened' : 'Yes, all of them happened', choose),
      choice('released', one ? 'No, it did not happen' : 'No, none of them happened', choose),
    ],
    response, value, result, warning, effect,
    field('How do you know?', element('input', {name: 'reason', required: true, maxlength: 1000, autocomplete: 'off', placeholder: 'Found as ch_123 at the payment provider'})),
    problem, element('div', {class: 'actions'}, submit, cancel)));
  document.body.append(dialog);
  dialog.showModal();
}

// timesOf says when the keys were first used, so that those of an earlier incident do not go unnoticed.
function timesOf(records) {
  const times = records.map(record => record.created_at).toSorted();
  return element('p', {}, `The oldest key was first used ${since(times[0])}, and the newest ${since(times.at(-1))}.`);
}

function field(label, input) { return element('label', {class: 'field'}, element('span', {}, label), input); }

function choice(value, label, change) {
  return element('label', {class: 'choice'}, element('input', {type: 'radio', name: 'outcome', value, required: true, change}), label);
}

// fieldset returns fields that are hidden at first. used reports whether the records need them.
function fieldset(legend, used, ...fields) {
  return Object.assign(element('fieldset', {hidden: true, disabled: true}, element('legend', {}, legend), fields), {used});
}

// hasChanged reports whether a record could not be settled because it is no longer the one that the page shows.
function hasChanged({status}) { return status === 404 || status === 409; }

// settleAll settles the records until stopped returns true, and returns the failures. It calls progress with the number
// of records that it has started to settle.
async function settleAll(records, decision, stopped, progress) {
  const waiting = [...records], failures = [];
  async function work() {
    while (waiting.length > 0 && !stopped()) {
      const record = waiting.shift();
      await settleOne(record, decision).catch(error => failures.push({record, error}));
      progress(records.length - waiting.length);
    }
  }
  await Promise.all(Array.from({length: parallel}, work));
  return failures;
}

// settleOne settles a record only if its token has not changed since the page loaded it.
function settleOne(record, {outcome, reason, status, body, value, result}) {
  const {scope, key, token, tenant} = record, completed = outcome === 'completed';
  if (isMarker(record)) return post('redis/markers', {scope, key, token, outcome, reason, value: completed ? value : undefined}, tenant);
  const response = {headers: [['Content-Type', 'application/json']], ...isStep(record) ? {status: 200, body: result} : {status: Number(status), body}};
  return post(keyPath(record, '/resolve'), {token, outcome, reason, response: completed ? response : undefined}, tenant);
}
