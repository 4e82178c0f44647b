//! HTTP requests to providers, clouds and metadata services. Each is bounded in size and time, and follows no redirect.

use std::error::Error;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use http_body_util::LengthLimitError;
use hyper::header::{ACCEPT, CONTENT_LENGTH, HOST, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{Method, Uri};
pub use hyper::{Request, Response};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV4, SocksV5, Tunnel};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;
use tower::ServiceExt as _;

use crate::proxy::Proxies;
use crate::refusal::{Refusal, quoted};

/// The system's CAs on Debian's family, and on Red Hat's.
pub const SYSTEM_CAS: [&str; 2] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
];

/// The longest time from looking up a host to the last byte of its reply.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The largest reply, in bytes.
const MAX_REPLY: usize = 256 << 10;

const SOCKS_PORT: u16 = 1080;

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send>>;

/// How to reach other services: through which proxy, and trusting which CAs.
#[derive(Clone, Debug, Default)]
pub struct Web {
    proxies: Option<Arc<Proxies>>,
    /// PEM; empty for the system's.
    ca: String,
    /// Bounds the concurrent requests.
    limit: Option<Arc<Semaphore>>,
}

impl Web {
    /// Uses the proxy in `HTTPS_PROXY` or a similar variable, except for the hosts in `NO_PROXY`, as curl does.
    pub fn from_environment() -> Self {
        Self {
            proxies: Some(Proxies::from_variables(|name| env::var(name).ok()).into()),
            ..Self::default()
        }
    }

    /// Uses the proxy at this URL; none if that is invalid.
    pub fn through(proxy: &str) -> Option<Self> {
        let proxies =
            Proxies::from_variables(|name| (name == "all_proxy").then(|| proxy.to_owned()));
        proxies
            .select(&Uri::from_static("https://any.invalid"))
            .ok()??;
        Some(Self {
            proxies: Some(proxies.into()),
            ..Self::default()
        })
    }

    /// Trusts only these CAs, in PEM. An empty text changes nothing.
    #[must_use]
    pub fn trusting(&self, ca: &str) -> Self {
        Self {
            ca: if ca.is_empty() { &self.ca } else { ca }.to_owned(),
            ..self.clone()
        }
    }

    /// Makes at most this many requests at a time, together with its copies. Further ones wait.
    pub(crate) fn limited(&self, requests: usize) -> Self {
        Self {
            limit: Some(Arc::new(Semaphore::new(requests))),
            ..self.clone()
        }
    }

