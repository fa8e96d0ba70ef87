// Shows a stored response as text. Nothing in it is interpreted as markup, loaded, or run.

import {bytes, element, number} from './dom.js';

const maxPreview = 20_000; // characters that are shown at first, because longer texts make the page slow
const maxDepth = 20; // of the indentation
const maxDump = 4096; // bytes of binary data that are shown

// responseView returns the status, headers, and body of a response.
export function responseView({status, headers = [], body = '', body_base64, body_omitted, reference}) {
  const erased = body_omitted && headers.some(([name]) => name === 'Onced-Erased');
  if (erased) [headers, reference] = [[], undefined];
  const binary = body_base64 !== undefined;
  const data = binary ? Uint8Array.from(atob(body_base64), c => c.charCodeAt(0)) : new TextEncoder().encode(body);
  return element('div', {class: 'response'},
    element('p', {}, element('span', {class: `status s${Math.floor(status / 100)}`}, status),
      erased ? ' The headers and the body were erased.' : body_omitted ? ' The body was not stored.' : ` ${binary ? 'Binary data, ' : ''}${bytes(data.length)}`,
      reference && [' It is available at ', element('code', {}, withoutKey(reference)), '.']),
    headers.length > 0 && element('dl', {class: 'facts'}, headers.map(([name, value, encoding]) =>
      element('div', {}, element('dt', {}, name), element('dd', {}, element('code', {}, value), encoding && ` (${encoding})`)))),
    data.length > 0 && [
      textView(binary ? hexDump(data.subarray(0, maxDump)) : indentJSON(body), binary && 'dump'),
      element('button', {click: () => download(data)}, 'Download the body'),
    ]);
}

// withoutKey is Response.PrintableReference in Go.
function withoutKey(reference) {
  return reference.replace(/^(onced-blob:2:[^:]*).*/s, '$1');
}

function textView(text, style) {
  const pre = element('pre', {class: style, tabindex: '0', 'aria-label': 'Body'}, text.slice(0, maxPreview));
  const rest = element('button', {click: () => {
    pre.textContent = text;
    rest.remove();
  }}, `Show all ${number(text.length)} characters`);
  return [pre, text.length > maxPreview && rest];
}

// indentJSON indents a JSON text without changing its values: JSON.stringify would round large numbers. It returns any
// other text unchanged.
export function indentJSON(text) {
  try {
    JSON.parse(text);
    return indent(text);
  } catch { // It is not JSON, or a string of several megabytes is too long for the regular expression.
    return text;
  }
}

function indent(text) {
  let result = '', depth = 0, last = '';
  const newLine = () => `\n${'  '.repeat(Math.min(depth, maxDepth))}`;
  for (const [token] of text.matchAll(/"(?:[^"\\]+|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g)) {
    const closes = token === '}' || token === ']', opened = last === '{' || last === '[';
    if (closes) depth--;
    if (closes ? !opened : opened || last === ',') result += newLine();
    result += token === ':' ? ': ' : token;
    if (token === '{' || token === '[') depth++;
    last = token;
  }
  return result;
}

// hexDump returns lines of an offset, 16 bytes, and their ASCII characters.
function hexDump(data) {
  const lines = [];
  for (let offset = 0; offset < data.length; offset += 16) {
    const row = [...data.subarray(offset, offset + 16)];
    const hex = row.map(byte => byte.toString(16).padStart(2, '0')).join(' ');
    const ascii = row.map(byte => byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : '.').join('');
    lines.push(`${offset.toString(16).padStart(6, '0')}  ${hex.padEnd(47)}  ${ascii}`);
  }
  return lines.join('\n');
}

// download saves the body as a file, so that the browser never opens it.
function download(data) {
  const url = URL.createObjectURL(new Blob([data], {type: 'application/octet-stream'}));
  element('a', {href: url, download: 'response-body'}).click();
  setTimeout(() => URL.revokeObjectURL(url), 10_000);
}
