// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// The page's state, its controls, and the periodic refresh.

import { showAlarms } from "./alarms.js";
import { Problem, query, signIn } from "./api.js";
import * as details from "./details.js";
import { badge, byId, counted, h, isDenial, number, sentence, time, update } from "./dom.js";
import { showLists } from "./lists.js";
import * as map from "./map.js";
import { namesOf } from "./names.js";
import { focus, focused, go, place, select, selection } from "./place.js";
import { showPolicies, showReach } from "./policies.js";

const REFRESH_MS = 10_000;
/** After this time without an answer, the page says that its data is stale. */
const SLOW_MS = 10_000;
/** Drawing more would block the browser. Denied edges are drawn first. */
const MAX_ZONES = 600;
const MAX_EDGES = 3000;

const DEFAULT_PERIOD = "3600";

/** `drawn` has the settings that the map was arranged for, and `period` the one that was asked for. */
const state = { overview: null, names: null, updated: 0, drawn: null, period: null };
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
  state.period = seconds();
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

function policyBadge({ policy_version: version, mode, policies }) {
  const left = policies?.find((policy) => policy.confirm_within_seconds !== undefined)?.confirm_within_seconds;
  const label = version ? `Policy ${version} · ${mode}` : "No policy";
  if (left === undefined) return badge(mode === "enforcing" ? "good" : "warning", label);
  return badge("warning", `${label} · rolls back in ${left < 120 ? `${left} s` : `${Math.floor(left / 60)} min`} unless confirmed`);
}

function showOverview(overview) {
  const names = namesOf(overview);
  Object.assign(state, { overview, names, updated: Date.now() });
  const { cluster, limited_to: limit, operators, problems } = overview;
  document.body.className = "";
  document.title = `${cluster} · DSI`;
  byId("cluster").textContent = limit.length > 0 ? `${cluster} · ${limit.join(", ")}` : cluster;
  update(byId("active-policy"), policyBadge(overview));
  update(byId("updated"), ["Updated ", time(state.updated)]);
  update(byId("problems"), problems.map(({ error, help }) => h("p.notice", sentence(error), help && ` ${sentence(help)}`)));
  update(byId("zone-names"), [...names.known.map(names.zone), ...names.groups].sort().map((name) => h("option", name)));
  const choices = operators.filter((name) => names.groups.includes(name));
  update(byId("operator"), [new Option("All operators", ""), choices.map((name) => new Option(name, name))]);
  byId("operator").hidden = choices.length === 0;
  document.querySelector("[data-view=reach]").hidden = limit.length > 0 || !overview.policy_version;
  showLists(overview);
  showAlarms(overview, names);
  showPlace();
}

/** Shows the view that the URL holds. */
function showPlace() {
  const { view, period, denied, idle, group } = place();
  byId("period").value = period;
  byId("period").value ||= DEFAULT_PERIOD;
  byId("operator").value = group;
  byId("operator").value ||= "";
  byId("denied-only").checked = denied;
  byId("idle").checked = idle;
  showView(["nodes", "alarms", "policies", "reach"].includes(view) ? view : "map");
  if (!state.overview) return;
  showPolicies(state.overview);
  showReach(state.overview);
  showMap(false);
}

