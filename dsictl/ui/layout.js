// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// Places zones and bends edges. Cytoscape's own layouts let labels overlap or need far more room; these put each zone into
// a cell of its own, and give the same picture for the same flows.
//
// A box is { id, width, height, x, y }. A link is { source, target, weight }, whose ends are boxes.

const MAX_COLUMNS = 7;
const MAX_ROWS = 14;

/** Sets `x` and `y` of all boxes. `aspect` is the viewport's width divided by its height. */
export function arrange(boxes, links, aspect) {
  const neighbours = new Map(boxes.map((box) => [box, []]));
  const between = links.filter((link) => link.source !== link.target);
  for (const { source, target, weight } of between) {
    neighbours.get(source).push({ box: target, weight, outgoing: true });
    neighbours.get(target).push({ box: source, weight, outgoing: false });
  }
  if (!inColumns(boxes, neighbours, aspect)) onGrid(boxes, neighbours, aspect);
}

/** Clients to the left of their servers. Returns false if that would be too large to read. */
function inColumns(boxes, neighbours, aspect) {
  if (boxes.length > 3 * MAX_ROWS) return false;
  const ends = (box, outgoing) => neighbours.get(box).filter((it) => it.outgoing === outgoing);
  // Reverse postorder is topological, apart from the links that close a cycle.
  const order = [];
  const seen = new Set();
  const visit = (box) => {
    if (seen.has(box)) return;
    seen.add(box);
    ends(box, true).forEach((it) => visit(it.box));
    order.unshift(box);
  };
  [...boxes].sort((a, b) => ends(a, false).length - ends(b, false).length).forEach(visit);
  const depth = new Map();
  for (const box of order) {
    depth.set(box, Math.max(0, ...ends(box, false).map((it) => (depth.get(it.box) ?? -1) + 1)));
  }
  // A pure client stands next to its first server.
  for (const box of order.filter((it) => !ends(it, false).length && ends(it, true).length)) {
    depth.set(box, Math.min(...ends(box, true).map((it) => depth.get(it.box))) - 1);
  }
  const columns = [];
  for (const box of boxes) (columns[depth.get(box)] ??= []).push(box);
  const rows = Math.max(1, ...columns.map((column) => column.length).filter(Boolean));
  if (columns.length > MAX_COLUMNS || rows > MAX_ROWS) return false;

  const width = Math.max(...boxes.map((box) => box.width)) + (columns.length > 4 ? 60 : 130);
  const height = Math.max(56 * rows, Math.min(130 * rows, (width * columns.length) / aspect));
  const spread = (column, at) => column.forEach((box, row) => {
    Object.assign(box, { x: at * width, y: (height * (row + 0.5)) / column.length });
  });
  columns.forEach(spread);
  // Swap zones within a column while that shortens the links.
  const cost = (box) => neighbours.get(box).reduce((sum, it) => sum + it.weight * (it.box.y - box.y) ** 2, 0);
  for (let pass = 0; pass < 10; pass++) {
    for (const a of boxes) {
      for (const b of columns[depth.get(a)]) {
        const before = cost(a) + cost(b);
        [a.y, b.y] = [b.y, a.y];
        if (cost(a) + cost(b) >= before) [a.y, b.y] = [b.y, a.y];
      }
    }
  }
  return true;
}

