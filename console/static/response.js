// Shows a stored response as text. Nothing in it is interpreted as markup, loaded, or run.

import {bytes, element, number, plural} from './dom.js';

const maxPreview = 20_000; // characters that are shown at first, because longer texts make the page slow
const maxDepth = 20; // of the indentation
const maxDump = 4096; // bytes of binary data that are shown
const maxInflated = 8 << 20; // bytes, because a small body can expand to a gigabyte
const formats = new Map(Object.entries({gzip: 'gzip', 'x-gzip': 'gzip', deflate: 'deflate', br: 'brotli', zstd: 'zstd'}));

// responseView returns the status, headers, and body of a response.
export function responseView({status, headers = [], body = '', body_base64, body_omitted, reference}) {
  const erased = body_omitted && headers.some(([name]) => name === 'Onced-Erased');
  if (erased) [headers, reference] = [[], undefined];
  const binary = body_base64 !== undefined;
  const data = binary ? Uint8Array.from(atob(body_base64), c => c.charCodeAt(0)) : new TextEncoder().encode(body);
  const encoding = headers.find(([name]) => name.toLowerCase() === 'content-encoding')?.[1].trim().toLowerCase();
  return element('div', {class: 'response'},
    element('p', {}, element('span', {class: `status s${Math.floor(status / 100)}`}, status),
      erased ? ' The headers and the body were erased.' : body_omitted ? ' The body was not stored.' : ` ${binary && !formats.has(encoding) ? 'Binary data, ' : ''}${bytes(data.length)}`,
      reference && [' It is available at ', element('code', {}, withoutKey(reference)), '.']),
    headers.length > 0 && element('dl', {class: 'facts'}, headers.map(([name, value, encoding]) =>
      element('div', {}, element('dt', {}, name), element('dd', {}, element('code', {}, value), encoding && ` (${encoding})`)))),
    data.length > 0 && [
      formats.has(encoding) ? compressedView(data, encoding) : bodyView(data),
      element('button', {click: () => download(data)}, 'Download the body'),
    ]);
}

// withoutKey is Response.PrintableReference in Go.
function withoutKey(reference) {
  return reference.replace(/^(onced-blob:2:[^:]*).*/s, '$1');
}

// compressedView returns an element that receives the decompressed body, or the stored bytes if that fails.
function compressedView(data, encoding) {
  const view = element('div');
  const show = (note, body) => view.append(element('p', {class: 'hint'}, note), bodyView(body));
  decompress(data, formats.get(encoding)).then(
    plain => show(`The body is stored with ${encoding}. Decompressed, it has ${bytes(plain.length)}.`, plain),
    () => show(`The body is stored with ${encoding}, but is damaged, too large, or unreadable for this browser.`, data));
  return view;
}

async function decompress(data, format) {
  let size = 0;
  const limit = new TransformStream({transform(chunk, controller) {
    size += chunk.length;
    if (size > maxInflated) throw new Error('the body is too large');
    controller.enqueue(chunk);
  }});
  const stream = new Blob([data]).stream().pipeThrough(new DecompressionStream(format)).pipeThrough(limit);
  return new Uint8Array(await new Response(stream).arrayBuffer());
}

// bodyView returns a body as text if it is UTF-8, and otherwise as a dump of its beginning.
function bodyView(data) {
  let text;
  try {
    text = new TextDecoder('utf-8', {fatal: true, ignoreBOM: true}).decode(data);
  } catch {
    return element('div', {},
      element('pre', {class: 'dump', tabindex: '0', 'aria-label': 'Body'}, hexDump(data.subarray(0, maxDump))),
      data.length > maxDump && element('p', {class: 'hint'},
        `These are the first ${number(maxDump)} of ${plural(data.length, 'byte')}.`));
  }
  return textView(indentJSON(text));
}

function textView(text) {
  const pre = element('pre', {tabindex: '0', 'aria-label': 'Body'}, isolate(text.slice(0, maxPreview)));
  const rest = element('button', {click: () => {
    pre.replaceChildren(isolate(text));
    rest.remove();
  }}, `Show all ${number(text.length)} characters`);
  return element('div', {}, pre, text.length > maxPreview && rest);
}

// isolate keeps right-to-left text within its name or value. Otherwise, browsers show "name": "value" in reverse.
function isolate(text) {
  const result = new DocumentFragment();
  text.split(/([\u0590-\uffff][^"=&<>\n]*)/).forEach((part, i) => result.append(i % 2 ? element('bdi', {}, part) : part));
  return result;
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
