// The card with the groups of keys that wait for an operator. The node forms them from all keys.

import {element, plural, replaceIfChanged, time} from './dom.js';
import {serviceFlag, serviceLabel} from './services.js';

/** @typedef {{id: string, route: string, reason: string, count: number, first: string, last: string, private_service?: string}} Group */

/**
 * showGroups fills a container with the card. It keeps the card while nothing changes, so that a command can be copied.
 * @param {HTMLElement} container
 * @param {Group[]} all
 * @param {string} [service] limits the card to its groups
 */
export function showGroups(container, all = [], service) {
  const groups = all.filter(group => !service || labelOf(group) === serviceLabel(service));
  replaceIfChanged(container, groups.length > 0 && element('section', {class: 'card groups'},
    element('h2', {}, `${plural(groups.reduce((sum, {count}) => sum + count, 0), 'key waits', 'keys wait')} for an operator`),
    element('p', {class: 'hint'}, 'Each command lists one group. To settle it from a provider’s report, pass the same flags to ',
      element('code', {}, 'onced keys resolve --report'), '. The numbers can be 10 seconds old.'),
    element('ul', {}, groups.map(item))));
}

/**
 * labelOf returns the serviceLabel of a group. The sum of the groups that are not listed has none.
 * @param {Group} group
 */
function labelOf({id, private_service}) { return id && serviceLabel(private_service); }

/** @param {Group} group */
function item(group) {
  const {id, route, reason, count, first, last} = group, service = labelOf(group);
  return element('li', {},
    element('strong', {}, plural(count, 'key'), service && ` · ${service}`, route && ` · ${route}`), ' · ', time(first), ' to ', time(last),
    element('p', {}, reason),
    id && element('code', {}, `onced keys list${serviceFlag(service)} --all-tenants --group ${id}`));
}
