"use strict";
// Elements, their updates in place, and the formats of numbers and times.

const IS_READ_ONLY = READ_ONLY_OPTION;
const $ = id => document.getElementById(id);
// Whatever the cluster says goes into text nodes and properties. None of it is ever read as HTML.
// Control characters, and those that reorder the text around them, are shown as escapes.
const visible = part => typeof part !== "string" ? part : part.replace(/[\0-\x09\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g,
  letter => `\\u{${letter.charCodeAt(0).toString(16)}}`);
const make = (tag, properties, ...inside) => {
  const made = Object.assign(document.createElement(tag), properties);
  if (made.title) made.title = visible(made.title);
  made.append(...inside.map(visible));
  return made;
};
const draw = (tag, attributes, ...inside) => {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const name in attributes) made.setAttribute(name, attributes[name]);
  made.append(...inside.map(visible));
  return made;
};
const cell = (inside, className = "") => make("td", { className }, inside);
const head = (...names) => make("tr", {}, ...names.map(name =>
  make("th", { className: name[0] === ">" ? "n" : "" }, name.replace(">", ""))));
const whole = number => number.toLocaleString("en");
const counted = (number, noun) => `${whole(number)} ${noun}${number === 1 ? "" : "s"}`;
// A period in its `count` largest units, without those that are zero.
const span = (ms, count = 2) => {
  const parts = [[ms / 864e5, "d"], [ms / 36e5 % 24, "h"], [ms / 6e4 % 60, "m"], [ms / 1e3 % 60, "s"]], isUsed = ([number]) => number >= 1;
  return parts.slice(parts.findIndex(isUsed)).slice(0, count).filter(isUsed).map(([number, unit]) => `${Math.floor(number)} ${unit}`).join(" ") || "0 s";
};
const address = (view, query = {}) =>
  `#/${view}?${new URLSearchParams(Object.entries(query).filter(([, value]) => value))}`.replace(/\?$/, "");
const isForbidden = view => IS_READ_ONLY && Boolean(view.showsData);
const link = (view, query, ...inside) => isForbidden(VIEWS[view]) ? make("span", {}, ...inside) : make("a", { href: address(view, query) }, ...inside);
const faint = text => make("span", { className: "faint" }, text);
const utc = time => `${new Date(time).toISOString().slice(0, 19).replace("T", " ")} UTC`;

/** A point in time, as its distance from `clock` and in UTC. */
function moment(time, clock = Date.now()) {
  const ms = new Date(time) - new Date(clock);
  return make("span", { title: new Date(time).toString() }, ms > 0 ? `in ${span(ms)} ` : `${span(-ms)} ago `, faint(utc(time)));
}

/** Gives an element this content. Its nodes stay where they can, and so do the focus, scroll positions and opened values. */
function write(id, ...inside) {
  const focused = document.activeElement;
  patch($(id), make("div", {}, ...inside));
  // A row that has moved has lost the focus.
  if (document.activeElement !== focused) focused.focus({ preventScroll: true });
}

// A node is reused only for the same subject, so that the focus never passes to a control of another run or queue.
const identity = node => `${node.nodeName} ${node.subject ?? (node.nodeName === "TR" && node.querySelector("a")?.hash)}`;

function patch(parent, model) {
  const spare = Map.groupBy(parent.childNodes, identity);
  const wanted = [...model.childNodes].map(node => updated(spare.get(identity(node))?.shift(), node));
  for (const node of [...spare.values()].flat()) node.remove();
  wanted.forEach((node, at) => {
    if (parent.childNodes[at] !== node) parent.insertBefore(node, parent.childNodes[at] ?? null);
  });
}

function updated(node, model) {
  if (!node) return model;
  if (node instanceof Text) {
    if (node.data !== model.data) node.data = model.data;
  } else if (node.nodeName !== "DETAILS") {
    for (const name of node.getAttributeNames()) if (!model.hasAttribute(name)) node.removeAttribute(name);
    for (const { name, value } of model.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
    node.onclick = model.onclick;
    patch(node, model);
  }
  return node;
}

/** Sets the options of a select or a datalist. While the chosen one is missing none is selected, so that no action goes to another. */
function offer(list, values, label = value => value) {
  if (JSON.stringify(values) === JSON.stringify([...list.options].map(option => option.value))) return;
  const chosen = list.value || list.chosen;
  list.replaceChildren(...values.map(value => make("option", { value }, label(value))));
  choose(list, chosen);
}

/** Selects an option, or the one that `offer` will add. */
function choose(select, value) {
  select.chosen = value;
  if (value) select.value = value;
}
