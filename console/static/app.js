// Starts the console, and shows the page that the fragment of the URL names.

import {hasSession, signOut} from './api.js';
import {element, number} from './dom.js';
import {keyPage} from './key.js';
import {follow, live, unfollow} from './live.js';
import {overview, stoppedCount, unknownCount} from './overview.js';
import {mayChooseTenant, mayReadHealth, mayReadKeys, resume, session, signInPage} from './session.js';
import {unknownPage} from './unknown.js';

const pages = new Map(Object.entries({overview, key: keyPage, unknown: unknownPage}));
const main = document.querySelector('main');
const navigation = document.querySelector('nav');
const search = document.querySelector('#search');
const account = document.querySelector('#account');
const message = document.querySelector('#message');
let leaving = new AbortController(); // aborted when another page is shown

// show shows a page, or the sign-in form. event is the event that caused this, if any.
async function show(event) {
  leaving.abort();
  const {signal} = leaving = new AbortController();
  const [name, query = ''] = location.hash.slice(1).split('?');
  for (const link of navigation.children) link.ariaCurrent = link.hash === `#${name || 'overview'}` ? 'page' : null;
  const parameters = Object.fromEntries(new URLSearchParams(query));
  if (!isSearching()) search.elements.key.value = parameters.key ?? '';
  const waiting = setTimeout(() => main.replaceChildren(element('p', {class: 'hint'}, 'Loading…')), 300);
  let page;
  try {
    page = await (mayReadHealth() ? pages.get(name) ?? overview : noAccessPage)(parameters, signal);
  } catch (error) {
    if (error.status === 401) return resumeOrSignIn();
    page = element('div', {class: 'card'}, element('h1', {}, 'The page could not be loaded'), element('p', {}, error.message),
      element('button', {click: show}, 'Try again'));
    live.addEventListener('connected', () => live.connected && show(), {signal});
  } finally {
    clearTimeout(waiting);
  }
  if (!page || signal.aborted) return;
  main.replaceChildren(page);
  scrollTo(0, 0);
  document.title = `${page.querySelector('h1')?.textContent || 'Overview'} – onced`;
  if (event?.type === 'hashchange' && !isSearching()) main.focus({preventScroll: true}); // for screen readers and the keyboard
}

function noAccessPage() {
  return element('div', {class: 'card'}, element('h1', {}, 'This token cannot use the console'), element('p', {}, 'The role metrics can read only /metrics.'));
}

// isSearching reports whether the user may be typing a key, possibly while the previous page is still loading.
function isSearching() { return search.contains(document.activeElement); }

// resumeOrSignIn continues with the session of another tab, or asks for a token.
function resumeOrSignIn() {
  resume().then(signedIn => signedIn ? start() : signIn(), error => main.replaceChildren(
    element('p', {class: 'problem'}, error.message),
    element('div', {class: 'actions'}, element('button', {click: resumeOrSignIn}, 'Try again'),
      hasSession() && element('button', {click: () => signOut().then(signIn)}, 'Use another token'))));
}

function signIn() {
  removeEventListener('hashchange', show); // start shows the page of a link that is opened meanwhile.
  leaving.abort();
  unfollow();
  navigation.hidden = search.hidden = true;
  account.replaceChildren();
  message.replaceChildren();
  document.querySelector('dialog')?.close();
  main.replaceChildren(signInPage(start));
  main.querySelector('#token').focus();
}

function start() {
  navigation.hidden = search.hidden = !mayReadKeys();
  account.replaceChildren(...hasSession() ? [
    element('span', {title: `Roles: ${session.roles.join(', ')}`}, session.name),
    element('button', {click: () => signOut().then(signIn)}, 'Sign out')] : []);
  if (mayReadHealth()) follow(resumeOrSignIn);
  addEventListener('hashchange', show);
  show();
}

search.addEventListener('submit', event => {
  event.preventDefault();
  const address = `#key?${new URLSearchParams({key: search.elements.key.value.trim()})}`;
  if (location.hash === address) show(); else location.hash = address;
  search.elements.key.blur();
});
addEventListener('keydown', event => {
  if (event.key !== '/' || event.ctrlKey || event.metaKey || event.target.closest('input, textarea, dialog')) return;
  event.preventDefault();
  search.elements.key.select();
});

live.addEventListener('cluster', () => {
  const badge = document.querySelector('#unknown-count'), count = unknownCount(live.cluster) + stoppedCount(live.cluster);
  badge.hidden = count === 0 || !mayChooseTenant(); // The number includes the keys of all tenants.
  badge.textContent = number(count);
});
live.addEventListener('connected', () => {
  const others = (live.cluster?.members ?? []).filter(({id, api}) => api && id !== live.cluster.node_id);
  message.replaceChildren(...live.connected ? [] : [element('p', {}, 'This node does not respond. Trying again… ',
    others.length > 0 && ['You can also continue on ', others.map(({id, api}, i) => [i > 0 && ' or ', element('a', {href: `${api}/ui/${location.hash}`}, id)]), '.'])]);
});

document.querySelector('#zone').textContent = new Date().toLocaleTimeString('en-US', {timeZoneName: 'short'}).split(' ').at(-1);
resumeOrSignIn();
