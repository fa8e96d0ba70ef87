// Describes records and decisions in words.

// mayRepeat reports whether the next request runs the operation again, because it is marked as safe to repeat.
export function mayRepeat(record) {
  return record.state === 'in_progress' && record.on_lapse === 'retry' && Date.parse(record.lease_expires_at) < Date.now();
}

// isStep reports whether the record is a step of an operation.
export function isStep({scope}) { return scope === 'onced:step'; }

// keyName returns what a list calls a record. The key of a step means nothing to a reader.
export function keyName({key, step}) { return step ? `Step ${step.name} of ${step.key}` : key; }

// isInternal reports whether the record is one of onced's own. Operators do not need to settle these.
export function isInternal({scope}) { return scope === 'onced:gateway'; }

// isMarker reports whether the record is a marker: a value that an application stores through the Redis port while its
// operation runs. Markers have no page.
export function isMarker({scope}) { return scope.startsWith('onced:redis:'); }

const actions = {
  completed: 'Marked as completed', released: 'Released', resumed: 'Resumed', erased: 'Erased', deleted: 'Deleted',
  allowed: 'Another operation allowed', checked: 'Marked as checked',
};

// decisionTitle returns what an operator decided about a key, such as "Released by alice".
export function decisionTitle({action, who}) { return `${actions[action]} by ${who}`; }

// keyLink returns the address of a key's page.
export function keyLink({tenant, scope, key}) { return `#key?${new URLSearchParams({tenant, scope, key})}`; }

// unfinishedLink is the address of the list of unfinished operations.
export const unfinishedLink = '#unknown?unfinished=true';

// digestLink returns the address of the page that finds a key by the digest in a log line. Without a service, it looks in all.
export function digestLink({tenant, key_digest}, service) {
  return `#key?${new URLSearchParams({tenant, digest: key_digest, ...service && {service}})}`;
}

// requestLine returns the method and path of a record's request, or its route.
export function requestLine({request, route}) { return request?.replace(/ https?:\/\/[^/]*/, ' ') || route; }

// summary returns the tenant and the request of a record in one line.
export function summary(record) { return [record.tenant, requestLine(record)].filter(Boolean).join(' · '); }
