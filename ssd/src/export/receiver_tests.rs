//! Headers, pauses, proxies and TLS, with a receiver that gives one prepared answer.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use dsi_signin::web::Web;
use dsi_storage::files;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{RootCertStore, ServerConfig};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::connection::{provider, verifier};
use super::error::ExportError;
use super::sink::Sink;
use super::tests::{load, table};
use super::{headers, tls};

const OK: &str = "200 OK\r\n\r\n";
const BODY: &str = "<batch>";

/// `own` and `other` are ordinary self-signed certificates of one name. `own` is also the CA of `leaf`.
const CERTIFICATES: &str = r#"
new() { name=$1; shift; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.key -out $name.pem -subj /CN=logs "$@"; }
new own -addext basicConstraints=critical,CA:TRUE
new other -addext basicConstraints=critical,CA:TRUE
new leaf -CA own.pem -CAkey own.key -subj /CN=leaf -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:logs.example"#;

pub(super) fn certificates() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let mut shell = Command::new("sh");
    let output = shell.args(["-ec", CERTIFICATES]).current_dir(&directory);
    let output = output.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    directory
}

fn certificate(directory: &Path, name: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(directory.join(format!("{name}.pem"))).unwrap()
}

/// A TLS receiver with this certificate and key. It requires a client certificate if it has a `client_ca`.
pub(super) fn acceptor(
    directory: &Path,
    [name, key]: [&str; 2],
    client_ca: Option<&str>,
) -> TlsAcceptor {
    let key = PrivateKeyDer::from_pem_file(directory.join(format!("{key}.key"))).unwrap();
    let key = provider().key_provider.load_private_key(key).unwrap();
    let own = CertifiedKey::new(vec![certificate(directory, name)], key);
    let clients = client_ca.map_or_else(WebPkiClientVerifier::no_client_auth, |ca| {
        let mut roots = RootCertStore::empty();
        roots.add(certificate(directory, ca)).unwrap();
        let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider());
        builder.build().unwrap()
    });
    let config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    Arc::new(config).into()
}

/// Reads one request, answers it, and returns it.
async fn answer(mut stream: impl AsyncRead + AsyncWrite + Unpin, response: &str) -> String {
    let mut request = Vec::new();
    while !request.ends_with(BODY.as_bytes()) {
        assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
    }
    let response = format!("HTTP/1.1 {response}");
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    String::from_utf8(request).unwrap()
}

/// Sends a batch with these settings. Returns the result, and the request if it has arrived.
async fn deliver(
    (kind, settings): (&str, &str),
    tls: Option<TlsAcceptor>,
    response: &str,
) -> (Result<(), ExportError>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let scheme = if tls.is_some() { "https" } else { "http" };
    let url = format!("{scheme}://{}", listener.local_addr().unwrap());
    let config = load(&table(kind, &url, settings)).unwrap();
    let sink = Sink::load(&config.exports[0].destination).unwrap();
    let receive = async {
        let (tcp, _) = listener.accept().await.unwrap();
        let Some(tls) = tls else {
            return answer(tcp, response).await;
        };
        match tls.accept(tcp).into_fallible().await {
            Ok(stream) => answer(stream, response).await,
            // Closing with unread data would reset the connection, and could discard the alert.
            Err((_, mut tcp)) => {
                let _ = tcp.read_to_end(&mut Vec::new()).await;
                String::new()
            }
        }
    };
    let (sent, request) = tokio::join!(sink.send(BODY.into()), receive);
    (sent.map(drop), request)
}

#[tokio::test]
async fn retry_after_lengthens_the_pause_up_to_a_limit() {
    let cases = [
        ("429 Too Many Requests\r\nRetry-After: 120", 120),
        (
            "503 Busy\r\nDate: Sun, 06 Nov 1994 08:49:00 GMT\r\nRetry-After: Sun, 06 Nov 1994 08:49:37 GMT",
            37,
        ),
        ("503 Busy\r\nRetry-After: 18446744073709551615", 3600),
        ("503 Busy\r\nRetry-After: Sun, 06 Nov 1994 08:49:37 GMT", 2),
        ("503 Busy\r\nRetry-After: 0", 2),
        ("503 Busy\r\nRetry-After: soon", 2),
        ("503 Busy", 2),
    ];
    for kind in ["otlp", "alertmanager"] {
        for (head, seconds) in cases {
            let (sent, _) = deliver((kind, ""), None, &format!("{head}\r\n\r\n")).await;
            let pause = sent.unwrap_err().pause(Duration::from_secs(2));
            assert_eq!(pause.as_secs(), seconds, "{head}");
        }
    }
}

