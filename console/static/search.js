// Finds keys by their full name, by the ID that they were derived from, by the start of their name, or by the digest in a
// log line. The same search finds operations by a label or an account.

import {element} from './dom.js';
import {get} from './api.js';
import {listDecisions} from './history.js';
import {accountQuery, findOperations, labelQueries} from './operations.js';
import {isInternal, isStep, keyLink, keyName, summary} from './records.js';
import {inService, localName, ownerOf, refreshServices, serviceFlag, serviceLabel, serviceOf, services} from './services.js';
import {mayChooseTenant, mayReadDecisions, session} from './session.js';
import {resultView} from './story.js';

const maxMatches = 50;
// A test compares this with the node's sentence.
const noRecord = 'The key was never used, or its record was released, was deleted, or has expired. Refused requests leave no record.';
const validKey = /^[ -~]{0,255}$/;

// searchPage shows the records that match. If only one key matches, it goes to the page of that key. Labels and accounts have an
// index, so their operations are shown without waiting for the other searches, which can take long.
export async function searchPage({key = '', digest, tenant, scope, service}, signal) {
  const name = unquote(key);
  // A gateway logs its tenant without its service, and equal keys of two services have the same digest.
  const lacksService = digest && !service && !tenant?.includes('/');
  if (lacksService) await refreshServices();
  if (lacksService && tenant === localName(session.tenant) && !mayChooseTenant()) tenant = session.tenant;
  const searched = lacksService && services().length > 0 ? services() : [service];
  const where = {tenant: tenant || (mayChooseTenant() ? undefined : session.tenant), scope};
  const list = query => findOperations(query, where, signal);
  const limits = () => where.tenant && element('p', {class: 'hint'}, `Only the tenant ${where.tenant} was searched${searched.length > 1 ? ', in every service' : ''}.`);
  const indexed = !digest && name !== '';
  let lists = indexed ? (await Promise.all([...new Set([name, key])].flatMap(labelQueries).map(list))).filter(Boolean) : [];
  const account = indexed && list(accountQuery(name));
  if (lists.length === 0) lists = [await account].filter(Boolean);
  if (lists.length > 0) return element('div', {}, lists.map(list => list.element), otherMatches(lists, account, findKeys(name, where, signal)), limits());

  const {matches, exact, hashedScope} = await (digest ? findDigest(digest, searched, where, signal) : findKeys(name, where, signal));
  if (signal.aborted) return;
  if (exact && matches.length === 1) {
    const guessed = lacksService && ownerOf(matches[0]); // The record of the link's own service may have ended.
    return location.replace(keyLink(matches[0]) + (guessed ? '&guessed=true' : ''));
  }
  if (digest && matches.length > 1) {
    return element('section', {}, element('h1', {}, `${matches.length} services have a key with this digest`),
      element('p', {}, 'The link names no service. Choose the one whose log has the link.'), matchList(matches));
  }
  const hashed = !exact && hashedScope && element('p', {}, 'If this is only one part of a key, enter all parts with a space between them. The scope ',
    element('code', {}, hashedScope), ' has keys that are stored as digests, which one part cannot find.');
  const remembered = indexed && !exact ? await rememberedAnswers(name, where) : [];
  if (remembered.length > 0) return element('div', {}, remembered, matches.length > 0 && matchList(matches), limits());
  if (matches.length === 0) {
    return element('section', {class: 'answer'}, element('p', {class: 'eyebrow'}, element('code', {}, name || digest)),
      element('h1', {}, hashed ? 'A record may exist' : digest ? 'No record has this digest' : 'There is no record of this key'),
      hashed || element('p', {}, noRecord),
      indexed && element('p', {}, 'No record has it as the value of a label or as its account.'), limits());
  }
  return element('section', {}, element('h1', {}, exact ? `${matches.length} records have the key ${name}` : `Keys that begin with ${name}`), hashed,
    matchList(matches), matches.length >= maxMatches && mayBeMore());
}

// rememberedAnswers returns a section for each service that remembers a name.
async function rememberedAnswers(name, {tenant}) {
  const searched = !tenant && services().length > 0 ? services() : [undefined];
  return (await Promise.all(searched.map(service => rememberedAnswer(name, tenant, service)))).filter(Boolean);
}