    /// The trusted CAs. The system's are read each time, so a change needs no restart.
    pub(crate) fn roots(&self) -> Result<Vec<CertificateDer<'static>>, Refusal> {
        let pem = if self.ca.is_empty() {
            let named = env::var_os("SSL_CERT_FILE").map(PathBuf::from);
            let mut usual = SYSTEM_CAS.into_iter().map(PathBuf::from);
            let path = named.or_else(|| usual.find(|it| it.exists()));
            let path = path.unwrap_or_else(|| SYSTEM_CAS[0].into());
            std::fs::read(&path).map_err(|error| {
                let path = path.display();
                Refusal::unavailable(format!("cannot read the system's CAs: {path}: {error}"))
            })?
        } else {
            self.ca.clone().into_bytes()
        };
        Ok(CertificateDer::pem_slice_iter(&pem).flatten().collect())
    }

    /// Sends a request, and waits for the reply. Its status may be an error.
    ///
    /// # Errors
    /// No reply within the bounds has come.
    pub async fn send(&self, request: Request<Vec<u8>>) -> Result<Response<Vec<u8>>, Refusal> {
        let place = place(request.uri());
        let why = match tokio::time::timeout(TIMEOUT, self.round_trip(request)).await {
            Ok(Ok(reply)) => return Ok(reply),
            Ok(Err(error)) => explain(&error),
            Err(_) => format!("no reply in {} s", TIMEOUT.as_secs()),
        };
        Err(Refusal::unavailable(format!("cannot fetch {place}: {why}")))
    }

    async fn round_trip(&self, request: Request<Vec<u8>>) -> io::Result<Response<Vec<u8>>> {
        let uri = request.uri().clone();
        let mut request = for_origin(request).map_err(io::Error::other)?;
        let stream = match self.connect_by_proxy(&uri, &mut request).await? {
            Some(stream) => self.secure(&uri, stream).await?,
            None => self.connect_directly(&uri).await?,
        };
        let reply = dsi_transport::http::exchange(stream, request.map(Into::into), MAX_REPLY).await;
        let (head, body) = reply.map_err(io::Error::other)?.into_parts();
        Ok(Response::from_parts(
            head,
            body.map_err(io::Error::other)?.into(),
        ))
    }

    /// Connects through the proxy for a URL, and adapts the request to it; `None` if no proxy applies. The caller adds TLS
    /// for the URL's host.
    ///
    /// # Errors
    /// The proxy's variable is invalid, or the proxy is unreachable or refuses the tunnel.
    pub async fn connect_by_proxy<B>(
        &self,
        uri: &Uri,
        request: &mut Request<B>,
    ) -> io::Result<Option<Box<dyn Stream>>> {
        let proxy = self.proxies.as_ref().map(|proxies| proxies.select(uri));
        let Some(proxy) = proxy.transpose()?.flatten() else {
            return Ok(None);
        };
        if uri.scheme_str() != Some("http") || is_socks(proxy.uri()) {
            return self.tunnel(&proxy, uri.clone()).await.map(Some);
        }
        // Proxies usually refuse a tunnel to port 80, and forward the request instead.
        *request.uri_mut() = uri.clone();
        if let Some(credentials) = proxy.basic_auth() {
            let headers = request.headers_mut();
            headers.insert(PROXY_AUTHORIZATION, credentials.clone());
        }
        self.connect_directly(proxy.uri()).await.map(Some)
    }

    /// Has a proxy connect to a URL's host. The future is boxed, because its callers could not otherwise be spawned.
    fn tunnel(&self, proxy: &Intercept, uri: Uri) -> Connecting {
        let web = self.clone();
        let to_proxy = tower::service_fn(move |uri: Uri| {
            let web = web.clone();
            async move { web.connect_directly(&uri).await.map(TokioIo::new) }
        });
        let address = proxy.uri().clone();
        let scheme = address.scheme_str().unwrap_or_default().to_owned();
        // With `socks4a` and `socks5h`, the proxy looks the host up.
        match scheme.as_str() {
            "socks4" | "socks4a" => connect_through(
                SocksV4::new(address, to_proxy).local_dns(scheme == "socks4"),
                uri,
            ),
            "socks5" | "socks5h" => {
                let mut socks = SocksV5::new(address, to_proxy).local_dns(scheme == "socks5");
                if let Some((user, password)) = proxy.raw_auth() {
                    socks = socks.with_auth(user.to_owned(), password.to_owned());
                }
                connect_through(socks, uri)
            }
            _ => {
                let mut tunnel = Tunnel::new(address, to_proxy);
                if let Some(credentials) = proxy.basic_auth() {
                    tunnel = tunnel.with_auth(credentials.clone());
                }
                connect_through(tunnel, uri)
            }
        }
    }

    async fn connect_directly(&self, uri: &Uri) -> io::Result<Box<dyn Stream>> {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        // The host's addresses share this time.
        connector.set_connect_timeout(Some(TIMEOUT));
        // The connector knows only the default ports of HTTP.
        let uri = match uri.host().filter(|_| is_socks(uri)) {
            Some(host) => {
                let plain = format!("http://{host}:{}", uri.port_u16().unwrap_or(SOCKS_PORT));
                plain.parse().map_err(io::Error::other)?
            }
            None => uri.clone(),
        };
        let stream = connector
            .oneshot(uri.clone())
            .await
            .map_err(io::Error::other)?;
        self.secure(&uri, Box::new(stream.into_inner())).await
    }

    /// Adds TLS to a connection, unless the URL's scheme is `http`.
    async fn secure(&self, uri: &Uri, stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
        match uri.scheme_str() {
            Some("http") => return Ok(stream),
            Some("https") => {}
            _ => return Err(io::Error::other("only http and https are supported")),
        }
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let web = self.clone();
        let config = tokio::task::spawn_blocking(move || web.tls_config()).await??;
        let connector = TlsConnector::from(Arc::new(config));
        Ok(Box::new(connector.connect(name, stream).await?))
    }

    fn tls_config(&self) -> io::Result<ClientConfig> {
        #[expect(
            deprecated,
            reason = "DSI uses ring, which has no post-quantum algorithms"
        )]
        let provider = rustls::crypto::ring::default_provider();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.roots().map_err(io::Error::other)?);
        let builder = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?;
        Ok(builder.with_root_certificates(roots).with_no_client_auth())
    }

    /// Like [`Self::send`], within the limit of concurrent requests.
    pub(crate) async fn exchange(&self, request: Builder) -> Result<Response<Vec<u8>>, Refusal> {
        let web = self.clone();
        let request = build(request)?;
        let permit = match self.limit.clone() {
            Some(limit) => limit.acquire_owned().await.ok(),
            None => None,
        };
        // A task has the permit, so that callers who give up cannot start more look-ups than the limit allows.
        let sent = tokio::spawn(async move {
            let _permit = permit;
            web.send(request).await
        });
        sent.await
            .unwrap_or_else(|error| match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => Err(Refusal::unavailable("the program is stopping")),
            })
    }

    /// The body of a successful reply.
    pub(crate) async fn fetch(&self, request: Builder) -> Result<Vec<u8>, Refusal> {
        let place = request.uri_ref().map(place).unwrap_or_default();
        let reply = self.exchange(request).await?;
        match reply.status() {
            status if status.is_success() => Ok(reply.into_body()),
            status => Err(Refusal::unavailable(format!("{place} answers {status}"))),
        }
    }

    /// The same, as JSON.
    pub(crate) async fn json<T: DeserializeOwned>(&self, request: Builder) -> Result<T, Refusal> {
        let place = request.uri_ref().map(place).unwrap_or_default();
        let body = self.fetch(request.header("accept", "application/json"));
        // The parser's message may quote a credential.
        serde_json::from_slice(&body.await?).map_err(|_| {
            Refusal::unavailable(format!("{place} does not answer with the expected JSON"))
        })
    }
}