function showQuestion() {
  for (const end of ["from", "to"]) byId(end).value = place()[end] ?? "";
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
  const { overview, names } = state;
  // A hidden map has no size to be arranged in.
  if (!overview || byId("view-map").hidden) return;
  const centre = focused(names);
  const inner = new Set(centre?.zones);
  const deniedOnly = byId("denied-only").checked;
  const wanted = (overview.map?.edges ?? []).filter((edge) =>
    (!deniedOnly || isDenial(edge)) && (!centre || inner.has(edge.source) || inner.has(edge.target)));
  const [edges, zones] = limit(wanted);
  byId("idle").disabled = centre !== null || deniedOnly;
  const others = centre?.zones ?? names.known.filter((zone) => names.quarantine(zone) || (byId("idle").checked && !deniedOnly));
  const idle = others.filter((scid) => !zones.has(scid));
  const room = Math.max(0, MAX_ZONES - zones.size);

  byId("unfocus").hidden = !centre;
  byId("unfocus").textContent = centre ? `Neighbours of ${centre.title} ✕` : "";
  byId("shown").textContent = `${counted(zones.size + Math.min(idle.length, room), "zone")} · ${counted(edges.length, "edge")}`;
  byId("empty").hidden = edges.length + idle.length > 0;
  byId("empty").textContent = overview.map ? `No ${deniedOnly ? "denied " : ""}flows were recorded in this period.` : "Flows are not available.";
  update(byId("gaps"), overview.map && gaps(overview.map, edges.length < wanted.length || idle.length > room));
  const settings = JSON.stringify([centre?.title, deniedOnly, byId("idle").checked]);
  map.draw(edges, idle.slice(0, room), names, afresh || settings !== state.drawn);
  state.drawn = settings;
  map.highlight(selection(), search());
  details.show({ selection: selection(), seconds: seconds(), edges: wanted, names, activeVersion: overview.policy_version, deniedOnly });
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

/** Selects the one zone that matches the search field, or focuses on all that do. */
function find() {
  const text = search();
  if (!state.overview || !text) return;
  const zones = state.names.matching(text);
  const [zone] = zones;
  byId("search").setCustomValidity(zones.length === 0 ? "No zone or group has this name." : "");
  if (!byId("search").reportValidity()) return;
  byId("search").value = "";
  if (zones.length > 1) focus({ match: text });
  else if (!focused(state.names) && map.reveal(zone)) select({ zone });
  else focus({ zone });
}

function showView(view) {
  for (const main of document.querySelectorAll("main")) main.hidden = main.id !== `view-${view}`;
  for (const tab of document.querySelectorAll("nav button")) tab.ariaCurrent = tab.dataset.view === view ? "page" : null;
  if (view === "map") map.cy.resize();
}

function setTheme(isDark) {
  document.documentElement.classList.toggle("dark", isDark);
  map.restyle();
}

const on = (id, type, listener) => byId(id).addEventListener(type, listener);
on("period", "change", ({ target }) => go({ period: target.value !== DEFAULT_PERIOD && target.value }));
on("operator", "change", ({ target }) => focus({ group: target.value }));
on("denied-only", "change", ({ target }) => go({ denied: target.checked }));
on("idle", "change", ({ target }) => go({ idle: target.checked }));
on("unfocus", "click", () => focus({}));
on("question", "submit", (event) => {
  event.preventDefault();
  go({ from: byId("from").value.trim(), to: byId("to").value.trim() });
});
on("zoom-in", "click", () => map.zoom(1.3));
on("zoom-out", "click", () => map.zoom(1 / 1.3));
on("fit", "click", map.fit);
on("arrange", "click", () => showMap(true));
on("theme", "click", () => setTheme(!document.documentElement.classList.contains("dark")));
on("search", "keydown", ({ key }) => key === "Enter" && find());
on("search", "input", ({ inputType, target }) => {
  target.setCustomValidity("");
  map.highlight(selection(), search());
  if (inputType === "insertReplacementText") find();
});
for (const tab of document.querySelectorAll("nav button")) tab.addEventListener("click", () => go({ view: tab.dataset.view !== "map" && tab.dataset.view }));
document.addEventListener("keydown", ({ key }) => key === "Escape" && select(null));
document.addEventListener("visibilitychange", () => document.hidden || (state.overview && refresh()));
addEventListener("hashchange", () => {
  // Pasting a new URL into this tab changes only the fragment.
  if (place().token) return location.reload();
  if (document.body.className === "locked") return;
  showQuestion();
  showPlace();
  if (seconds() !== state.period) refresh();
});
map.listen(select, (zone) => focus({ zone }));

const prefersDark = matchMedia("(prefers-color-scheme: dark)");
prefersDark.addEventListener("change", ({ matches }) => setTheme(matches));
setTheme(prefersDark.matches);
showQuestion();
showPlace();
signIn().then(refresh, showProblem);
