// Tells the services of a cluster apart (spec §3.22). Without a private service, no page mentions them.

import {get} from './api.js';
import {live} from './live.js';
import {session} from './session.js';

const defaultService = 'default';

// The status has newer services than the session, but not for every role.
live.addEventListener('cluster', () => session.services = live.cluster?.services ?? session.services);

/** refreshServices finds the services that were created after the session began. */
export async function refreshServices() { session.services = (await get('whoami')).services; }

/**
 * services returns all services as the API names them. It is empty if none is private, or if the token cannot choose one.
 * @returns {string[]}
 */
export function services() {
  const names = session.services?.private ?? [];
  return names.length > 0 ? [defaultService, ...names] : [];
}

/**
 * serviceOf returns the service of a tenant or of a route's digest.
 * @param {string} name
 */
export function serviceOf(name) { return name.includes('/') ? name.slice(0, name.indexOf('/')) : defaultService; }

/**
 * localName returns a tenant or a route's digest without its service.
 * @param {string} name
 */
export function localName(name) { return name.slice(name.indexOf('/') + 1); }

/**
 * serviceLabel returns the name by which operators know a service, or "" if there is no other one.
 * @param {string} service
 */
export function serviceLabel(service = defaultService) {
  if (service !== defaultService) return service;
  if (services().length === 0) return '';
  const names = session.services?.default ?? [];
  return names.length === 1 ? names[0] : service;
}

/**
 * ownerOf returns the serviceLabel of a record. Two tenants of the cluster itself belong to no service.
 * @param {{tenant: string}} record
 */
export function ownerOf({tenant}) {
  return ['onced:cluster', 'onced:notifications'].includes(tenant) ? '' : serviceLabel(serviceOf(tenant));
}

/**
 * inService returns the words that add a serviceLabel to a sentence, or "".
 * @param {string} label
 */
export function inService(label) { return label && ` in the service ${label}`; }

/**
 * serviceFlag returns the flag that limits a command to the service with a serviceLabel, or "".
 * @param {string} label
 */
export function serviceFlag(label) { return label && ` --service=${label}`; }
