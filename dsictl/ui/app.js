// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// The page's state, its controls, and the periodic refresh.

import { Problem, query, signIn } from "./api.js";
import * as details from "./details.js";
import { badge, byId, counted, h, isDenial, namesOf, number, sentence, time, update } from "./dom.js";
import { showLists } from "./lists.js";
import * as map from "./map.js";

const REFRESH_MS = 10_000;
/** After this time without an answer, the page says that its data is stale. */
const SLOW_MS = 10_000;
/** Drawing more would block the browser. Denied edges are drawn first. */
const MAX_ZONES = 600;
const MAX_EDGES = 3000;

const state = { overview: null, names: null, updated: 0, selection: null, focus: undefined, edges: [] };
const seconds = () => Number(byId("period").value);
const search = () => byId("search").value.trim().toLowerCase();
let refreshing = new AbortController();
let timer;

/** Fetches and shows the overview, now and then periodically. */
export async function refresh() {
  clearTimeout(timer);
  refreshing.abort();
  refreshing = new AbortController();
  const { signal } = refreshing;
  const slow = setTimeout(() => showProblem(new Problem("slow", "no answer so far")), SLOW_MS);
  const result = await query({ overview: { seconds: seconds() } }, signal).catch((problem) => problem);
  clearTimeout(slow);
  if (signal.aborted) return;
  if (result.kind !== "locked") timer = setTimeout(() => document.hidden || refresh(), REFRESH_MS);
  if (result instanceof Problem) showProblem(result);
  else showOverview(result);
}

function showProblem({ kind, message, help }) {
  if (kind === "locked") {
    document.body.className = "locked";
    byId("locked-reason").textContent = message;
    update(byId("problems"), []);
    showView("locked");
    return;
  }
  const title = {
    unreachable: "The security server is unreachable.",
    stopped: "dsictl is unreachable.",
    slow: "Waiting for the security server.",
  }[kind] ?? "The refresh failed.";
  document.body.className = "stale";
  update(byId("problems"), h("p.notice.bad",
    h("b", title), ` ${sentence(message)} `, help && `${sentence(help)} `,
    state.overview && ["The page shows the state of ", time(state.updated), ", and keeps trying."]));
}

function showOverview(overview) {
  Object.assign(state, { overview, names: namesOf(overview), updated: Date.now() });
  const { cluster, policy_version: version, mode, problems } = overview;
  document.body.className = "";
  document.title = `${cluster} · DSI`;
  byId("cluster").textContent = cluster;
  update(byId("active-policy"), badge(mode === "enforcing" ? "good" : "warning", version ? `Policy ${version} · ${mode}` : "No policy"));
  update(byId("updated"), ["Updated ", time(state.updated)]);
  update(byId("problems"), problems.map(({ error, help }) => h("p.notice", sentence(error), help && ` ${sentence(help)}`)));
  update(byId("zone-names"), knownZones().map(state.names.zone).sort().map((name) => h("option", name)));
  showLists(overview, state.names);
  showMap(false);
}

function knownZones() {
  const { zones, accounts, map: flows } = state.overview;
  const ends = flows?.edges.flatMap((edge) => [edge.source, edge.target]) ?? [];
  // A class has no flows of its own. Its accounts appear once they have some.
  const declared = (zones ?? []).map(([scid]) => scid).filter((scid) => !accounts?.some((range) => range.class === scid));
  return [...new Set([...declared, ...ends])];
}

/** The edges that fit on the map, and the zones at their ends. */
function limit(edges) {
  const zones = new Set();
  const fitting = [...edges]
    .sort((a, b) => isDenial(b) - isDenial(a) || b.count - a.count)
    .filter(({ source, target }) => {
      const fits = zones.size < MAX_ZONES || (zones.has(source) && zones.has(target));
      if (fits) zones.add(source).add(target);
      return fits;
    });
  const kept = new Set(fitting.slice(0, MAX_EDGES));
  return [edges.filter((edge) => kept.has(edge)), zones];
}

