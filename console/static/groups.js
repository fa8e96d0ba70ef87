// The card with the groups of keys that wait for an operator. The node forms them from all keys.

import {element, plural, time} from './dom.js';

/** @typedef {{id: string, route: string, reason: string, count: number, first: string, last: string}} Group */

/**
 * showGroups fills a container with the card. It keeps the card while nothing changes, so that a command can be copied.
 * @param {HTMLElement} container
 * @param {Group[]} groups
 */
export function showGroups(container, groups = []) {
  const state = JSON.stringify(groups);
  if (container.dataset.state === state) return;
  container.dataset.state = state;
  container.replaceChildren(groups.length === 0 ? '' : element('section', {class: 'card groups'},
    element('h2', {}, `${plural(groups.reduce((sum, {count}) => sum + count, 0), 'key waits', 'keys wait')} for an operator`),
    element('p', {class: 'hint'}, 'Each command lists one group. To settle it from a provider’s report, pass the same flags to ',
      element('code', {}, 'onced keys resolve --report'), '. The numbers can be 10 seconds old.'),
    element('ul', {}, groups.map(item))));
}

/** @param {Group} group */
function item({id, route, reason, count, first, last}) {
  return element('li', {},
    element('strong', {}, plural(count, 'key'), route && ` · ${route}`), ' · ', time(first), ' to ', time(last),
    element('p', {}, reason),
    id && element('code', {}, `onced keys list --all-tenants --group ${id}`));
}