fn is_socks(proxy: &Uri) -> bool {
    proxy
        .scheme_str()
        .is_some_and(|scheme| scheme.starts_with("socks"))
}

fn connect_through<S>(proxy: S, uri: Uri) -> Connecting
where
    S: tower::Service<Uri, Response = TokioIo<Box<dyn Stream>>> + Send + 'static,
    S::Error: Error + Send + Sync + 'static,
    S::Future: Send,
{
    let proxy = proxy
        .map_response(TokioIo::into_inner)
        .map_err(io::Error::other);
    Box::pin(proxy.oneshot(uri))
}

fn build(request: Builder) -> Result<Request<Vec<u8>>, Refusal> {
    let built = request.body(Vec::new());
    built.map_err(|error| Refusal::new("malformed", format!("cannot make the request: {error}")))
}

/// The request as its server gets it: with the URL's host in a header, and with the usual headers.
fn for_origin(request: Request<Vec<u8>>) -> hyper::http::Result<Request<Vec<u8>>> {
    let (mut head, body) = request.into_parts();
    let authority = head
        .uri
        .authority()
        .map_or("", |authority| authority.as_str());
    let host = authority.rsplit('@').next().unwrap_or_default();
    let agent = HeaderValue::from_static(concat!("dsi/", env!("CARGO_PKG_VERSION")));
    head.headers.entry(HOST).or_insert(host.parse()?);
    head.headers.entry(USER_AGENT).or_insert(agent);
    head.headers
        .entry(ACCEPT)
        .or_insert(HeaderValue::from_static("*/*"));
    if head.method != Method::GET {
        head.headers.insert(CONTENT_LENGTH, body.len().into());
    }
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    head.uri = path.parse()?;
    Ok(Request::from_parts(head, body))
}

/// The cause of a failed request, with the fix if there is a likely one.
fn explain(error: &io::Error) -> String {
    if error
        .get_ref()
        .is_some_and(|inner| inner.is::<LengthLimitError>())
    {
        return format!("the reply is larger than {} KiB", MAX_REPLY >> 10);
    }
    let causes = std::iter::successors(Some(error as &dyn Error), |&error| error.source());
    let text = Vec::from_iter(causes.map(ToString::to_string)).join(": ");
    if text.contains("peer certificate") {
        return format!(
            "{}; a private CA belongs in the provider's settings, or among the system's",
            quoted(&text)
        );
    }
    quoted(&text)
}

/// A URL without its query, for messages.
fn place(uri: &Uri) -> String {
    quoted(uri.to_string().split('?').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn socks_proxy_is_given_the_hosts_name() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("socks5h://{}", listener.local_addr().unwrap());
        let proxy = async {
            let mut stream = listener.accept().await.unwrap().0;
            let exchanges: [(&[u8], &[u8]); 3] = [
                (b"\x05\x01\0", b"\x05\0"),
                (
                    b"\x05\x01\0\x03\x07ca.test\0\x50",
                    b"\x05\0\0\x01\0\0\0\0\0\0",
                ),
                (
                    b"GET /a.crt ",
                    b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok",
                ),
            ];
            for (expected, reply) in exchanges {
                let mut received = vec![0; expected.len()];
                stream.read_exact(&mut received).await.unwrap();
                assert_eq!(received, expected);
                stream.write_all(reply).await.unwrap();
            }
            stream
        };
        let web = Web::through(&url).unwrap();
        let (_open, body) = tokio::join!(proxy, web.fetch(Request::get("http://ca.test/a.crt")));
        assert_eq!(body.unwrap(), b"ok");
    }

    #[tokio::test]
    async fn proxy_forwards_plain_http_without_a_tunnel() {
        use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://user:secret@{}", listener.local_addr().unwrap());
        let proxy = async {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
            }
            let reply = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
            stream.write_all(reply).await.unwrap();
            head
        };
        let web = Web::through(&url).unwrap();
        let (head, body) = tokio::join!(proxy, web.fetch(Request::get("http://ca.test/a.crt")));
        assert!(head.starts_with("GET http://ca.test/a.crt "), "{head}");
        assert!(head.contains("proxy-authorization: Basic "), "{head}");
        assert_eq!(body.unwrap(), b"ok");
    }

    #[test]
    fn server_gets_the_path_the_host_and_the_length() {
        let request = Request::put("http://user@[::1]:8080/token?a=b").body(Vec::new());
        let request = for_origin(request.unwrap()).unwrap();
        assert_eq!(request.uri(), "/token?a=b");
        assert_eq!(request.headers()[HOST], "[::1]:8080");
        assert_eq!(request.headers()[CONTENT_LENGTH], "0");
    }
}
