// Starts the console, and shows the page that the fragment of the URL names.

import {hasSession, signOut, watchSession} from './api.js';
import {element, number, replaceIfChanged} from './dom.js';
import {keyPage} from './key.js';
import {follow, live, stoppedCount, unfollow, unknownCount} from './live.js';
import {describeOutage} from './outage.js';
import {overview} from './overview.js';
import {forgetRoles, mayChooseTenant, mayReadHealth, mayReadKeys, resume, session, signInPage} from './session.js';
import {unconfirmedPage} from './unconfirmed.js';
import {unknownPage} from './unknown.js';

const retryPause = 2000; // milliseconds
const pages = new Map(Object.entries({overview, key: keyPage, unknown: unknownPage, unconfirmed: unconfirmedPage}));
const main = document.querySelector('main');
const navigation = document.querySelector('nav');
const search = document.querySelector('#search');
const account = document.querySelector('#account');
const message = document.querySelector('#message');
let leaving = new AbortController(); // aborted when another page is shown

// leave stops the work of the current page and closes its dialog. It returns the signal for the next page.
function leave() {
  leaving.abort();
  leaving = new AbortController();
  for (const dialog of document.querySelectorAll('dialog')) dialog.close();
  return leaving.signal;
}

// show shows a page, or the sign-in form. event is the event that caused this, if any.
async function show(event) {
  const signal = leave();
  const [name, query = ''] = location.hash.slice(1).split('?');
  for (const link of navigation.children) link.ariaCurrent = link.hash === `#${name || 'overview'}` ? 'page' : null;
  const parameters = Object.fromEntries(new URLSearchParams(query));
  if (!isSearching()) search.elements.key.value = parameters.key ?? '';
  const waiting = setTimeout(() => {
    const isRetry = !event && main.querySelector('.failure');
    if (!signal.aborted && !isRetry) main.replaceChildren(element('p', {class: 'hint'}, 'Loading…'));
  }, 300);
  let page;
  try {
    page = await (mayReadHealth() ? pages.get(name) ?? overview : noAccessPage)(parameters, signal);
  } catch (error) {
    if (signal.aborted) return;
    return error.status === 401 ? resumeOrSignIn() : showFailure(error, show, signal);
  } finally {
    clearTimeout(waiting);
  }
  if (!page || signal.aborted) return;
  main.replaceChildren(page);
  scrollTo(0, 0);
  document.title = `${page.querySelector('h1')?.textContent || 'Overview'} – onced`;
  if (event?.type === 'hashchange' && !isSearching()) main.focus({preventScroll: true}); // for screen readers and the keyboard
}

// showFailure says why a page could not be loaded. If the cause can pass, it calls retry after a pause.
function showFailure(error, retry, signal) {
  const {headline, details} = error.isTemporary ? describeOutage(error) :
    {headline: 'The page could not be loaded', details: [error.message]};
  document.title = `${headline} – onced`;
  replaceIfChanged(main, element('div', {class: 'card failure'},
    element('h1', {}, headline), details.map(detail => element('p', {}, detail)),
    error.isTemporary && element('p', {class: 'hint'}, 'This page keeps trying.'),
    element('div', {class: 'actions'}, element('button', {click: retry}, 'Try again'),
      retry === resumeOrSignIn && hasSession() && element('button', {click: endSession}, 'Use another token'))));
  if (error.isTemporary) setTimeout(() => signal.aborted || retry(), retryPause);
}

function noAccessPage() {
  return element('div', {class: 'card'}, element('h1', {}, 'This token cannot use the console'), element('p', {}, 'The role metrics can read only /metrics.'));
}

// isSearching reports whether the user may be typing a key, possibly while the previous page is still loading.
function isSearching() { return search.contains(document.activeElement); }

// resumeOrSignIn continues with the session of another tab, or asks for a token.
async function resumeOrSignIn() {
  const signal = reset();
  try {
    const signedIn = await resume();
    if (signal.aborted) return;
    if (signedIn) start(); else signIn();
  } catch (error) {
    if (!signal.aborted) showFailure(error, resumeOrSignIn, signal);
  }
}

// reset removes what the header shows about a session, and stops its work. It returns the signal for the next page.
function reset() {
  removeEventListener('hashchange', show); // start shows the page of a link that is opened meanwhile.
  unfollow();
  forgetRoles();
  navigation.hidden = search.hidden = true;
  search.reset();
  account.replaceChildren();
  message.replaceChildren();
  return leave();
}

function endSession() {
  signOut();
  signIn();
}

function signIn() {
  reset();
  document.title = 'Sign in – onced';
  main.replaceChildren(signInPage(start));
  main.querySelector('#token').focus();
}

function start() {
  navigation.hidden = search.hidden = !mayReadKeys();
  account.replaceChildren(...hasSession() ? [
    element('span', {title: `Roles: ${session.roles.join(', ')}`}, session.name),
    element('button', {click: endSession}, 'Sign out')] : []);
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
document.querySelector('.skip').addEventListener('click', event => {
  event.preventDefault(); // The fragment of the URL names the page.
  main.focus();
});
watchSession(() => {
  const hasSignedOut = !hasSession() && account.hasChildNodes();
  if (hasSignedOut) signIn(); else resumeOrSignIn();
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
live.addEventListener('outage', () => {
  const others = (live.cluster?.members ?? []).filter(({id, api}) => api && id !== live.cluster.node_id);
  message.replaceChildren(...!live.outage ? [] : [element('p', {}, `${live.outage.headline}. Trying again… `,
    others.length > 0 && ['You can also try ', others.map(({id, api}, i) => [i > 0 && ' or ', element('a', {href: `${api}/ui/${location.hash}`}, id)]), '.'])]);
});

document.querySelector('#zone').textContent = new Date().toLocaleTimeString('en-US', {timeZoneName: 'short'}).split(' ').at(-1);
resumeOrSignIn();