// rememberedAnswer returns the section for a name that the cluster remembers as a key or as a guard's value. Otherwise, it returns false.
async function rememberedAnswer(name, tenant, service) {
  const label = tenant ? ownerOf({tenant}) : serviceLabel(service);
  const daysOf = async query => {
    const {operations} = await get('remembered', {...query, all_tenants: !tenant || undefined}, tenant, service).catch(() => ({operations: []}));
    return [...new Set(operations.filter(({blocks}) => blocks).map(({completed_on}) => completed_on))].join(', ');
  };
  const [asKey, asValue] = await Promise.all([daysOf({id: name}), daysOf({label_value: name})]);
  if (!asKey && !asValue) return false;
  return element('section', {class: 'answer expired'}, element('p', {class: 'eyebrow'}, element('code', {}, name), inService(label)),
    element('h1', {}, asKey ? `A request with this key was completed on ${asKey}` : `An operation for this value was completed on ${asValue}`),
    element('p', {}, 'Its record has ended, and the cluster remembers only a hash of it, without a readable account or response.'),
    asValue && element('p', {}, 'Its guard still counts it. To allow another operation, use ',
      element('code', {}, `onced keys allow${serviceFlag(label)} --label`), '.'));
}

// findDigest returns the record that has a digest in each of the services.
async function findDigest(digest, searched, where, signal) {
  const results = await Promise.all(searched.map(service => find('keys', {digest}, {...where, service}, signal)));
  const matches = results.flatMap(result => result.matches);
  return {matches, exact: matches.length > 0};
}

// findKeys returns the records that have a key or an ID. If there are none, it returns the keys that begin with the name.
async function findKeys(name, where, signal) {
  const search = (path, parameters) => find(path, parameters, where, signal);
  let {matches, hashedScope} = name ? await search('search', {id: name}) : {matches: []};
  if (matches.length === 0 && name) matches = await decided(name, where);
  const exact = matches.length > 0;
  if (!exact && validKey.test(name) && !signal.aborted) ({matches} = await search('keys', {prefix: name}));
  return {matches, exact, hashedScope};
}

// otherMatches returns an element that receives the operations of the account, and the keys that the lists lack, when they are found.
function otherMatches(lists, account, keys) {
  const status = element('p', {class: 'hint searching', role: 'status'}, 'Still searching keys and IDs…'), container = element('div', {}, status);
  const shown = account.then(list => {
    if (!list || lists.includes(list)) return lists;
    status.before(list.element);
    return [...lists, list];
  });
  Promise.all([shown, keys]).then(([all, {matches, exact}]) => {
    const others = matches.filter(record => !all.some(list => list.has(record)));
    status.replaceChildren();
    if (others.length > 0) container.append(element('h2', {}, exact ? 'Other records with this key or ID' : 'Other keys that begin with this text'), matchList(others));
    if (matches.length >= maxMatches) container.append(mayBeMore());
  }, error => status.replaceChildren(`There may be other records. The search for them failed: ${error.message}`));
  return container;
}

function matchList(matches) {
  return element('ul', {class: 'card matches'}, matches.map(record => element('li', {},
    element('a', {href: keyLink(record)}, keyName(record)), resultView(record),
    element('small', {}, ownerOf(record) && `Service ${ownerOf(record)} · `, summary(record),
      record.scope && record.scope !== record.route && !isStep(record) && ` · scope ${record.scope}`))));
}

function mayBeMore() { return element('p', {class: 'hint'}, 'There may be more. To find them, enter more of the key.'); }

// unquote returns the key in an Idempotency-Key header, which can be quoted.
function unquote(text) { return text.length > 1 && text.startsWith('"') && text.endsWith('"') ? text.slice(1, -1).replace(/\\(["\\])/g, '$1') : text; }

// find returns up to maxMatches records, and a scope that a search could not rule out. A page can be empty, because each
// call reads a limited number of records.
async function find(path, parameters, {tenant, scope, service}, signal) {
  const matches = [];
  let cursor, hashedScope;
  do {
    const page = await get(path, {...parameters, scope, all_tenants: !tenant || undefined, cursor, limit: maxMatches}, tenant, service);
    matches.push(...page.records.filter(record => !isInternal(record)));
    cursor = page.next_cursor;
    hashedScope ??= page.hashed_scope;
  } while (cursor && matches.length < (parameters.digest ? 1 : maxMatches) && !signal.aborted);
  return {matches, hashedScope};
}

// decided returns the keys of an ID that operators have settled or deleted. A tenant limits them to its service.
async function decided(id, {tenant}) {
  if (!mayReadDecisions()) return [];
  const all = await listDecisions({id, limit: 1000});
  const decisions = all.filter(decision => !tenant || serviceOf(decision.tenant) === serviceOf(tenant));
  return [...new Map(decisions.map(decision => [keyLink(decision), decision])).values()];
}
