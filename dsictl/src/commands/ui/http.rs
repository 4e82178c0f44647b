// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The HTTP server: the embedded assets, and who may query the cluster.
//!
//! The assets are public and hold no data. The page exchanges the one-time token for a session secret, and sends that in
//! the `Authorization` header. A cookie would not do, because browsers send it to every port of 127.0.0.1.

use std::{
    io,
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::{
    Router,
    extract::{Path, Request, State},
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header, uri::Authority},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use dsi_enrolment::token::TokenSecret;
use serde_json::{Value, json};
use subtle::ConstantTimeEq;
use tokio::sync::{mpsc, oneshot};

use super::Job;

const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! asset {
    ($file:literal, $media_type:expr) => {
        asset!(concat!("/", $file), $file, $media_type)
    };
    ($path:expr, $file:literal, $media_type:expr) => {
        (
            $path,
            $media_type,
            include_str!(concat!("../../../ui/", $file)),
        )
    };
}

/// The web page's embedded files, each with its URL path, media type and content.
const ASSETS: [(&str, &str, &str); 16] = [
    asset!("/", "index.html", "text/html; charset=utf-8"),
    asset!("style.css", "text/css; charset=utf-8"),
    asset!("icon.svg", "image/svg+xml"),
    asset!("alarms.js", SCRIPT),
    asset!("api.js", SCRIPT),
    asset!("app.js", SCRIPT),
    asset!("details.js", SCRIPT),
    asset!("dom.js", SCRIPT),
    asset!("layout.js", SCRIPT),
    asset!("lists.js", SCRIPT),
    asset!("map.js", SCRIPT),
    asset!("names.js", SCRIPT),
    asset!("place.js", SCRIPT),
    asset!("policies.js", SCRIPT),
    asset!("vendor/cytoscape.esm.min.mjs", SCRIPT),
    asset!("vendor/LICENSE", "text/plain; charset=utf-8"),
];

/// Headers of every response. With Trusted Types and no policy for them, the browser refuses to parse a string as HTML.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
];

struct Shared {
    token: String,
    token_is_used: AtomicBool,
    secret: String,
    jobs: mpsc::Sender<Job>,
}

/// A new token or session secret, in hexadecimal.
pub fn random_secret() -> String {
    let secret = TokenSecret::generate();
    hex::encode(secret.as_bytes())
}

/// Serves the page until the process ends.
pub fn serve(listener: TcpListener, token: String, jobs: mpsc::Sender<Job>) -> io::Result<()> {
    let mut router = Router::new()
        .route("/api/session", get(session))
        .route("/api/query/{query}", get(query));
    for (path, media_type, content) in ASSETS {
        let response = ([(header::CONTENT_TYPE, media_type)], content);
        router = router.route(path, get(response));
    }
    let router = router
        .layer(middleware::from_fn(guard))
        .with_state(Arc::new(Shared {
            token,
            token_is_used: AtomicBool::new(false),
            secret: random_secret(),
            jobs,
        }));
    listener.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(async { axum::serve(tokio::net::TcpListener::from_std(listener)?, router).await })
}

async fn guard(request: Request, next: Next) -> Response {
    let mut response = if !names_loopback(request.headers()) {
        refuse(
            StatusCode::FORBIDDEN,
            "open the page as 127.0.0.1 or localhost",
        )
    } else if request.method() != Method::GET {
        (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "GET")]).into_response()
    } else {
        next.run(request).await
    };
    for (name, value) in HEADERS {
        let (name, value) = (
            HeaderName::from_static(name),
            HeaderValue::from_static(value),
        );
        response.headers_mut().insert(name, value);
    }
    response
}

/// Prevents DNS rebinding. The port is not checked, because `ssh -L` may forward another one.
fn names_loopback(headers: &HeaderMap) -> bool {
    headers
        .get(header::HOST)
        .and_then(|host| Authority::try_from(host.as_bytes()).ok())
        .is_some_and(|host| ["127.0.0.1", "localhost", "[::1]"].contains(&host.host()))
}

fn presents(headers: &HeaderMap, secret: &str) -> bool {
    headers
        .get(header::AUTHORIZATION)
        .and_then(|value| value.as_bytes().strip_prefix(b"Bearer "))
        .is_some_and(|given| given.ct_eq(secret.as_bytes()).into())
}

async fn session(State(shared): State<Arc<Shared>>, headers: HeaderMap) -> Response {
    if !presents(&headers, &shared.token) {
        refuse(StatusCode::UNAUTHORIZED, "This URL's token is not valid.")
    } else if shared.token_is_used.swap(true, Ordering::SeqCst) {
        refuse(StatusCode::UNAUTHORIZED, "This URL has already been used.")
    } else {
        respond(StatusCode::OK, &json!({ "secret": shared.secret }))
    }
}

async fn query(
    State(shared): State<Arc<Shared>>,
    headers: HeaderMap,
    Path(query): Path<String>,
) -> Response {
    if !presents(&headers, &shared.secret) {
        return refuse(StatusCode::UNAUTHORIZED, "This tab has no session.");
    }
    let query = match serde_json::from_str(&query) {
        Ok(query) => query,
        Err(error) => return refuse(StatusCode::BAD_REQUEST, &format!("invalid query: {error}")),
    };
    let (reply, answer) = oneshot::channel();
    // If sending the query to the main thread fails, `reply` is dropped, which is handled below.
    let _ = shared.jobs.send((query, reply)).await;
    match answer.await {
        Ok(Ok(answer)) => respond(StatusCode::OK, &answer),
        Ok(Err(problem)) => respond(StatusCode::BAD_GATEWAY, &json!(problem)),
        Err(_) => refuse(StatusCode::SERVICE_UNAVAILABLE, "dsictl is stopping"),
    }
}

fn refuse(status: StatusCode, error: &str) -> Response {
    respond(status, &json!({ "error": error }))
}

fn respond(status: StatusCode, body: &Value) -> Response {
    let media_type = [(header::CONTENT_TYPE, "application/json")];
    (status, media_type, body.to_string()).into_response()
}