/** A staggered grid of the viewport's shape. Simulated annealing moves zones that talk to each other together. */
function onGrid(boxes, neighbours, aspect) {
  const width = Math.max(...boxes.map((box) => box.width)) + 14;
  const height = boxes.length > 120 ? 44 : 64;
  const wanted = boxes.length * (boxes.length > 120 ? 1.12 : 1.5);
  const columns = Math.max(1, Math.round(Math.sqrt((wanted * aspect * height) / width)));
  const cells = Array.from({ length: Math.ceil(wanted / columns) * columns }, (_, at) => {
    const row = Math.floor(at / columns);
    return { x: ((at % columns) + (row % 2) / 2) * width, y: row * height };
  });
  const put = (cell, box) => {
    cell.box = box;
    if (box) [box.x, box.y] = [cell.x, cell.y];
  };
  boxes.forEach((box, at) => put(cells[at], box));
  const swap = (a, b) => {
    const { box } = a;
    put(a, b.box);
    put(b, box);
  };
  // A zone that everyone uses, such as DNS, must not pull the groups apart.
  const pulls = new Map(boxes.map((box) => [box, neighbours.get(box).map((it) => {
    const degree = Math.max(neighbours.get(box).length, neighbours.get(it.box).length);
    return { box: it.box, weight: it.weight * Math.min(1, 8 / degree) };
  })]));
  const cost = ({ box }) => {
    let sum = 0;
    for (const it of pulls.get(box) ?? []) {
      sum += it.weight * Math.sqrt((it.box.x - box.x) ** 2 + (it.box.y - box.y) ** 2);
    }
    return sum;
  };
  let seed = 1;
  const random = () => (seed = (seed * 48271) % 2147483647) / 2147483647;
  const links = [...pulls.values()].reduce((sum, list) => sum + list.length, 0);
  const steps = Math.min(2500 * boxes.length, 600_000, (6e6 * boxes.length) / (links + 1));
  for (let step = 0; step < steps; step++) {
    const temperature = 1.5 * width * 0.03 ** (step / steps);
    const [a, b] = [cells[Math.floor(random() * cells.length)], cells[Math.floor(random() * cells.length)]];
    const before = cost(a) + cost(b);
    swap(a, b);
    if (cost(a) + cost(b) - before > -temperature * Math.log(random())) swap(a, b);
  }
}

/** Puts a new box into the nearest free place beside its neighbours, and moves no other. */
export function insert(box, placed, links) {
  const near = links.flatMap(({ source, target }) => (source === box ? [target] : target === box ? [source] : []));
  const anchor = near.find((it) => placed.includes(it)) ?? placed[0];
  const overlaps = (other) =>
    Math.abs(other.x - box.x) < (other.width + box.width) / 2 + 12 &&
    Math.abs(other.y - box.y) < (other.height + box.height) / 2 + 12;
  for (let turn = 8; ; turn++) {
    const radius = 26 * Math.sqrt(turn);
    [box.x, box.y] = [anchor.x + radius * Math.cos(turn * 2.4), anchor.y + radius * Math.sin(turn * 2.4)];
    if (!placed.some(overlaps)) return;
  }
}

/** Sets each link's `bend`, the offset of its control point, so that it avoids other zones and other links' labels. */
export function route(boxes, links) {
  const GRAIN = 8;
  const key = (x, y) => Math.round(x / GRAIN) * 65536 + Math.round(y / GRAIN);
  const covered = new Map();
  for (const box of boxes) {
    for (let x = -box.width / 2 - 6; x <= box.width / 2 + 6; x += GRAIN / 2) {
      for (let y = -box.height / 2 - 6; y <= box.height / 2 + 6; y += GRAIN / 2) covered.set(key(box.x + x, box.y + y), box);
    }
  }
  const middles = new Set();
  const sizes = links.length > 100 ? [44, 88] : [32, 48, 64, 80, 96, 112, 128, 144, 160];
  const choices = [0, ...sizes.flatMap((size) => [size, -size])];
  for (const link of links) {
    const { source, target } = link;
    const [dx, dy] = [target.x - source.x, target.y - source.y];
    const length = Math.hypot(dx, dy);
    const at = (t, bend) => {
      const offset = (2 * t * (1 - t) * bend) / (length || 1);
      return [source.x + t * dx - offset * dy, source.y + t * dy + offset * dx];
    };
    const cost = (bend) => {
      let hidden = 0;
      for (let t = 0; t < 1; t += Math.max(GRAIN / length, 0.01)) {
        const box = covered.get(key(...at(t, bend)));
        if (box && box !== source && box !== target) hidden++;
      }
      return hidden + Math.abs(bend) / 60 + (middles.has(key(...at(0.5, bend))) ? 6 : 0);
    };
    const bends = choices.map((bend) => ({ bend, cost: cost(bend) }));
    link.bend = bends.reduce((best, it) => (it.cost < best.cost ? it : best)).bend;
    const [x, y] = at(0.5, link.bend);
    for (let across = -GRAIN; across <= GRAIN; across += GRAIN) {
      for (let down = -GRAIN; down <= GRAIN; down += GRAIN) middles.add(key(x + across, y + down));
    }
  }
}
