//! HTTP/1.1 POST requests, each on its own connection.

use dsp_schema::text::escape_unprintable;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue, USER_AGENT};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use super::connection::{Connection, Connector, invalid, read_secret};
use super::error::ExportError;
use super::record::Rejection;
use crate::config::export::HttpEndpoint;
use crate::error::ExportSettingError;

/// The largest response that is read, in bytes.
const MAX_RESPONSE: usize = 1 << 20;

/// How many bytes of a receiver's message are logged.
const MAX_QUOTED: usize = 300;

type BoxedError = Box<dyn std::error::Error + Send + Sync>;

pub(super) struct HttpClient {
    connector: Connector,
    settings: HttpEndpoint,
    authorization: Option<HeaderValue>,
}

impl HttpClient {
    pub(super) fn load(settings: &HttpEndpoint) -> Result<Self, ExportSettingError> {
        const SETTING: &str = "authorization_file";
        let authorization = settings.authorization_file.as_ref().map(|path| {
            let value = HeaderValue::from_bytes(read_secret(SETTING, path)?.trim_ascii());
            let value = value.ok().filter(|value| !value.is_empty());
            value.ok_or_else(|| invalid(SETTING, path, "expected one line, such as `Bearer TOKEN`"))
        });
        Ok(Self {
            connector: Connector::load(&settings.endpoint)?,
            settings: settings.clone(),
            authorization: authorization.transpose()?,
        })
    }

    /// Returns the response's body, or a rejection for status 400, which no retry can change.
    pub(super) async fn post(
        &self,
        content_type: &'static str,
        body: Vec<u8>,
    ) -> Result<Result<Bytes, Rejection>, ExportError> {
        let mut request = Request::post(&self.settings.path)
            .header(HOST, self.settings.authority.as_str())
            .header(USER_AGENT, concat!("dsi-ssd/", env!("CARGO_PKG_VERSION")))
            .header(CONTENT_TYPE, content_type);
        if let Some(value) = &self.authorization {
            request = request.header(AUTHORIZATION, value);
        }
        let request = (request.body(body.into())).map_err(|it| ExportError::Http(it.into()))?;
        let response = match self.connector.connect().await? {
            Connection::Plain(stream) => exchange(stream, request).await,
            Connection::Tls(stream) => exchange(stream, request).await,
        };
        let (status, body) = response.map_err(ExportError::Http)?;
        if status.is_success() {
            return Ok(Ok(body));
        }
        let reason = format!("{status}: {}", quote(&body));
        match status {
            StatusCode::BAD_REQUEST => Ok(Err(Rejection {
                count: None,
                reason,
            })),
            _ => Err(ExportError::Refused(reason)),
        }
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
) -> Result<(StatusCode, Bytes), BoxedError> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let response = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        // The HTTP status decides whether the delivery succeeded, even if the response's body is too long or cut off.
        let body = Limited::new(body, MAX_RESPONSE).collect().await;
        Ok((
            head.status,
            body.map(|it| it.to_bytes()).unwrap_or_default(),
        ))
    };
    // The connection is not spawned, so that a timeout closes the socket. The request reports the connection's errors.
    let drive = async {
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        response = response => response,
        never = drive => never,
    }
}

/// The start of a receiver's message, safe for the log.
pub(super) fn quote(message: &[u8]) -> String {
    let start = String::from_utf8_lossy(&message[..message.len().min(MAX_QUOTED)]);
    escape_unprintable(start.trim()).into_owned()
}
