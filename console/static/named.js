// Says in a list whether an interrupted named operation goes on.

/**
 * The explanation for each reason of a stop. A test compares them with those of the node.
 * @type {Record<string, string>}
 */
const stops = {
  step: 'a step may have happened, and no lookup can settle it',
  code: 'its function cannot continue from the steps that have begun',
  no_process: 'no process with its name has taken it for a minute',
  crashes: 'its process has ended five times while running it',
  age: 'it has not ended within a day',
  gap: 'it began before a restore, an import, or a loss of records',
  erased: 'its input was erased',
};

/**
 * progressText returns a sentence that says whether an operation needs a person, and why.
 * @param {import('./history.js').Progress} progress
 */
export function progressText({stopped}) { return stopped ? `It waits for a person, because ${stops[stopped] ?? stopped}.` : 'It is being resumed.'; }
