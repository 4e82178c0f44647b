//! HTTP/1.1 POST requests, each on its own connection.

use std::time::{Duration, SystemTime};

use dsi_engine::text::escape_unprintable;
use dsi_transport::http::exchange;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, DATE, HOST, RETRY_AFTER, USER_AGENT};
use hyper::{HeaderMap, Request, StatusCode};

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

pub(super) struct HttpClient {
    connector: Connector,
    settings: HttpEndpoint,
    headers: HeaderMap,
}

impl HttpClient {
    pub(super) fn load(settings: &HttpEndpoint) -> Result<Self, ExportSettingError> {
        let headers = settings.authorization_file.as_deref().map(headers::load);
        Ok(Self {
            connector: Connector::load(&settings.endpoint)?,
            settings: settings.clone(),
            headers: headers.transpose()?.unwrap_or_default(),
        })
    }

    /// Returns the response's body, or a rejection for status 400, which no retry can change.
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
        let response = match self.connector.connect().await? {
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
            return Ok(Ok(body));
        }
        let reason = format!("{status}: {}", self.quote(&body));
        match status {
            StatusCode::BAD_REQUEST => Ok(Err(Rejection {
                count: None,
                reason,
            })),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(ExportError::Refused(
                format!("{reason}; check the headers in `authorization_file`"),
                retry_after(&head.headers),
            )),
            _ => Err(ExportError::Refused(reason, retry_after(&head.headers))),
        }
    }

    /// The start of a receiver's message, safe for the log.
    pub(super) fn quote(&self, message: &[u8]) -> String {
        let text = headers::redact(message, &self.headers);
        let start: String = text.chars().take(MAX_QUOTED).collect();
        escape_unprintable(start.trim())
    }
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
