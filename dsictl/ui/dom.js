// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// Builds elements and formats values. Strings always become text nodes.

export const OUTSIDE = 0xffffffff;

export const byId = (id) => document.getElementById(id);

/** An element such as `h("span.badge.good", "text")`. Children that are null, false or empty are left out. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag);
  element.classList.add(...classes);
  for (const child of children.flat(Infinity)) {
    if (child || child === 0) element.append(child);
  }
  return element;
}

export function button(selector, onClick, ...children) {
  const element = h(`button.${selector}`, children);
  element.addEventListener("click", onClick);
  return element;
}

/** Replaces an element's content. What has not changed stays, and so do selected text, focus and the scroll position. */
export function update(element, children) {
  const focused = [...element.querySelectorAll("button")].indexOf(document.activeElement);
  patch(element, h("div", children));
  element.querySelectorAll("button")[focused]?.focus({ preventScroll: true });
}

function patch(parent, model) {
  const [old, fresh] = [[...parent.childNodes], [...model.childNodes]];
  fresh.forEach((node, at) => {
    if (!old[at]) parent.append(node);
    else if (node.isEqualNode(old[at])) return;
    // A button's listener belongs to its content.
    else if (node.hasChildNodes() && node.nodeName !== "BUTTON" && node.cloneNode().isEqualNode(old[at].cloneNode())) patch(old[at], node);
    else old[at].replaceWith(node);
  });
  for (const node of old.slice(fresh.length)) node.remove();
}

/** A table. `columns` maps each heading to the function that makes its cell. */
export function table(rows, columns) {
  const cell = (row, [heading, make]) => {
    const element = h("td", h("div", make(row)));
    element.dataset.heading = heading;
    return element;
  };
  return rows?.length > 0 && h("table",
    h("thead", h("tr", Object.keys(columns).map((heading) => h("th", heading)))),
    h("tbody", rows.map((row) => h("tr", Object.entries(columns).map((column) => cell(row, column))))));
}

/** Text that a node, a process or an administrator chose. */
export const text = (string) => string && h("span.text", string);
export const badge = (tone, label) => h(`span.badge.${tone}`, label);
export const number = (value) => value.toLocaleString("en");
export const counted = (value, noun) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
export const sentence = (string) => string[0].toUpperCase() + string.slice(1) + (string.endsWith(".") ? "" : ".");
export const service = (protocol, port) => (port ? `${protocol}/${port}` : protocol);

/** The local time and its zone, with the date unless it is today. Takes milliseconds or RFC 3339. */
export function time(moment) {
  const date = new Date(moment);
  if (!(date.getTime() > 0)) return "–";
  const day = date.toLocaleDateString("sv");
  const clock = date.toLocaleTimeString("en-GB", { timeZoneName: "short" });
  return h("time", date.toDateString() === new Date().toDateString() ? clock : `${day} ${clock}`);
}

/** An edge's ports, such as `tcp/22, tcp/80 +3`. */
export function ports(edge, most = edge.ports.length) {
  const named = edge.ports.slice(0, most).map(([port, protocol]) => service(protocol, port));
  const more = edge.port_count - named.length;
  return named.join(", ") + (more ? ` +${number(more)}` : "");
}

export const isDenial = ({ verdict }) => verdict === "denied" || verdict === "would-deny";
