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

/**
 * Replaces an element's content if it has changed, and keeps the scroll position and the keyboard focus.
 * A periodic refresh leaves the element alone while the user has selected text in it.
 */
export function update(element, children, periodic = false) {
  const fresh = h("div", children).childNodes;
  const old = element.childNodes;
  if (fresh.length === old.length && [...fresh].every((node, at) => node.isEqualNode(old[at]))) return;
  const selection = getSelection();
  if (periodic && !selection.isCollapsed && element.contains(selection.anchorNode)) return;
  const { scrollTop } = element;
  const focused = [...element.querySelectorAll("button")].indexOf(document.activeElement);
  element.replaceChildren(...fresh);
  element.querySelectorAll("button")[focused]?.focus({ preventScroll: true });
  element.scrollTop = scrollTop;
}

/** Text that a node, a process or an administrator chose. */
export const text = (string) => string && h("span.text", string);
export const badge = (tone, label) => h(`span.badge.${tone}`, label);
export const number = (value) => value.toLocaleString("en");
export const counted = (value, noun) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
export const sentence = (string) => string[0].toUpperCase() + string.slice(1) + (string.endsWith(".") ? "" : ".");
export const service = (protocol, port) => (port ? `${protocol}/${port}` : protocol);

/** The local time, with the date unless it is today. Takes milliseconds or RFC 3339. */
export function time(moment) {
  const date = new Date(moment);
  if (!(date.getTime() > 0)) return "–";
  const [day, clock] = date.toLocaleString("sv").split(" ");
  return h("time", date.toDateString() === new Date().toDateString() ? clock : `${day} ${clock}`);
}

/** An edge's ports, such as `tcp/22, tcp/80 +3`. */
export function ports(edge, most = edge.ports.length) {
  const named = edge.ports.slice(0, most).map(([port, protocol]) => service(protocol, port));
  const more = edge.port_count - named.length;
  return named.join(", ") + (more ? ` +${number(more)}` : "");
}

export const isDenial = ({ verdict }) => verdict === "denied" || verdict === "would-deny";

/** Resolves ScIDs and SnIDs with an overview. A target of null stands for the ports without a socket. */
export function namesOf(overview) {
  const zones = new Map([
    [0, "kernel"], [1, "management"], [2, "default"], [OUTSIDE, "outside"], [null, "no socket"],
    ...(overview.zones ?? []),
  ]);
  const nodes = new Map(overview.nodes.map((node) => [node.snid, node.name]));
  const fileModes = new Map(overview.file_modes ?? []);
  const rangeOf = (scid) => overview.accounts?.find((range) => scid >= range.scid && scid < range.scid + range.count);
  return {
    fileMode: (scid) => fileModes.get(rangeOf(scid)?.class ?? scid),
    zone(scid) {
      const range = rangeOf(scid);
      return range ? `${zones.get(range.class)}/${range.user + scid - range.scid}` : zones.get(scid) ?? `ScID ${scid}`;
    },
    node: (snid) => nodes.get(snid) ?? `SnID ${snid}`,
  };
}
