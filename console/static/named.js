// Says how an interrupted named operation goes on.

import {element, time} from './dom.js';

/**
 * The explanation and the remedy for each reason of a stop. A test compares them with those of the commands.
 * @type {Record<string, [string, string]>}
 */
const stops = {
  step: ['a step may have happened, and no lookup can settle it', 'find out whether the step happened, and settle it'],
  code: ['its function cannot continue from the steps that have begun', 'deploy a function that can continue, and resume it; if the result of a step was not kept, supply it with onced keys resolve --step'],
  no_process: ['no process with its name has taken it for a minute', 'start a process that registers its name, with the same scope and a token of the same tenant'],
  crashes: ['its process has ended five times while running it', 'fix what ends the process, and resume it'],
  age: ['it has not ended within a day', 'fix the error in the log of its service, and resume it'],
  gap: ['it began before a restore, an import, or a loss of records', 'check that its remaining steps should still run, and resume it; if it was canceled or undone, settle it as completed instead'],
  erased: ['its input was erased', 'finish or undo it by hand, and settle it as completed'],
};

/**
 * progressText returns a sentence that says whether an operation needs a person, and why.
 * @param {import('./history.js').Progress} progress
 */
export function progressText({stopped}) { return stopped ? `It waits for a person, because ${stops[stopped]?.[0] ?? stopped}.` : 'It is being resumed.'; }

/**
 * explainNamed is like explainUnfinished.
 * @param {import('./history.js').Progress} progress
 * @param {string} reason why its last attempt has ended
 */
export function explainNamed({name, stopped, resume_at}, reason) {
  const [explanation, remedy] = stops[stopped ?? ''] ?? [stopped];
  return {
    headline: stopped ? 'The operation waits for a person' : 'The operation is being resumed',
    details: [
      stopped ? `It has stopped, because ${explanation}.` : ['A process that has registered ', element('code', {}, name), ' continues it from ', time(resume_at), '.'],
      ['Its last attempt was interrupted: ', element('bdi', {}, reason)],
      remedy ? [element('strong', {}, 'What to do: '), `${remedy}.`] : 'If it keeps failing, the log of its service says why.',
    ],
    retry: stopped && stopped !== 'no_process' ? 'receives 409 operation_pending, and runs nothing.' : 'resumes it at once.',
  };
}
