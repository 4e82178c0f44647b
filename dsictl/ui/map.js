// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// Draws zones and edges with Cytoscape.js. A redraw keeps the viewport and the places of the zones that remain.

import cytoscape from "./vendor/cytoscape.esm.min.mjs";
import { OUTSIDE, byId, isDenial, ports } from "./dom.js";
import { arrange, insert, route } from "./layout.js";

/** With more zones than this, boxes are smaller, and allowed edges are faint. */
const DENSE = 42;
/** With more edges than this, the allowed ones have no label until they are selected or pointed at. */
const LABELLED = 12;
const MARKS = { denied: "✕ ", "would-deny": "! " };

export const cy = cytoscape({
  container: byId("map"),
  minZoom: 0.15,
  maxZoom: 3,
  // Labels are cached as images, which are blurred at a lower ratio.
  pixelRatio: Math.max(2, devicePixelRatio),
  boxSelectionEnabled: false,
  autounselectify: true,
});
const ruler = document.createElement("canvas").getContext("2d");
const css = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();

/** Applies the page's colours. */
export function restyle() {
  const line = (name) => ({ "line-color": css(name), "target-arrow-color": css(name), color: css(name) });
  const rules = {
    node: {
      shape: "round-rectangle", width: "data(width)", height: "data(height)", label: "data(label)",
      "background-color": css("surface"), "border-width": 1, "border-color": css("outline"), color: css("text"),
      "font-family": css("font"), "font-size": 13, "font-weight": 500, "text-valign": "center", "overlay-opacity": 0,
    },
    "node.external": { "background-color": css("page"), "border-style": "dashed", color: css("muted") },
    "node.idle": { color: css("muted"), "border-color": css("border") },
    "node.denied": { "border-color": css("denied"), "border-width": 1.5, "background-color": css("denied-soft") },
    "node.quarantined": { "border-color": css("denied"), "border-style": "double", "border-width": 4, color: css("denied") },
    edge: {
      ...line("allowed"), color: css("muted"), width: "data(width)", label: "data(label)", "overlay-opacity": 0,
      "curve-style": "unbundled-bezier", "control-point-distances": "data(bend)", "control-point-weights": 0.5,
      "edge-distances": "node-position",
      "target-arrow-shape": "triangle", "arrow-scale": 0.9, "target-distance-from-node": 2,
      "font-family": css("font"), "font-size": 11, "text-events": "yes", "text-background-color": css("page"),
      "text-background-opacity": 1, "text-background-padding": 2, "text-background-shape": "round-rectangle",
    },
    "edge:loop": { "control-point-distances": 44, "loop-direction": "0deg", "loop-sweep": "50deg" },
    "edge.closed": { "line-style": "dotted", "target-arrow-shape": "circle", "arrow-scale": 0.7 },
    "edge.allowed.unlabelled": { label: "" },
    "edge.near": { label: "data(label)" },
    "edge.dense, edge.dense.near": { label: "", width: 1, "line-opacity": 0.75, "arrow-scale": 0.7 },
    "edge.dense.far": { "line-opacity": 0.18 },
    "edge.denied, edge.would-deny": {
      "line-style": "dashed", "line-dash-pattern": [7, 4], "line-opacity": 1, "arrow-scale": 1, "font-weight": 600, "z-index": 2,
    },
    "edge.denied": { ...line("denied"), width: 2.5, "text-background-color": css("denied-soft") },
    "edge.would-deny": {
      ...line("warning"), width: 2, "line-dash-pattern": [3, 3], "text-background-color": css("warning-soft"),
    },
    "edge.dense.near": { "line-opacity": 1, "arrow-scale": 0.9 },
    "edge.dense.denied": { label: MARKS.denied.trim() },
    "edge.dense.would-deny": { label: MARKS["would-deny"].trim() },
    "edge.allowed.near": { ...line("accent"), width: 1.5 },
    "node.faded": { "text-opacity": 0.55, "border-opacity": 0.45 },
    "edge.dense.faded": { opacity: 0.45 },
    "node.chosen, node.match": {
      "background-color": css("accent-soft"), "border-color": css("accent"), "border-width": 2,
      "text-opacity": 1, "border-opacity": 1,
    },
    "edge.chosen, edge.hovered": {
      label: "data(label)", opacity: 1, "line-opacity": 1, "z-index": 3,
      "underlay-color": css("accent"), "underlay-opacity": 0.16, "underlay-padding": 6,
    },
  };
  cy.style(Object.entries(rules).map(([selector, style]) => ({ selector, style })));
}

// `outside` is drawn twice, as a client and as a server, so that flows run in one direction.
const sourceId = (scid) => `zone-${scid}`;
const targetId = (scid) => (scid === OUTSIDE ? "to-outside" : `zone-${scid}`);

function makeBox(id, scid, name, dense) {
  ruler.font = `500 13px ${css("font")}`;
  let label = name;
  for (let kept = name.length - 1; ruler.measureText(label).width > (dense ? 130 : 190); kept--) {
    label = `${name.slice(0, Math.ceil(kept / 2))}…${name.slice(name.length - Math.floor(kept / 2))}`;
  }
  const width = Math.max(Math.ceil(ruler.measureText(label).width) + (dense ? 12 : 28), 56);
  return { id, scid, name, label, width, height: dense ? 24 : 36 };
}

