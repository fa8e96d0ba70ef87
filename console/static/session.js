// Knows who is signed in, and asks for a token.

import {element} from './dom.js';
import {get, signIn} from './api.js';
import {describeOutage} from './outage.js';

/** @typedef {{default: string[], private: string[]}} Services */

/** @type {{name: string, tenant: string, roles: string[], reads_all_tenants: boolean, services?: Services}} */
export const session = {name: '', tenant: '', roles: [], reads_all_tenants: false};

const has = (...roles) => session.roles.some(role => roles.includes(role));

export function maySettle() { return has('operator'); }
export function mayChooseTenant() { return has('operator', 'gateway') || session.reads_all_tenants; }
export function mayReadKeys() { return has('client', 'operator', 'gateway', 'support'); }
export function mayReadDecisions() { return has('operator', 'support'); }
export function mayReadHealth() { return session.roles.some(role => role !== 'metrics'); }
export function mayReadTraffic() { return has('client', 'operator', 'gateway', 'admin', 'backup') || session.reads_all_tenants; }

function use(caller) { Object.assign(session, {reads_all_tenants: false, services: undefined}, caller); }

// forgetRoles takes all rights from the pages until someone signs in.
export function forgetRoles() { session.roles = []; }

// resume reports whether the browser is signed in or the node needs no token.
export async function resume() {
  try {
    use(await get('whoami'));
    return true;
  } catch (error) {
    if (error.status === 401) return false;
    throw error;
  }
}

// signInPage returns a form that asks for a token. It calls done after the node has accepted the token.
export function signInPage(done) {
  const problem = element('p', {class: 'problem', role: 'alert'}, session.name && 'The session has ended.');
  const token = element('input', {id: 'token', type: 'password', name: 'token', autocomplete: 'current-password', required: true});
  return element('form', {class: 'card sign-in', submit: async event => {
    event.preventDefault();
    try {
      use(await signIn(token.value.trim()));
      done();
    } catch (error) {
      const {headline, details} = describeOutage(error);
      if (error.isTemporary) problem.textContent = [`${headline}.`, ...details].join(' ');
      else problem.textContent = error.status === 401 ? 'This node does not accept the token.' : error.message;
      token.select();
    }
  }}, element('h1', {}, 'Sign in'),
    element('input', {name: 'username', autocomplete: 'username', value: 'onced', hidden: true}), // for password managers
    element('label', {for: 'token'}, 'API token'), token, problem,
    element('button', {class: 'primary'}, 'Sign in'),
    element('p', {class: 'hint'}, 'Administrators create tokens with ', element('code', {}, 'onced token create'), '. To settle keys, you need the role operator.'));
}
