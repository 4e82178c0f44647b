//! HTTP/1.1 POST requests, each on its own connection.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use dsi_engine::text::escape_unprintable;
use dsi_signin::web::Web;
use dsi_transport::http::exchange;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, DATE, HOST, RETRY_AFTER, USER_AGENT};
use hyper::{HeaderMap, Request, Uri};

use super::connection::{Connection, Connector};
use super::error::ExportError;
use super::headers;
use super::record::Rejection;
use crate::config::export::HttpEndpoint;
use crate::error::ExportSettingError;

/// The largest response that is read, in bytes.
const MAX_RESPONSE: usize = 1 << 20;

/// How many characters of a receiver's message are logged.
const MAX_QUOTED: usize = 300;

const CHECK_DESTINATION: &str = "check `destination`";
const CHECK_HEADERS: &str = "check the headers in `authorization_file`";
const CHECK_PROXY: &str = "check the user and password in the proxy's URL";

pub(super) struct HttpClient {
    connector: Connector,
    settings: HttpEndpoint,
    headers: HeaderMap,
    /// Selects the proxy.
    pub(super) web: Web,
}

impl HttpClient {
    pub(super) fn load(settings: &HttpEndpoint) -> Result<Self, ExportSettingError> {
        let headers = settings.authorization_file.as_deref().map(headers::load);
        Ok(Self {
            connector: Connector::load(&settings.endpoint)?,
            settings: settings.clone(),
            headers: headers.transpose()?.unwrap_or_default(),
            // A proxy would connect to its own machine.
            web: if is_loopback(&settings.endpoint.host) {
                Web::default()
            } else {
                Web::from_environment()
            },
        })
    }

    fn url(&self) -> Result<Uri, ExportError> {
        let has_tls = self.settings.endpoint.tls.is_some();
        let url = Uri::builder()
            .scheme(if has_tls { "https" } else { "http" })
            .authority(self.settings.authority.clone())
            .path_and_query(self.settings.path.as_str());
        url.build().map_err(|error| ExportError::Http(error.into()))
    }

    /// Returns the response's body, or a rejection if the request's content may be at fault.
    ///
    /// # Errors
    /// The request must be repeated. OTLP allows that only for a busy receiver, but would then lose every record to a wrong
    /// token or address.
    pub(super) async fn post(
        &self,
        content_type: &'static str,
        body: Vec<u8>,
    ) -> Result<Result<Bytes, Rejection>, ExportError> {
        let request = Request::post(&self.settings.path)
            .header(HOST, self.settings.authority.as_str())
            .header(USER_AGENT, concat!("dsi-ssd/", env!("CARGO_PKG_VERSION")))
            .header(CONTENT_TYPE, content_type);
        let mut request = (request.body(body.into())).map_err(|it| ExportError::Http(it.into()))?;
        request.headers_mut().extend(self.headers.clone());
        let proxied = self.web.connect_by_proxy(&self.url()?, &mut request).await;
        let proxied = proxied.map_err(ExportError::Proxy)?;
        let route = proxied.as_ref().map_or("", |_| " through the proxy");
        let stream = match proxied {
            Some(stream) => stream,
            None => Box::new(self.connector.connect_directly().await?),
        };
        let response = match self.connector.secure(stream).await? {
            Connection::Plain(stream) => exchange(stream, request, MAX_RESPONSE).await,
            Connection::Tls(stream) => exchange(stream, request, MAX_RESPONSE).await,
        };
        let (head, body) = response
            .map_err(|error| ExportError::Http(error.into()))?
            .into_parts();
        // The HTTP status decides whether the delivery succeeded, even if the response's body is too long or cut off.
        let body = body.unwrap_or_default();
        let status = head.status;
        if status.is_success() {
            // A login page, or a web application that has one page for all paths.
            let content_type = head.headers.get(CONTENT_TYPE);
            let is_html = content_type.is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
            if is_html && body.trim_ascii_start().starts_with(b"<") {
                let answer = format!("{status}{route} with a web page");
                return Err(ExportError::Misdirected(answer, CHECK_DESTINATION));
            }
            return Ok(Ok(body));
        }
        let reason = format!("{status}{route}: {}", self.quote(&body));
        match status.as_u16() {
            408 | 429 | 502..=504 => Err(ExportError::Busy(reason, retry_after(&head.headers))),
            401 => Err(ExportError::Misdirected(reason, CHECK_HEADERS)),
            407 => Err(ExportError::Misdirected(reason, CHECK_PROXY)),
            ..=399 | 404 | 405 | 415 => Err(ExportError::Misdirected(reason, CHECK_DESTINATION)),
            _ => Ok(Err(Rejection {
                count: None,
                reason,
            })),
        }
    }

    /// The start of a receiver's message, safe for the log.
    pub(super) fn quote(&self, message: &[u8]) -> String {
        let text = headers::redact(message, &self.headers);
        let start: String = text.chars().take(MAX_QUOTED).collect();
        escape_unprintable(start.trim())
    }
}

fn is_loopback(host: &str) -> bool {
    let address = host.parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost")
        || address.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// The pause that a response asks for, in seconds or as a date by the receiver's clock.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    if let Ok(seconds) = text(RETRY_AFTER)?.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let now = date(DATE).unwrap_or_else(SystemTime::now);
    date(RETRY_AFTER)?.duration_since(now).ok()
}
