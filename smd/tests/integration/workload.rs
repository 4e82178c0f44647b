//! The SPIFFE Workload API of a manager, with the material of a real server.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use dsi_api::spiffe::{
    JwtBundlesRequest, JwtsvidRequest, ValidateJwtsvidRequest, X509BundlesRequest, X509svidRequest,
    X509svidResponse,
};
use dsi_api::v1::identities_client::IdentitiesClient;
use dsi_api::v1::{self, RotateIdentitiesRequest};
use dsi_pki::PrivateKey;
use dsi_pki::zone::{self, TokenKey};
use dsi_testing::{Cluster, figure, reserve, until, within};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};
use tonic::{Code, Status, Streaming};

use crate::support::workload::{client, connect, fetch, first, marked, raw_calls};
use crate::support::{ClusterExt as _, Node, assert_refused, bundle, collect, next};

pub const WEB: u32 = 10;
pub const DB: u32 = 20;
/// The ScID of the zone `vault`, which only the second node hosts.
const VAULT: u32 = 30;

const WEB_ID: &str = "spiffe://web.test.dsi.internal/web";
pub const WEB_DOMAIN: &str = "spiffe://web.test.dsi.internal";
const DB_DOMAIN: &str = "spiffe://db.test.dsi.internal";

pub const DENY_WEB: &str = r#"<deny from="web" to="default" unix="/run/dsi/workload.sock"/>"#;

/// A cluster with three zones, and a node that serves them.
pub struct Site {
    pub cluster: Cluster,
    pub node: Node,
    pub socket: PathBuf,
}

impl Site {
    pub async fn start() -> Self {
        let cluster = Cluster::start().await;
        let node = cluster.node("munster", "192.0.2.1").await;
        let site = Self {
            socket: serve(&node),
            cluster,
            node,
        };
        site.apply(1, "").await;
        site.svids(WEB).await;
        site
    }

    pub async fn apply(&self, version: u64, rules: &str) {
        let source = format!(
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="web" ScID="10"><workload unit="web.service"/></zone>
  <zone name="db" ScID="20"><workload unit="db.service"/></zone>
  <zone name="vault" ScID="30" nodes="2"><workload unit="vault.service"/></zone>
  {rules}
</DSP>"#
        );
        let policy = bundle(&self.cluster.signer, self.cluster.uuid(), version, &source);
        self.cluster.apply(policy).await.unwrap();
    }

    async fn svids(&self, scid: u32) -> (X509svidResponse, Streaming<X509svidResponse>) {
        until("the zone gets its identity", async || {
            fetch(&self.socket, scid).await.ok()
        })
        .await
    }

    /// Waits until a zone's calls are refused with these words.
    async fn refuses(&self, scid: u32, code: Code, words: &str) {
        let status = until(words, async || {
            let status = fetch(&self.socket, scid).await.err()?;
            status.message().contains(words).then_some(status)
        });
        assert_eq!(status.await.code(), code);
    }

    pub async fn token(
        &self,
        scid: u32,
        audience: &[&str],
        spiffe_id: &str,
    ) -> Result<String, Status> {
        let request = marked(JwtsvidRequest {
            audience: audience.iter().map(|it| (*it).to_owned()).collect(),
            spiffe_id: spiffe_id.to_owned(),
        });
        let response = client(&self.socket, scid).fetch_jwtsvid(request).await?;
        Ok(response.into_inner().svids.remove(0).svid)
    }

    /// The subject of a token, if the API validates it for `db`.
    pub async fn validate(&self, token: &str, audience: &str) -> Result<String, Status> {
        let request = marked(ValidateJwtsvidRequest {
            audience: audience.to_owned(),
            svid: token.to_owned(),
        });
        let response = client(&self.socket, DB).validate_jwtsvid(request).await?;
        let response = response.into_inner();
        let claims = response.claims.unwrap().fields;
        assert_eq!(claims["sub"], response.spiffe_id.as_str().into());
        assert_eq!(claims["iss"], "https://web.test.dsi.internal".into());
        assert_eq!(
            claims["aud"],
            vec![prost_types::Value::from(audience)].into()
        );
        Ok(response.spiffe_id)
    }

    async fn metrics(&self) -> (TcpSocket, SocketAddr) {
        let (port, address) = reserve();
        let config = &self.node.config;
        config.send_modify(|config| config.metrics = Some(address));
        until("metrics", async || TcpStream::connect(address).await.ok()).await;
        (port, address)
    }
}

