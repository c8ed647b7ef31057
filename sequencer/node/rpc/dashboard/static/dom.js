// Builds and updates elements. Strings always become text nodes, so data from the chain is never parsed as markup.

function create(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false) element.setAttribute(name, value);
  }
  element.append(...children.flat(Infinity).filter((child) => child || child === 0));
  return element;
}

export const html = (tag, attributes = {}, ...children) => create(document.createElement(tag), attributes, children);
export const svg = (tag, attributes = {}, ...children) =>
  create(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/** Sets the children of the element with this id. Existing nodes are reused, which preserves focus and selection. */
export function render(id, ...children) {
  updateChildren(document.getElementById(id), html("div", {}, children));
}

/** Like `render`, but hides the element's card unless it `hasContent`. */
export function renderCard(id, hasContent, ...children) {
  document.getElementById(id).closest("section").hidden = !hasContent;
  render(id, children);
}

function updateChildren(target, source) {
  const wanted = [...source.childNodes];
  while (target.childNodes.length > wanted.length) target.lastChild.remove();
  wanted.forEach((node, index) => {
    const old = target.childNodes[index];
    if (!old) target.append(node);
    else if (old.isEqualNode(node)) return;
    else if (old.nodeName !== node.nodeName || !(node instanceof Element)) old.replaceWith(node);
    else {
      if (old instanceof HTMLDetailsElement) node.open = old.open; // The reader may have opened or closed it.
      for (const name of old.getAttributeNames()) if (!node.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of node.attributes) old.setAttribute(name, value);
      updateChildren(old, node);
    }
  });
}

const MAX_SHORTENED = 2000;
/** The latest values that the page has shortened. A node can complete an id, but it has no index of addresses. */
export const shortened = new Set();

function shorten(hex) {
  shortened.add(hex.toLowerCase());
  if (shortened.size > MAX_SHORTENED) shortened.delete(shortened.values().next().value);
  return hex.slice(0, 10);
}

export const formatNumber = (number) => number.toLocaleString("en-US", { maximumFractionDigits: 1 });
export const searchUrl = (query) => `#${encodeURIComponent(query)}`;
export const code = (text) => html("code", {}, text);
export const heightLink = (height) => html("a", { href: searchUrl(height) }, height);
export const hashLink = (hash) => html("a", { href: searchUrl(hash), title: hash }, code(shorten(hash)));
export const statusLabel = (status, text = status) => html("span", { class: `status ${status}` }, text);
/** Pass the finished content through `addChecksums`. */
export const addressCode = (address, isShort = false) => html("code", { "data-address": address }, isShort ? shorten(address) : address);
export const addressLink = (address, isShort = false) => html("a", { href: searchUrl(address) }, addressCode(address, isShort));
export const note = (...children) => html("p", { class: "note" }, children);

export const noteOmitted = (shown, total, what, end = "first") =>
  total > shown && note(`These are the ${end} ${shown} of ${formatNumber(total)} ${what}.`);

/** Lists the fields that have a value. */
export function listFields(fields) {
  const present = Object.entries(fields).filter(([, value]) => value || value === 0);
  return html("dl", {}, present.map(([name, value]) => [html("dt", {}, name), html("dd", {}, value)]));
}

/** Returns a table that scrolls if it is too wide. A layout that hides the headings can show each cell's `data-label`. */
export function table(headings, rows) {
  const row = (tag, cells) => html("tr", {}, cells.map((cell, index) => html(tag, { "data-label": headings[index] }, cell)));
  const body = html("tbody", {}, rows.map((cells) => row("td", cells)));
  return html("div", { class: "scroll" }, html("table", {}, html("thead", {}, row("th", headings)), body));
}