/** Shows these edges, and these zones without edges. `afresh` arranges everything and resets the viewport. */
export function draw(edges, idleZones, names, afresh) {
  const scids = new Map(idleZones.map((scid) => [sourceId(scid), scid]));
  for (const { source, target } of edges) scids.set(sourceId(source), source).set(targetId(target), target);
  const dense = scids.size > DENSE;
  const byBoxId = new Map([...scids].map(([id, scid]) => [id, makeBox(id, scid, (names.quarantine(scid) ? "⊘ " : "") + names.zone(scid), dense)]));
  const boxes = [...byBoxId.values()].sort((a, b) => a.name.localeCompare(b.name));
  const links = edges.map((edge) => ({
    edge,
    source: byBoxId.get(sourceId(edge.source)),
    target: byBoxId.get(targetId(edge.target)),
    weight: isDenial(edge) ? 2 : 1,
  }));

  const placed = boxes.filter((box) => cy.$id(box.id).data("width") >= box.width);
  const rearranges = afresh || placed.length <= boxes.length / 2;
  if (rearranges) {
    arrange(boxes, links, cy.resize().width() / cy.height() || 1.5);
  } else {
    for (const box of placed) Object.assign(box, cy.$id(box.id).position());
    for (const box of boxes.filter((it) => it.x === undefined)) {
      insert(box, placed, links);
      placed.push(box);
    }
  }
  route(boxes, links);

  const denied = new Set(links.filter((link) => link.edge.verdict === "denied").map((link) => link.source));
  const idle = new Set(idleZones);
  const classes = (flags) => Object.keys(flags).filter((name) => flags[name]);
  const elements = [
    ...boxes.map((box) => ({
      data: { ...box },
      position: { x: box.x, y: box.y },
      classes: classes({
        external: box.scid === OUTSIDE || box.scid === null, denied: denied.has(box), idle: idle.has(box.scid),
        quarantined: names.quarantine(box.scid),
      }),
    })),
    ...links.map(({ edge, source, target, bend }) => ({
      data: {
        id: `${edge.verdict} ${source.id} ${target.id}`, source: source.id, target: target.id, edge, bend,
        label: (MARKS[edge.verdict] ?? "") + ports(edge, 1),
        width: 1 + Math.min(Math.log10(edge.count + 1), 6) / 5,
      },
      classes: classes({
        [edge.verdict]: true, dense, unlabelled: links.length > LABELLED,
        far: Math.hypot(source.x - target.x, source.y - target.y) > 330,
      }),
    })),
  ];
  const ids = new Set(elements.map((element) => element.data.id));
  cy.batch(() => {
    cy.elements().filter((element) => !ids.has(element.id())).remove();
    for (const element of elements) {
      const old = cy.$id(element.data.id);
      if (old.empty()) cy.add(element);
      else old.data(element.data).classes(element.classes).position(element.position ?? {});
    }
  });
  if (rearranges) fit();
}

export function fit() {
  cy.resize().fit(undefined, 20);
  if (cy.zoom() > 1.25) cy.zoom(1.25).center();
}

export function zoom(factor) {
  cy.zoom({ level: cy.zoom() * factor, renderedPosition: { x: cy.width() / 2, y: cy.height() / 2 } });
}

/** Marks the selected zone or edge and the zones that match the search. A search or a large map fades the rest. */
export function highlight(selection, search) {
  const isChosen = (element) => {
    const { scid, edge } = element.data();
    if (!selection) return false;
    if ("zone" in selection) return !edge && scid === selection.zone;
    return edge?.source === selection.source && edge.target === selection.target;
  };
  const chosen = cy.elements().filter(isChosen);
  const near = chosen.closedNeighborhood().union(chosen.connectedNodes());
  const matches = cy.nodes().filter((node) => search !== "" && node.data("name").toLowerCase().includes(search));
  cy.batch(() => {
    cy.elements().removeClass("chosen near match faded");
    chosen.addClass("chosen");
    near.addClass("near");
    matches.addClass("match");
    if (search || (chosen.nonempty() && cy.nodes().length > DENSE)) cy.elements().difference(near).difference(matches).addClass("faded");
  });
}

/** Pans to a zone if it is out of sight. Returns whether it is on the map. */
export function reveal(scid) {
  const nodes = cy.nodes().filter((node) => node.data("scid") === scid);
  const { x1, x2, y1, y2 } = nodes.renderedBoundingBox();
  if (nodes.nonempty() && (x1 < 0 || y1 < 0 || x2 > cy.width() || y2 > cy.height())) cy.center(nodes);
  return nodes.nonempty();
}

/** Calls `select` with `{ zone }`, `{ source, target, verdict }` or null, and `focus` with a zone on a double click. */
export function listen(select, focus) {
  let tapped;
  cy.on("tap", ({ target }) => {
    tapped = target;
    if (target === cy) select(null);
    else select(target.isNode() ? { zone: target.data("scid") } : target.data("edge"));
  });
  // Cytoscape's own `dbltap` also fires for quick clicks on two different elements.
  byId("map").addEventListener("dblclick", () => tapped?.data("scid") !== undefined && focus(tapped.data("scid")));
  cy.on("mouseover mouseout", "node, edge", ({ type, target }) => {
    const over = type === "mouseover";
    target.toggleClass("hovered", over);
    byId("map").style.cursor = over ? "pointer" : "";
    byId("map").title = (over && target.data("name")) || "";
  });
}
