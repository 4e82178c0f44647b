// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// The view that the URL's fragment holds, so that it survives a reload and Back returns to it.

/** The settings by name. One that has its default is absent. */
export const place = () => Object.fromEntries(new URLSearchParams(location.hash.slice(1)));

/** Changes settings. An empty one returns to its default. */
export function go(changes) {
  const settings = Object.entries({ ...place(), ...changes }).filter(([, value]) => value);
  const fragment = new URLSearchParams(settings).toString();
  if (fragment !== location.hash.slice(1)) history.pushState(null, "", fragment ? `#${fragment}` : "/");
  dispatchEvent(new Event("hashchange"));
}

const zoneId = (text) => (text === "null" ? null : Number(text));

/** The selected `{ zone }` or `{ source, target, verdict }`, or null. */
export function selection() {
  const { zone, edge } = place();
  if (zone) return { zone: zoneId(zone) };
  const [source, target, verdict] = edge?.split("_") ?? [];
  return verdict ? { source: zoneId(source), target: zoneId(target), verdict } : null;
}

export function select(chosen) {
  const isZone = chosen && "zone" in chosen;
  go({ zone: isZone && String(chosen.zone), edge: chosen && !isZone && `${chosen.source}_${chosen.target}_${chosen.verdict}` });
}

/** The focused zones and their title, or null. */
export function focused(names) {
  const { focus, group, match } = place();
  if (focus) return { zones: [zoneId(focus)], title: names.zone(zoneId(focus)) };
  if (group) return { zones: names.inGroup(group), title: group };
  return match ? { zones: names.matching(match), title: `“${match}”` } : null;
}

/** Focuses on a `zone`, on a `group`, on the zones that `match` a text, or on nothing. */
export function focus({ zone, group, match }) {
  const id = zone !== undefined && String(zone);
  go({ focus: id, group, match, ...((id || group || match) && { zone: id, edge: null }) });
}
