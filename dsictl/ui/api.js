// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// Queries to dsictl. The session secret is in sessionStorage, which only this tab and this port can read.

/** A failed query. `kind` is `locked`, `stopped` (dsictl), `unreachable` (the servers) or `failed`. */
export class Problem extends Error {
  constructor(kind, message, help) {
    super(message);
    Object.assign(this, { kind, help });
  }
}

async function get(path, credential, signal) {
  let response, body;
  try {
    response = await fetch(path, { headers: { Authorization: `Bearer ${credential}` }, signal });
    body = await response.json();
  } catch {
    throw new Problem("stopped", "check that dsictl ui and any SSH tunnel are still running");
  }
  if (response.ok) return body;
  if (response.status === 401) throw new Problem("locked", body.error);
  throw new Problem(body.unreachable ? "unreachable" : "failed", body.error, body.help);
}

/** Exchanges the URL's token, if it has one, for the session secret. */
export async function signIn() {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (!token) return;
  history.replaceState(null, "", "/");
  try {
    sessionStorage.setItem("secret", (await get("/api/session", encodeURIComponent(token))).secret);
  } catch (problem) {
    // The tab may already have a session from this token.
    if (!sessionStorage.getItem("secret")) throw problem;
  }
}

export function query(request, signal) {
  return get(`/api/query/${encodeURIComponent(JSON.stringify(request))}`, sessionStorage.getItem("secret"), signal);
}
