// Calls the HTTP API of this node.
//
// A session splits the token into two shares. One is in a cookie that scripts cannot read. The other one is here. One
// share alone is useless.

const storageKey = 'onced-session';
const patience = 30_000; // milliseconds after which the response to a call counts as lost

let signingOut; // the call that removes the cookie

// share returns this browser's share, or "". All tabs use the same one.
function share() { return localStorage.getItem(storageKey) ?? ''; }

// Problem is an error of the API, such as {code: "key_not_found"}, or of the connection.
export class Problem extends Error {
  constructor(status, {detail, title, code}) {
    super(detail || title || `the node responded with status ${status}`);
    this.status = status; // 0 without a response
    this.code = code;
    this.isTemporary = status === 0 || status >= 500;
  }
}

// send returns the response to a successful call. It throws a Problem.
export async function send(method, path, {body, headers, signal = AbortSignal.timeout(patience)} = {}) {
  let response;
  try {
    response = await fetch(path, {
      method, signal, body: body && JSON.stringify(body), headers: {'Content-Type': 'application/json', 'Onced-Session': share(), ...headers},
    });
  } catch {
    throw new Problem(0, {detail: 'This node does not respond.'});
  }
  if (response.ok) return response;
  throw new Problem(response.status, await response.json().catch(() => ({})));
}

// signIn starts a session, and returns the caller: the name, tenant, and roles of the token.
export async function signIn(token) {
  await signingOut; // Its response would remove the new cookie.
  const response = await send('POST', 'session', {body: {token}});
  localStorage.setItem(storageKey, response.headers.get('Onced-Session'));
  return response.json();
}

// signOut ends the session of all tabs. It needs no node, because the cookie is useless without the other share.
export function signOut() {
  localStorage.removeItem(storageKey);
  signingOut = send('DELETE', 'session').catch(() => {});
}

// watchSession calls changed when another tab has signed in or out.
export function watchSession(changed) {
  addEventListener('storage', ({key}) => [storageKey, null].includes(key) && changed());
  addEventListener('pageshow', ({persisted}) => persisted && changed()); // A page in the browser's history misses events.
}

// hasSession reports whether there is a session. Nodes without tokens need none.
export function hasSession() { return share() !== ''; }

// get calls GET /v1/PATH with the query parameters that are set. A service limits the call to its keys.
export async function get(path, parameters = {}, tenant, service) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value !== undefined));
  const headers = {...tenantHeader(tenant), ...service && {'Onced-Service': service}};
  return (await send('GET', `v1/${path}${query.size ? `?${query}` : ''}`, {headers})).json();
}

export async function post(path, body, tenant) { await send('POST', `v1/${path}`, {body, headers: tenantHeader(tenant)}); }

function tenantHeader(tenant) { return tenant ? {'Onced-Tenant': tenant} : {}; }

// keyPath returns the path of a key's record, or of a call about it.
export function keyPath({key, scope}, suffix = '') {
  if (key === '.' || key === '..') throw new Error(`Browsers cannot open the key "${key}". Use the command onced keys get.`);
  return `keys/${encodeURIComponent(key)}${suffix}${scope ? `?${new URLSearchParams({scope})}` : ''}`;
}