function showMap(afresh) {
  const { overview, names, focus } = state;
  // A hidden map has no size to be arranged in.
  if (!overview || byId("view-map").hidden) return;
  const isFocused = focus !== undefined;
  const deniedOnly = byId("denied-only").checked;
  state.edges = (overview.map?.edges ?? []).filter((edge) =>
    (!deniedOnly || isDenial(edge)) && (!isFocused || edge.source === focus || edge.target === focus));
  const [edges, zones] = limit(state.edges);
  byId("idle").disabled = isFocused || deniedOnly;
  const others = isFocused ? [focus] : byId("idle").checked && !deniedOnly ? knownZones() : [];
  const idle = others.filter((scid) => !zones.has(scid));
  const room = Math.max(0, MAX_ZONES - zones.size);

  byId("unfocus").hidden = !isFocused;
  byId("unfocus").textContent = isFocused ? `Neighbours of ${names.zone(focus)} ✕` : "";
  byId("shown").textContent = `${counted(zones.size + Math.min(idle.length, room), "zone")} · ${counted(edges.length, "edge")}`;
  byId("empty").hidden = edges.length + idle.length > 0;
  byId("empty").textContent = overview.map ? `No ${deniedOnly ? "denied " : ""}flows were recorded in this period.` : "Flows are not available.";
  update(byId("gaps"), overview.map && gaps(overview.map, edges.length < state.edges.length || idle.length > room));
  map.draw(edges, idle.slice(0, room), names, afresh);
  select(state.selection);
}

/** What the map does not show. */
function gaps({ losses, omitted, since, complete_since: complete }, isCut) {
  const lost = losses.reduce((sum, [, flows]) => sum + flows, 0);
  const worst = [...losses].sort((a, b) => b[1] - a[1]).slice(0, 3).map(([snid, flows]) => `${number(flows)} on ${state.names.node(snid)}`);
  const notes = [
    lost > 0 && `${counted(lost, "flow")} could not be recorded: ${worst.join(", ")}${losses.length > 3 ? ", and more" : ""}. `,
    omitted > 0 && `The server left out ${counted(omitted, "record")} with low counts; choose a shorter period. `,
    isCut && "The map is too large to draw in full; focus on a zone. ",
  ].filter(Boolean);
  const history = complete > since && ["The history is incomplete before ", time(complete), "."];
  return (notes.length > 0 || history) && h(notes.length ? "p.notice" : "p.notice.plain", notes, history);
}

function select(selection) {
  const { overview, names, edges } = state;
  if (!overview) return;
  state.selection = selection;
  map.highlight(selection, search());
  details.show({ selection, seconds: seconds(), edges, names, activeVersion: overview.policy_version, select, focus: setFocus });
}

function setFocus(zone) {
  state.focus = zone;
  if (zone !== undefined) state.selection = { zone };
  showMap(true);
}

/** Selects the zone with the name in the search field, or else the first that contains it. */
function find() {
  if (!state.overview || !search()) return;
  const name = (scid) => state.names.zone(scid).toLowerCase();
  const matches = knownZones().filter((scid) => name(scid).includes(search()));
  const zone = matches.find((scid) => name(scid) === search()) ?? matches[0];
  byId("search").setCustomValidity(zone === undefined ? "No zone has this name." : "");
  if (!byId("search").reportValidity()) return;
  byId("search").value = "";
  if (state.focus !== undefined) setFocus(zone);
  else select({ zone });
  map.reveal(zone);
}

function showView(view) {
  for (const main of document.querySelectorAll("main")) main.hidden = main.id !== `view-${view}`;
  for (const tab of document.querySelectorAll("nav button")) tab.ariaCurrent = tab.dataset.view === view ? "page" : null;
  if (view === "map") map.cy.resize();
  showMap(false);
}

function setTheme(isDark) {
  document.documentElement.classList.toggle("dark", isDark);
  map.restyle();
}

const on = (id, type, listener) => byId(id).addEventListener(type, listener);
on("period", "change", refresh);
on("denied-only", "change", () => showMap(true));
on("idle", "change", () => showMap(true));
on("unfocus", "click", () => setFocus(undefined));
on("zoom-in", "click", () => map.zoom(1.3));
on("zoom-out", "click", () => map.zoom(1 / 1.3));
on("fit", "click", map.fit);
on("arrange", "click", () => showMap(true));
on("theme", "click", () => setTheme(!document.documentElement.classList.contains("dark")));
on("search", "keydown", ({ key }) => key === "Enter" && find());
on("search", "input", ({ inputType, target }) => {
  target.setCustomValidity("");
  map.highlight(state.selection, search());
  if (inputType === "insertReplacementText") find();
});
for (const tab of document.querySelectorAll("nav button")) tab.addEventListener("click", () => showView(tab.dataset.view));
document.addEventListener("keydown", ({ key }) => key === "Escape" && select(null));
document.addEventListener("visibilitychange", () => document.hidden || (state.overview && refresh()));
// Pasting a new URL into this tab changes only the fragment.
addEventListener("hashchange", () => location.reload());
map.listen(select, setFocus);

const prefersDark = matchMedia("(prefers-color-scheme: dark)");
prefersDark.addEventListener("change", ({ matches }) => setTheme(matches));
setTheme(prefersDark.matches);
signIn().then(refresh, showProblem);
