// Creates elements and formats values. Text always becomes a text node, so nothing that the server sends can become
// markup.

// element returns a new HTML element. A property that is a function is an event listener. Children are nodes or text;
// null, false, and "" are left out.
export function element(tag, properties = {}, ...children) {
  return build(document.createElement(tag), properties, children);
}

// svg is like element, for SVG.
export function svg(tag, properties = {}, ...children) {
  return build(document.createElementNS('http://www.w3.org/2000/svg', tag), properties, children);
}

function build(node, properties, children) {
  for (const [name, value] of Object.entries(properties)) {
    if (typeof value === 'function') node.addEventListener(name, value);
    else if (value === true) node.setAttribute(name, '');
    else if (value !== false && value != null) node.setAttribute(name, value);
  }
  node.append(...children.flat(Infinity).filter(child => child != null && child !== false && child !== ''));
  return node;
}

// replaceIfChanged replaces the children of a container, unless the new ones look the same. Thus the focus and selected
// text survive an update, and screen readers do not repeat it.
export function replaceIfChanged(container, ...children) {
  const next = build(container.cloneNode(), {}, children);
  if (!next.isEqualNode(container)) container.replaceChildren(...next.childNodes);
}

const units = [['day', 86400], ['hour', 3600], ['minute', 60], ['second', 1]];

// duration returns a number of seconds in words, such as "3 minutes".
export function duration(seconds) {
  const [unit, size] = units.find(([, size]) => seconds >= size) ?? units.at(-1);
  return plural(Math.floor(seconds / size), unit);
}

// since returns how long ago an RFC 3339 time was, such as "3 minutes ago", or "in 3 minutes".
export function since(time) {
  const seconds = (Date.now() - Date.parse(time)) / 1000;
  if (Math.abs(seconds) < 1) return 'now';
  return seconds > 0 ? `${duration(seconds)} ago` : `in ${duration(-seconds)}`;
}

const clock = new Intl.DateTimeFormat('en-US', {hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23'});
const date = new Intl.DateTimeFormat('en-US', {month: 'short', day: 'numeric', year: 'numeric'});

// time returns an element with the local time, and the date unless it is today. The UTC time is in its tooltip.
export function time(text) {
  const at = new Date(text);
  const today = at.toDateString() === new Date().toDateString();
  return element('time', {datetime: text, title: text}, today ? clock.format(at) : `${date.format(at)}, ${clock.format(at)}`);
}

export function number(value) { return value.toLocaleString('en-US'); }

// plural returns a number with its noun, such as "3 keys".
export function plural(count, one, many = `${one}s`) { return `${number(count)} ${count === 1 ? one : many}`; }

// bytes returns a size, such as "1.5 GiB".
export function bytes(size) {
  const names = ['bytes', 'KiB', 'MiB', 'GiB', 'TiB'];
  let i = 0;
  for (; size >= 1024 && i < names.length - 1; i++) size /= 1024;
  return `${size >= 10 || i === 0 ? Math.round(size) : size.toFixed(1)} ${names[i]}`;
}