/// Makes a node serve the Workload API, in a directory that does not exist yet.
pub fn serve(node: &Node) -> PathBuf {
    let socket = node.directory.with_extension("run").join("workload.sock");
    let config = &node.config;
    config.send_modify(|config| config.identity.socket = Some(socket.clone()));
    socket
}

/// The stream's next message that the predicate `is` accepts.
async fn next_that<T>(what: &str, stream: &mut Streaming<T>, is: impl Fn(&T) -> bool) -> T {
    until(what, async || Some(next(what, stream).await).filter(&is)).await
}

fn verifies(message: &X509svidResponse, roots: &[u8]) -> bool {
    dsi_pki::verify(&message.svids[0].x509_svid, roots, SystemTime::now()).is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn zone_gets_its_own_certificate_and_every_bundle() {
    let site = Site::start().await;
    let mode = |path: &std::path::Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&site.socket), 0o666);
    assert_eq!(mode(site.socket.parent().unwrap()), 0o755);

    let (web, db) = (site.svids(WEB).await.0, site.svids(DB).await.0);
    let [svid] = &web.svids[..] else {
        panic!("not one SVID")
    };
    assert_eq!(svid.spiffe_id, WEB_ID);
    assert!(verifies(&web, &svid.bundle) && verifies(&db, &web.federated_bundles[DB_DOMAIN]));
    assert!(!verifies(&db, &svid.bundle));
    assert_eq!(web.federated_bundles.len(), 2);
    assert!(!web.federated_bundles.contains_key(WEB_DOMAIN));
    let certified = dsi_pki::key_sha256(&svid.x509_svid).unwrap();
    assert_eq!(
        PrivateKey::from_pkcs8(&svid.x509_svid_key)
            .unwrap()
            .fingerprint()
            .unwrap(),
        hex::encode(certified)
    );
    let other = site.svids(WEB).await.0;
    assert_ne!(other.svids[0].x509_svid_key, svid.x509_svid_key);

    let mut api = client(&site.socket, WEB);
    let bundles = first(api.fetch_x509_bundles(marked(X509BundlesRequest {})));
    let bundles = bundles.await.unwrap().0;
    assert_eq!((bundles.bundles.len(), &bundles.crl), (3, &web.crl));
    assert_eq!(bundles.bundles[WEB_DOMAIN], svid.bundle);

    site.refuses(2, Code::PermissionDenied, "not in a zone")
        .await;
    site.refuses(1, Code::PermissionDenied, "not in a zone")
        .await;
    site.refuses(VAULT, Code::PermissionDenied, "gives zone 30 no identity")
        .await;
    let unmarked = first(api.fetch_x509svid(X509svidRequest {})).await;
    assert_refused(unmarked, Code::InvalidArgument, "workload.spiffe.io");
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_valid_only_for_its_audience_subject_and_time() {
    let site = Site::start().await;
    let token = site.token(WEB, &["db"], WEB_ID).await.unwrap();
    assert_eq!(site.validate(&token, "db").await.unwrap(), WEB_ID);
    let invalid = Code::InvalidArgument;
    assert_refused(site.validate(&token, "mail").await, invalid, "audience");
    assert_refused(site.validate(&token, "").await, invalid, "audience");
    assert_refused(site.validate("x", "db").await, invalid, "malformed");
    assert_refused(site.token(WEB, &[], "").await, invalid, "audience");
    let long = site.token(WEB, &[&"a".repeat(17 << 10)], "").await;
    assert_refused(long, Code::OutOfRange, "16384");
    let foreign = site.token(DB, &["db"], WEB_ID).await;
    assert_refused(foreign, Code::PermissionDenied, "only identity");
    assert_refused(
        site.token(VAULT, &["db"], "").await,
        Code::PermissionDenied,
        "zone 30",
    );

    // The node has the key of `web`, and signs for `vault` with it.
    let stored = std::fs::read(site.node.directory.join("trust-domains.bin")).unwrap();
    let stored: v1::TrustDomains = prost::Message::decode(stored.as_slice()).unwrap();
    let key = TokenKey::from_pkcs8(&stored.domains[0].token_keys[0].private_key).unwrap();
    let (audience, hour) = (["db".to_owned()], Duration::from_secs(3600));
    let sign = |id: &str| key.sign(id, &audience, SystemTime::now(), hour).unwrap();
    assert_eq!(site.validate(&sign(WEB_ID), "db").await.unwrap(), WEB_ID);
    let forged = sign(&stored.domains[2].spiffe_id);
    assert_refused(
        site.validate(&forged, "db").await,
        invalid,
        "not in the bundle",
    );

    let mut api = client(&site.socket, DB);
    let bundles = first(api.fetch_jwt_bundles(marked(JwtBundlesRequest {})));
    let bundles = bundles.await.unwrap().0.bundles;
    let keys: serde_json::Value = serde_json::from_slice(&bundles[WEB_DOMAIN]).unwrap();
    assert_eq!(
        (bundles.len(), &keys["keys"][0]["kid"]),
        (3, &key.id().into())
    );

    site.cluster.advance(Duration::from_secs(301));
    assert_refused(site.validate(&token, "db").await, invalid, "expired");
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_follow_renewals_and_roots_and_end_with_the_identity() {
    let site = Site::start().await;
    let (old, mut web) = site.svids(WEB).await;
    let (_, mut db) = site.svids(DB).await;
    let mut api = client(&site.socket, WEB);
    let x509 = first(api.fetch_x509_bundles(marked(X509BundlesRequest {})));
    let (_, mut x509) = x509.await.unwrap();
    let jwt = first(api.fetch_jwt_bundles(marked(JwtBundlesRequest {})));
    let (old_keys, mut jwt) = jwt.await.unwrap();

    let mut admin = IdentitiesClient::new(site.cluster.profile().connect().await.unwrap());
    let request = RotateIdentitiesRequest {
        scids: vec![WEB],
        now: true,
    };
    admin.rotate_identities(request).await.unwrap();
    let is_new = |it: &X509svidResponse| {
        !verifies(it, &old.svids[0].bundle) && verifies(it, &it.svids[0].bundle)
    };
    let new = next_that("an SVID under the new root", &mut web, is_new).await;
    let roots = &new.svids[0].bundle;
    next_that("the other zone's root", &mut db, |it| {
        it.federated_bundles[WEB_DOMAIN] == *roots
    })
    .await;
    next_that("the new root", &mut x509, |it| {
        it.bundles[WEB_DOMAIN] == *roots
    })
    .await;
    let old_keys = &old_keys.bundles[WEB_DOMAIN];
    next_that("the new key", &mut jwt, |it| {
        it.bundles[WEB_DOMAIN] != *old_keys
    })
    .await;

    site.apply(2, DENY_WEB).await;
    let denied = Code::PermissionDenied;
    assert_refused(
        within("the end", collect(&mut web)).await,
        denied,
        "zone 10",
    );
    assert_refused(
        within("the end", collect(&mut x509)).await,
        denied,
        "zone 10",
    );
    assert_refused(
        within("the end", collect(&mut jwt)).await,
        denied,
        "zone 10",
    );

    let config = &site.node.config;
    config.send_modify(|config| config.identity.certificate_lifetime = Duration::from_secs(2));
    let expiry = |it: &X509svidResponse| dsi_pki::not_after(&it.svids[0].x509_svid).unwrap();
    let short = next_that("a short SVID", &mut db, |it| {
        expiry(it) < expiry(&old) - 1800
    })
    .await;
    let renewed = next_that("a renewal", &mut db, |it| expiry(it) > expiry(&short)).await;
    assert_ne!(renewed.svids[0].x509_svid_key, short.svids[0].x509_svid_key);
}

#[tokio::test(flavor = "multi_thread")]
async fn quarantine_puts_the_ca_on_the_crls_of_open_streams() {
    let site = Site::start().await;
    let colby = site.cluster.node("colby", "192.0.2.2").await;
    let socket = serve(&colby);
    let (stolen, _) = until("an SVID", async || fetch(&socket, WEB).await.ok()).await;
    let ca = dsi_pki::split(&stolen.svids[0].x509_svid)
        .unwrap()
        .remove(1);
    let lists = |it: &X509svidResponse| it.crl.iter().any(|crl| zone::is_listed(&ca, crl).unwrap());
    let (before, mut web) = site.svids(WEB).await;
    assert!(!lists(&before));
    let request = v1::SetQuarantineRequest {
        name: "colby".into(),
        held: true,
        reason: "a test".into(),
    };
    let mut admin = site.cluster.admin().await;
    let _progress = admin.set_quarantine(request).await.unwrap();
    next_that("the CA on a CRL", &mut web, lists).await;
    site.svids(WEB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_ends_when_its_rule_expires_even_without_a_server() {
    let mut site = Site::start().await;
    let day = Duration::from_secs(24 * 60 * 60);
    let until = humantime::format_rfc3339_seconds(SystemTime::now() + day);
    let rules = format!(
        r#"<contexts><context ScID="40" name="legacy"/></contexts>
  <allow from="legacy" to="default" unix="/run/dsi/workload.sock" until="{until}"/>"#
    );
    site.apply(2, &rules).await;
    site.svids(40).await;
    site.cluster.first.stop().await;
    let mut api = client(&site.socket, 40);
    let bundles = first(api.fetch_x509_bundles(marked(X509BundlesRequest {})));
    let (_, mut stream) = bundles.await.unwrap();
    site.cluster.advance(day * 2);
    let end = within("the end", collect(&mut stream)).await;
    assert_refused(end, Code::PermissionDenied, "zone 40");
    site.svids(WEB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_issues_without_a_server_until_its_ca_expires() {
    let mut site = Site::start().await;
    let (before, _) = site.svids(WEB).await;
    site.cluster.first.stop().await;
    site.node.stop().await;
    site.node.start().await;
    let (after, mut stream) = site.svids(WEB).await;
    assert!(verifies(&after, &before.svids[0].bundle));
    let token = site.token(WEB, &["db"], "").await.unwrap();
    assert_eq!(site.validate(&token, "db").await.unwrap(), WEB_ID);

    let (_port, metrics) = site.metrics().await;
    site.cluster
        .advance(zone::CA_VALIDITY + Duration::from_secs(60));
    site.refuses(WEB, Code::Unavailable, "CA for zone 10 expired at")
        .await;
    until("the metric", async || {
        (figure(metrics, "dsi_smd_identity_zones_without_ca").await == 2).then_some(())
    })
    .await;
    // Any change of the configuration makes the open stream read the clock, and so notice that its SVID has expired.
    let config = &site.node.config;
    config.send_modify(|config| config.identity.token_lifetime *= 2);
    let end = within("the end", collect(&mut stream)).await;
    assert_refused(end, Code::Unavailable, "expired");
    site.cluster.first.start().await;
    site.svids(WEB).await;

    site.cluster.first.stop().await;
    site.node.stop().await;
    std::fs::write(site.node.directory.join("trust-domains.bin"), b"\xff").unwrap();
    std::fs::write(site.node.directory.join("zones.key"), b"\xff").unwrap();
    site.node.start().await;
    site.refuses(WEB, Code::Unavailable, "reaches no server")
        .await;
    site.cluster.first.start().await;
    site.svids(WEB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_module_gets_a_new_socket() {
    let site = Site::start().await;
    let (_, mut stream) = site.svids(WEB).await;
    site.node.kernel.load();
    within("the end", collect(&mut stream)).await.unwrap_err();
    site.svids(WEB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn zone_that_never_reads_reaches_its_limits_and_others_are_served() {
    let site = Site::start().await;
    let (_port, metrics) = site.metrics().await;
    let mut silent = Vec::new();
    for scid in [[DB; 65], [2; 65]].concat() {
        let mut connection = connect(&site.socket, scid).await.unwrap();
        if scid == DB {
            let calls = raw_calls("FetchX509Bundles", 64);
            connection.write_all(&calls).await.unwrap();
        }
        silent.push(connection);
    }
    for labels in [
        r#"scid="20",limit="calls""#,
        r#"scid="2",limit="connections""#,
    ] {
        let name = format!("dsi_smd_identity_limited_total{{{labels}}}");
        until(&name, async || {
            (figure(metrics, &name).await > 0).then_some(())
        })
        .await;
    }
    site.refuses(DB, Code::ResourceExhausted, "too many calls")
        .await;
    within("an SVID", fetch(&site.socket, WEB)).await.unwrap();
    site.apply(2, DENY_WEB).await;
    site.refuses(WEB, Code::PermissionDenied, "zone 10").await;
    drop(silent);
    site.svids(DB).await;
}
