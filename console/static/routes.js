// Finds out what the routes of the gateways say about a record.

import {followsOrder} from './guards.js';
import {live} from './live.js';
import {localName, serviceOf} from './services.js';

/**
 * @typedef {{digest: string, service: string, match: string, status: string, lookup: boolean}} Route
 * @typedef {import('./guards.js').Operation & {service?: string, route_digest?: string, lookup?: object}} RoutedRecord
 */

/**
 * routesOf returns the routes that can have written a record. Only an unknown record identifies its route.
 * @param {RoutedRecord} record
 * @returns {Route[]}
 */
function routesOf({tenant, service, route, route_digest}) {
  const routes = (live.cluster?.routes?.routes ?? []).filter(({digest}) => serviceOf(digest) === serviceOf(tenant));
  if (route_digest) return routes.filter(({digest}) => localName(digest) === localName(route_digest));
  return service ? routes.filter(({match}) => match === route) : [];
}

/**
 * gatewayName returns the service name of the gateway that ran an operation, or "" if it has none, or if several are possible.
 * @param {RoutedRecord} record
 */
export function gatewayName(record) {
  const [name = '', ...others] = new Set(routesOf(record).map(({service}) => service));
  return others.length > 0 || name === '(nodes)' ? '' : name;
}

/**
 * hasLookup reports whether a lookup can settle an unknown record. It returns undefined if the cluster cannot tell.
 * @param {RoutedRecord} record
 */
export function hasLookup(record) {
  if (record.erased_at) return undefined; // No lookup runs, even if the route has one.
  if (record.lookup || followsOrder(record)) return true;
  if (!record.route_digest) { // Middleware announces its lookup in the record. Gateways and imports do not.
    const isFromMiddleware = record.route && !record.service && !record.imported;
    return isFromMiddleware ? false : undefined;
  }
  const [route] = routesOf(record);
  // A later route can have added a lookup, and a route that only observes does not announce its own.
  if (route?.status !== 'active' || live.cluster?.observing?.includes(route.match)) return undefined;
  return route.lookup;
}
