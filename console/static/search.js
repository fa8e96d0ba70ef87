// Finds keys by their full name, by the ID that they were derived from, by the start of their name, or by the digest in a
// log line.

import {element} from './dom.js';
import {get} from './api.js';
import {isInternal, isStep, keyLink, keyName, stateName, summary} from './records.js';
import {mayChooseTenant, maySettle, session} from './session.js';

const maxMatches = 50;
const validKey = /^[ -~]{0,255}$/;

// searchPage shows the records that match. If there is only one, it goes to the page of that key.
export async function searchPage({key = '', digest, tenant, scope}, signal) {
  const name = unquote(key);
  const everywhere = !tenant && mayChooseTenant();
  const search = (path, parameters) => find(path, {...parameters, scope, all_tenants: everywhere || undefined}, tenant ?? session.tenant, signal);
  const found = await (digest ? search('keys', {digest}) : name ? search('search', {id: name}) : {matches: []});
  let {matches} = found;
  if (matches.length === 0 && !digest && name) matches = await decided(name);
  if (matches.length === 1) return location.replace(keyLink(matches[0]));
  const exact = matches.length > 1;
  if (!exact && !digest && validKey.test(name)) ({matches} = await search('keys', {prefix: name}));
  const hashed = !exact && found.hashedScope && element('p', {}, 'If this is only one part of a key, enter all parts with a space between them. The scope ',
    element('code', {}, found.hashedScope), ' has keys that are stored as digests, which one part cannot find.');
  if (matches.length === 0) {
    return element('section', {class: 'answer'}, element('p', {class: 'eyebrow'}, element('code', {}, name || digest)),
      element('h1', {}, hashed ? 'A record may exist' : digest ? 'No record has this digest' : 'There is no record of this key'),
      hashed || element('p', {}, 'No request has used this key, or its record was released, was deleted, or has expired.'),
      !everywhere && element('p', {class: 'hint'}, `Only the tenant ${tenant ?? session.tenant} was searched.`));
  }
  return element('section', {}, element('h1', {}, exact ? `${matches.length} records have the key ${name}` : `Keys that begin with ${name}`), hashed,
    element('ul', {class: 'card matches'}, matches.map(record => element('li', {},
      element('a', {href: keyLink(record)}, keyName(record)), element('span', {class: record.unfinished ? 'unfinished' : record.state}, stateName(record)),
      element('small', {}, summary(record), record.scope && record.scope !== record.route && !isStep(record) && ` · scope ${record.scope}`)))),
    matches.length >= maxMatches && element('p', {class: 'hint'}, 'There may be more. To find them, enter more of the key.'));
}

// unquote returns the key in an Idempotency-Key header, which can be quoted.
function unquote(text) { return text.length > 1 && text.startsWith('"') && text.endsWith('"') ? text.slice(1, -1).replace(/\\(["\\])/g, '$1') : text; }

// find returns up to maxMatches records, and a scope that a search could not rule out. A page can be empty, because each
// call reads a limited number of records.
async function find(path, parameters, tenant, signal) {
  const matches = [];
  let cursor, hashedScope;
  do {
    const page = await get(path, {...parameters, cursor, limit: maxMatches}, parameters.all_tenants ? undefined : tenant);
    matches.push(...page.records.filter(record => !isInternal(record)));
    cursor = page.next_cursor;
    hashedScope ??= page.hashed_scope;
  } while (cursor && matches.length < (parameters.digest ? 1 : maxMatches) && !signal.aborted);
  return {matches, hashedScope};
}

// decided returns the keys of an ID that operators have settled or deleted.
async function decided(id) {
  if (!maySettle()) return [];
  const {decisions} = await get('decisions', {id, all_tenants: true, limit: 1000});
  return [...new Map(decisions.map(decision => [keyLink(decision), decision])).values()];
}
