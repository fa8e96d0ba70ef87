// Asks an operator for a reason, and resumes a named operation.

import {element} from './dom.js';
import {keyPath, post} from './api.js';
import {inService, ownerOf} from './services.js';

/** @typedef {import('./guards.js').Operation} Operation */

/**
 * resume asks for a reason, and resumes an operation. done is called after the record may have changed.
 * @param {Operation} record
 * @param {() => void} done
 */
export function resume(record, done) {
  const reason = element('input', {name: 'reason', required: true, pattern: '.*\\S.*', maxlength: 1000, autocomplete: 'off', placeholder: 'The fix is deployed'});
  const problem = element('p', {class: 'problem', role: 'alert'}), submit = element('button', {class: 'primary'}, 'Resume');
  /** @param {SubmitEvent} event */
  async function send(event) {
    event.preventDefault();
    submit.disabled = true;
    await post(keyPath(record, '/resolve'), {token: record.token, outcome: 'resumed', reason: reason.value}, record.tenant).then(() => dialog.close(), error => {
      submit.disabled = error.status === 404 || error.status === 409;
      problem.textContent = submit.disabled ? 'Nothing was resumed, because the record has changed.' : error.message;
    });
    done();
  }
  const dialog = element('dialog', {'aria-labelledby': 'question', close: () => dialog.remove()}, element('form', {submit: send},
    element('h2', {id: 'question'}, `Resume this operation${inService(ownerOf(record))}?`),
    element('p', {}, 'The steps of ', element('code', {}, record.key), ' that are done return their stored results, and the others run.'),
    element('label', {class: 'field'}, element('span', {}, 'Why can it continue?'), reason), problem,
    element('div', {class: 'actions'}, submit, element('button', {type: 'button', click: () => dialog.close()}, 'Cancel'))));
  document.body.append(dialog);
  dialog.showModal();
}
