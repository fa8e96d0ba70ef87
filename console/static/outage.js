// Says why the console gets no data from its node, and what to do.

/** @typedef {{headline: string, details: string[]}} Outage */

/**
 * noUpdates lasts from the end of the node's events until the next attempt to connect has a result.
 * @type {Outage}
 */
export const noUpdates = {headline: 'This node has stopped sending updates', details: []};

/**
 * describeOutage explains why a call has failed.
 * @param {import('./api.js').Problem} error
 * @returns {Outage}
 */
export function describeOutage({code, message}) {
  if (!code) return {headline: 'This node does not respond', details: []}; // A proxy's error has no code either.
  // The code unavailable has several causes, which only its text tells apart.
  if (!message.includes('a majority of the nodes')) return {headline: 'This node cannot serve the page', details: [message]};
  const details = [
    'It responds, and can replay the responses that it has, but it refuses new protected requests.',
    'Start the other nodes again, or check the network. ' +
      'If their disks are lost, see docs/backup.md#recover-from-a-lost-majority.',
  ];
  if (message.includes('checking the token')) {
    details.push('It cannot check a stored token now. To see its status, sign in with a token from the tokens file.');
  }
  return {headline: 'This node cannot reach a majority of the nodes', details};
}
