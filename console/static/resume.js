// Asks an operator for a reason, and resumes a named operation.

import {element} from './dom.js';
import {keyPath, post} from './api.js';
import {askDecision} from './decision.js';
import {inService, ownerOf} from './services.js';

/**
 * resume opens the dialog. done is called after the record may have changed.
 * @param {import('./guards.js').Operation} record
 * @param {() => void} done
 */
export function resume(record, done) {
  const {token, tenant} = record;
  askDecision({
    records: [record],
    title: `Resume this operation${inService(ownerOf(record))}?`,
    content: [element('p', {}, 'Its steps that are done return their stored results, and the others run.')],
    reason: {label: 'Why can it continue?', example: 'The fix is deployed'},
    offer: () => ({action: 'resumed', label: 'Resume', style: 'primary'}),
    send: (_, {reason}) => post(keyPath(record, '/resolve'), {token, outcome: 'resumed', reason}, tenant),
    done,
  });
}
