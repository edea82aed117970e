// Tagged templates that patch the page. Only the fixed parts of a template are parsed, so a value is
// never markup. An element is kept while it comes from the same place of the same template and has the
// same `key`: focus, typed text and scroll positions survive. Write empty elements as <input />.

const TOKEN = /<(\/?)([\w-]+)((?:[^>"]|"[^"]*")*?)(\/?)>|([^<]+)/g;
const ATTRIBUTE = /([\w-]+)(?:=(?:"([^"]*)"|(\0)))?/g;
const SVG = 'http://www.w3.org/2000/svg';
const templates = new WeakMap();
// The Tag of each DOM element.
const drawn = new WeakMap();

class Tag {
  constructor(shape, values) {
    this.shape = shape;
    this.props = {};
    for (const [name, parts] of shape.props) {
      const all = parts.map((part) => (typeof part === 'number' ? values[part] : part));
      this.props[name] = all.length === 1 ? all[0] : all.filter((part) => part !== false).join('');
    }
    this.children = fill(shape, values);
  }
}

/** The tree of a template. A number in it stands for the value with that index. */
function parse(strings) {
  let holes = 0;
  const split = (text) => text.split('\0').flatMap((part, i) => (i ? [holes++, part] : part))
    .filter((part) => part !== '');
  const open = [{ children: [] }];
  for (const [, closing, name, rest, empty, text] of strings.join('\0').matchAll(TOKEN)) {
    const { children } = open.at(-1);
    if (text) children.push(...split(text.replace(/^\n\s*|\n\s*$/g, '')));
    else if (closing) open.pop();
    else {
      const props = [...rest.matchAll(ATTRIBUTE)].map((found) => [found[1], split(found[2] ?? found[3] ?? '')]);
      children.push({ name, props, children: [] });
      if (!empty) open.push(children.at(-1));
    }
  }
  return open[0];
}

const fill = (shape, values) => shape.children
  .map((part) => (typeof part === 'number' ? values[part] : part.name ? new Tag(part, values) : part));

export function html(strings, ...values) {
  if (!templates.has(strings)) templates.set(strings, parse(strings));
  return fill(templates.get(strings), values);
}

function set(element, name, value, old) {
  if (name.startsWith('on')) element[name] = typeof value === 'function' ? value : null;
  // The policy forbids the attribute.
  else if (name === 'style') Object.assign(element.style, value);
  else if (name === 'value' && 'form' in element) {
    if (value !== old && element.value !== String(value)) element.value = value;
  } else if (value === old || name === 'key') return;
  else if (value == null || (value === false && !name.startsWith('aria-'))) element.removeAttribute(name);
  else element.setAttribute(name, value);
}

function update(element, tag) {
  const old = drawn.get(element)?.props ?? {};
  drawn.set(element, tag);
  patch(element, tag.children);
  for (const name in tag.props) set(element, name, tag.props[name], old[name]);
}

function patch(parent, content) {
  const spare = Map.groupBy(parent.childNodes, (node) => drawn.get(node)?.shape ?? node.nodeName);
  const items = content.flat(Infinity).filter((item) => item != null && item !== false && item !== '');
  const nodes = items.map((item) => {
    if (!(item instanceof Tag)) return spare.get('#text')?.shift() ?? new Text();
    const { shape, props } = item, alike = spare.get(shape) ?? [];
    const at = alike.findIndex((node) => drawn.get(node).props.key === props.key);
    if (at >= 0) return alike.splice(at, 1)[0];
    const isSvg = shape.name === 'svg' || parent.namespaceURI === SVG;
    return isSvg ? document.createElementNS(SVG, shape.name) : document.createElement(shape.name);
  });
  for (const unused of spare.values()) for (const node of unused) node.remove();
  let next = parent.firstChild;
  nodes.forEach((node, i) => {
    if (items[i] instanceof Tag) update(node, items[i]);
    else if (node.data !== String(items[i])) node.data = items[i];
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  });
}

/** Make the children of `parent` equal to `content`. */
export function render(parent, content) {
  const focused = document.activeElement;
  patch(parent, [content]);
  // An element that has moved among its siblings has lost the focus.
  if (focused?.isConnected && document.activeElement !== focused) focused.focus({ preventScroll: true });
}