#[tokio::test]
async fn headers_are_sent_and_no_message_quotes_their_values() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("headers");
    let write = |text: &str| files::write_private(&path, text.as_bytes()).unwrap();
    write("Bearer secret-1\r\n\nX-Api-Key: secret-2\nX-Scope-OrgID: 1\n");
    let settings = format!("authorization_file = {path:?}");
    for kind in ["otlp", "alertmanager"] {
        let echo = "401 Unauthorized\r\n\r\nbad token secret-1, key secret-2";
        let (sent, request) = deliver((kind, &settings), None, echo).await;
        let headers = [
            "authorization: Bearer secret-1",
            "x-api-key: secret-2",
            "x-scope-orgid: 1",
        ];
        for header in headers {
            assert!(request.contains(&format!("\n{header}\r")), "{request}");
        }
        assert_eq!(
            sent.unwrap_err().to_string(),
            "the receiver answered 401 Unauthorized: bad token [redacted], key [redacted]; check the headers in \
             `authorization_file`"
        );
    }
    for value in ["id:secret", "Digest realm=\"a: b\""] {
        write(value);
        assert_eq!(headers::load(&path).unwrap()["authorization"], value);
    }
    let invalid = [
        ("\n", "expected lines"),
        ("Bearer secret\nX-Api-Key:secret", "line 2: repeats"),
        ("X-Api-Key: secret\u{1}", "line 1: expected lines"),
        ("Content-Length: 1", "line 1: ssd sets `content-length`"),
    ];
    for (text, expected) in invalid {
        write(text);
        let error = headers::load(&path).unwrap_err().to_string();
        assert!(
            error.contains(expected) && !error.contains("secret"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn certificate_is_accepted_by_its_ca_or_as_named_and_each_refusal_says_the_fix() {
    let directory = certificates();
    let (path, dir) = (directory.path(), directory.path().display());
    let (name, client) = (
        "server_name = 'logs.example'",
        format!("certificate = '{dir}/leaf.pem'\nkey = '{dir}/leaf.key'"),
    );
    fs::set_permissions(path.join("leaf.key"), PermissionsExt::from_mode(0o600)).unwrap();
    // The receiver's certificate and key, its CA for clients, `ca`, further settings, and the error.
    let cases = [
        (["own", "own"], None, "own", "", None),
        (["own", "own"], None, "other", "", Some("set `ca` to")),
        (["own", "other"], None, "own", "", Some("is not trusted")),
        (["leaf", "leaf"], None, "own", name, None),
        (["leaf", "leaf"], None, "leaf", "", None),
        (["leaf", "leaf"], None, "other", name, Some("set `ca` to")),
        (["leaf", "leaf"], None, "own", "", Some("set `server_name`")),
        (["own", "own"], Some("own"), "own", client.as_str(), None),
        (
            ["own", "own"],
            Some("own"),
            "own",
            "",
            Some("set `certificate`"),
        ),
    ];
    for (own, client_ca, ca, more, expected) in cases {
        let settings = format!("ca = '{dir}/{ca}.pem'\n{more}");
        let tls = Some(acceptor(path, own, client_ca));
        let (sent, request) = deliver(("otlp", &settings), tls, OK).await;
        let error = sent.err().map(|error| error.to_string());
        let is_right = match (&error, expected) {
            (Some(error), Some(expected)) => error.contains(expected) && request.is_empty(),
            (None, None) => request.ends_with(BODY),
            _ => false,
        };
        assert!(is_right, "{own:?}, {settings}: {error:?}");
    }
}

#[tokio::test]
async fn tls_passes_through_a_proxy_and_each_refusal_names_the_proxy() {
    let directory = certificates();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let send = async |scheme: &str, settings: &str| {
        let config = load(&table("otlp", &format!("{scheme}://{address}"), settings)).unwrap();
        let mut sink = Sink::load(&config.exports[0].destination).unwrap();
        let Sink::Otlp(client) = &mut sink else {
            panic!("the table is for OTLP");
        };
        client.web = Web::through(&format!("http://user:secret@{address}")).unwrap();
        let sent = sink.send(BODY.into()).await;
        sent.map(drop).map_err(|error| error.to_string())
    };
    let tunnel = async |status: &str| {
        let (mut tcp, _) = listener.accept().await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            assert_ne!(tcp.read_buf(&mut head).await.unwrap(), 0);
        }
        assert!(head.starts_with(format!("CONNECT {address} ").as_bytes()));
        let response = format!("HTTP/1.1 {status}\r\n\r\n");
        tcp.write_all(response.as_bytes()).await.unwrap();
        tcp
    };
    let ca = format!("ca = {:?}", directory.path().join("own.pem"));
    let receive = async {
        let tls = acceptor(directory.path(), ["own", "own"], None);
        answer(tls.accept(tunnel("200 OK").await).await.unwrap(), OK).await
    };
    let (sent, request) = tokio::join!(send("https", &ca), receive);
    assert_eq!(sent, Ok(()));
    assert!(request.starts_with("POST /v1/logs "), "{request}");
    assert!(!request.contains("proxy-authorization"), "{request}");

    let (sent, _) = tokio::join!(send("https", &ca), tunnel("403 Forbidden"));
    let error = sent.unwrap_err();
    assert!(error.contains("add the receiver to NO_PROXY"), "{error}");

    let refuse = async { answer(listener.accept().await.unwrap().0, "407 No\r\n\r\n").await };
    let (sent, request) = tokio::join!(send("http", ""), refuse);
    assert!(request.contains("proxy-authorization: Basic "), "{request}");
    let error = sent.unwrap_err();
    assert!(error.contains("through the proxy"), "{error}");
    assert!(error.contains("password in the proxy's URL"), "{error}");
}

#[test]
fn named_certificate_is_refused_outside_its_period() {
    let directory = certificates();
    let verifier = verifier(Some(&directory.path().join("own.pem"))).unwrap();
    let own = certificate(directory.path(), "own");
    let verify = |days: i64| {
        let seconds = UnixTime::now()
            .as_secs()
            .saturating_add_signed(days * 86_400);
        let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let name = "logs.example".try_into().unwrap();
        let verified = verifier.verify_server_cert(&own, &[], &name, &[], now);
        let error = verified.err().map(std::io::Error::other);
        error.and_then(|it| tls::explain(&it)).unwrap_or_default()
    };
    assert_eq!(verify(1), "");
    assert!(verify(31).contains("has expired; renew it"));
    assert!(verify(-1).contains("is not valid yet; check the clocks"));
}
