//! Tests of the token, with real certificates. The QEMU suite `identity` tests it with TLS servers.

use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use cryptoki_sys::*;
use dsi_pki::zone::CaRequest;
use dsi_pki::{Authority, DigestKey, PrivateKey};
use parking_lot::Mutex;
use proptest::prelude::*;
use tokio::net::UnixListener;
use tokio::sync::watch;

use crate::runtime::metrics::Metrics;
use crate::zone_identity::token::calls::{MAX_ATTRIBUTES, MAX_SESSIONS, SLOT, call, function};
use crate::zone_identity::token::key::{Certifier, LINGER};
use crate::zone_identity::token::objects::PRIVATE_KEY;
use crate::zone_identity::token::wire::{Reader, Writer};
use crate::zone_identity::token::*;
use crate::zone_identity::{Refusal, Svid};

const DOMAIN: &str = "web.telecom.dsi.internal";
const HOUR: Duration = Duration::from_secs(3600);
const CLIENT_MODULE: &str = "/usr/lib/x86_64-linux-gnu/pkcs11/p11-kit-client.so";

/// A node's CA for the zone, with a policy and a clock that the test sets.
struct Site {
    root: Authority,
    ca: Authority,
    refusal: Mutex<Option<Refusal>>,
    hours: AtomicU64,
    changes: watch::Sender<()>,
    metrics: Arc<Metrics>,
}

impl Certifier for Site {
    fn check(&self, _: u32) -> Result<(), Refusal> {
        let denial = self.refusal.lock().clone().filter(Refusal::is_denial);
        denial.map_or(Ok(()), Err)
    }

    fn certify(&self, _: u32, key: &DigestKey) -> Result<Svid, Refusal> {
        self.refusal.lock().clone().map_or(Ok(()), Err)?;
        let (spiffe_id, now) = (format!("spiffe://{DOMAIN}/web"), self.now());
        let chain = self.ca.issue_svid(&spiffe_id, key, now, HOUR).unwrap();
        let chain = dsi_pki::split(&chain).unwrap();
        Ok(Svid {
            spiffe_id,
            chain_der: chain.iter().map(|der| der.to_vec()).collect(),
            roots_der: vec![self.root.certificate_der().to_vec()],
            renew_at: now + HOUR / 2,
            expires: now + HOUR,
        })
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    fn now(&self) -> SystemTime {
        SystemTime::now() + HOUR * self.hours.load(Ordering::Relaxed) as u32
    }
}

fn site() -> (Arc<Site>, Arc<Token>) {
    let (now, key) = (SystemTime::now(), PrivateKey::generate().unwrap());
    let root = Authority::create_zone_root(DOMAIN, now, dsi_pki::zone::ROOT_VALIDITY).unwrap();
    let request = CaRequest::new(1, &key.signing_request("node").unwrap()).unwrap();
    let ca = root.issue_zone_ca(DOMAIN, &request, now).unwrap();
    let site = Arc::new(Site {
        root,
        ca: Authority::load(ca, key).unwrap(),
        refusal: Mutex::default(),
        hours: AtomicU64::default(),
        changes: watch::Sender::default(),
        metrics: Arc::default(),
    });
    (
        site.clone(),
        Token::with(10, site.clone(), site.metrics.clone()),
    )
}

fn request(number: u32, numbers: &[u64]) -> Writer {
    Writer::message(number, function(number).unwrap().0).ulongs(numbers)
}

/// A PKCS #11 client's connection, which uses the session with the handle 1.
struct Program(Client);

impl Program {
    fn new(token: &Arc<Token>) -> Self {
        let mut program = Self(Client::new(token.lease()));
        program.open(CKF_SERIAL_SESSION).unwrap();
        program
    }

    /// Returns the reply's values.
    fn call(&mut self, request: Writer) -> Result<Vec<u8>, CK_RV> {
        let reply = self.0.call(&request.0);
        let mut reply = Reader(&reply);
        let (number, _) = (reply.u32().unwrap(), reply.bytes().unwrap());
        match number {
            call::ERROR => Err(reply.ulong().unwrap()),
            _ => Ok(reply.0.to_vec()),
        }
    }

    fn open(&mut self, flags: CK_FLAGS) -> Result<Vec<u8>, CK_RV> {
        self.call(request(call::OPEN_SESSION, &[SLOT, flags]))
    }

    /// The first object of a class.
    fn find(&mut self, class: CK_OBJECT_CLASS) -> Result<CK_OBJECT_HANDLE, CK_RV> {
        let search = request(call::FIND_OBJECTS_INIT, &[1]).u32(1);
        self.call(search.u32(CKA_CLASS as u32).byte(1).u32(8).ulongs(&[class]))?;
        let found = self.call(request(call::FIND_OBJECTS, &[1]).u32(1))?;
        self.call(request(call::FIND_OBJECTS_FINAL, &[1]))?;
        Reader(&found[5..]).ulong()
    }

    fn value(&mut self, object: CK_OBJECT_HANDLE, room: u32) -> Result<Vec<u8>, CK_RV> {
        let read = request(call::GET_ATTRIBUTE_VALUE, &[1, object]).u32(1);
        let reply = self.call(read.u32(CKA_VALUE as u32).u32(room))?;
        match u64::from_be_bytes(*reply.last_chunk().unwrap()) {
            CKR_OK => Ok(Reader(&reply[13..]).bytes()?.to_vec()),
            code => Err(code),
        }
    }

    fn certificate(&mut self) -> Vec<u8> {
        let leaf = self.find(CKO_CERTIFICATE).unwrap();
        self.value(leaf, 4096).unwrap()
    }

    fn key(&mut self) -> [u8; 32] {
        dsi_pki::key_sha256(&self.certificate()).unwrap()
    }

    fn start_signing(&mut self, mechanism: u64, key: u64) -> Result<Vec<u8>, CK_RV> {
        let start = request(call::SIGN_INIT, &[1]).u32(mechanism as u32);
        self.call(start.ulongs(&[key]))
    }

    fn finish_signing(&mut self, digest: &[u8], room: u32) -> Result<Vec<u8>, CK_RV> {
        self.call(request(call::SIGN, &[1]).byte(1).bytes(digest).u32(room))
    }

    fn sign(&mut self, digest: &[u8]) -> Result<Vec<u8>, CK_RV> {
        self.start_signing(CKM_ECDSA, PRIVATE_KEY)?;
        self.finish_signing(digest, 64)
    }
}

#[tokio::test]
async fn p11_kit_client_lists_the_objects_and_signs_for_the_certificate() {
    let (directory, (_, token)) = (tempfile::tempdir().unwrap(), site());
    let listener = UnixListener::bind(directory.path().join("socket")).unwrap();
    let _lease = token.lease();
    tokio::spawn(async move {
        let limits = ZoneLimits::new(10, Arc::default());
        while let Ok((stream, _)) = listener.accept().await {
            serve(stream, &token, &limits).await.unwrap();
        }
    });
    let script = format!(
        "tool='pkcs11-tool --module {CLIENT_MODULE}'
         $tool --list-objects
         for label in identity ca root; do
           $tool --read-object --type cert --label $label | openssl x509 -inform der -out $label.pem
         done
         openssl verify -CAfile root.pem -untrusted ca.pem -verify_hostname {DOMAIN} identity.pem
         openssl x509 -in identity.pem -noout -pubkey >key.pem
         for hash in sha256 sha512; do
           openssl dgst -$hash -binary -out digest key.pem
           $tool --sign --mechanism ECDSA --signature-format openssl -i digest -o signature
           openssl dgst -$hash -verify key.pem -signature signature key.pem
         done"
    );
    let mut shell = Command::new("sh");
    shell.args(["-ec", &script]).current_dir(&directory);
    let address = format!("unix:path={}/socket", directory.path().display());
    shell.env("P11_KIT_SERVER_ADDRESS", address);
    let output = tokio::task::spawn_blocking(move || shell.output().unwrap());
    let output = output.await.unwrap();
    assert!(output.status.success(), "needs `make setup`: {output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        text.contains("sensitive, always sensitive, never extractable"),
        "{text}"
    );
    assert_eq!(text.matches("Verified OK").count(), 2, "{text}");
}

#[test]
fn private_key_cannot_be_read_and_the_token_cannot_be_written() {
    let mut program = Program::new(&site().1);
    let key = program.find(CKO_PRIVATE_KEY).unwrap();
    assert_eq!(program.value(key, 4096), Err(CKR_ATTRIBUTE_SENSITIVE));
    let leaf = program.find(CKO_CERTIFICATE).unwrap();
    assert_eq!(program.value(leaf, 10), Err(CKR_BUFFER_TOO_SMALL));
    program.value(leaf, 4096).unwrap();
    assert_eq!(program.open(CKF_RW_SESSION), Err(CKR_TOKEN_WRITE_PROTECTED));
    let wrap_key = Writer::message(60, "uMuufy");
    assert_eq!(program.call(wrap_key), Err(CKR_FUNCTION_NOT_SUPPORTED));
}

#[test]
fn signing_follows_the_standard_and_the_policy() {
    let (site, token) = site();
    let mut program = Program::new(&token);
    let public = program.find(CKO_PUBLIC_KEY).unwrap();
    let wrong_key = program.start_signing(CKM_ECDSA, public);
    assert_eq!(wrong_key, Err(CKR_KEY_HANDLE_INVALID));
    let wrong_mechanism = program.start_signing(CKM_RSA_PKCS, PRIVATE_KEY);
    assert_eq!(wrong_mechanism, Err(CKR_MECHANISM_INVALID));
    assert_eq!(program.sign(&[]), Err(CKR_DATA_LEN_RANGE));

    // Asking for the signature's length leaves the signing operation active, and a later policy denial still stops it.
    program.start_signing(CKM_ECDSA, PRIVATE_KEY).unwrap();
    assert_eq!(
        program.finish_signing(&[7; 32], 0).unwrap(),
        [0, 0, 0, 0, 64]
    );
    *site.refusal.lock() = Some(Refusal::Policy(10));
    assert_eq!(
        program.finish_signing(&[7; 32], 64),
        Err(CKR_FUNCTION_REJECTED)
    );
    assert_eq!(program.find(CKO_CERTIFICATE), Err(CKR_FUNCTION_REJECTED));
    assert_eq!(program.open(0), Err(CKR_TOKEN_NOT_PRESENT));
    *site.refusal.lock() = None;
    program.sign(&[7; 32]).unwrap();
    assert_eq!(site.metrics.identity.pkcs11_signatures.get(), 1);
}

#[test]
fn certificate_is_renewed_for_the_same_key() {
    let (site, token) = site();
    let mut program = Program::new(&token);
    let (first, key) = (program.certificate(), program.key());
    let handle = program.find(CKO_CERTIFICATE).unwrap();
    assert_eq!(program.certificate(), first);

    site.hours.store(1, Ordering::Relaxed);
    *site.refusal.lock() = Some(Refusal::NoCa(10));
    assert_eq!(program.certificate(), first);
    *site.refusal.lock() = None;
    let second = program.certificate();
    assert!(dsi_pki::not_after(&second).unwrap() > dsi_pki::not_after(&first).unwrap());
    assert_eq!(program.value(handle, 4096), Err(CKR_OBJECT_HANDLE_INVALID));

    site.changes.send_replace(());
    assert_ne!(program.certificate(), second);
    assert_eq!(program.key(), key);
}

#[tokio::test(start_paused = true)]
async fn used_key_ends_with_its_last_connection_and_an_unused_one_lingers() {
    let (site, token) = site();
    let keys = || site.metrics.identity.pkcs11_keys.get();
    let exported = Program::new(&token).key();
    tokio::time::sleep(LINGER / 2).await;
    let (master, mut worker) = (Program::new(&token), Program::new(&token));
    tokio::time::sleep(LINGER * 2).await;
    assert_eq!(worker.key(), exported);
    worker.sign(&[7; 32]).unwrap();
    drop(worker);
    assert_eq!(keys(), 1);
    drop(master);
    assert_eq!((keys(), token.is_active()), (0, false));

    assert_ne!(Program::new(&token).key(), exported);
    assert_eq!((keys(), token.is_active()), (1, true));
    tokio::time::sleep(LINGER * 2).await;
    assert_eq!((keys(), token.is_active()), (0, false));
}

#[test]
fn sessions_and_attributes_are_bounded() {
    let mut program = Program::new(&site().1);
    for _ in 1..MAX_SESSIONS {
        program.open(0).unwrap();
    }
    assert_eq!(program.open(0), Err(CKR_SESSION_COUNT));
    program.call(request(call::CLOSE_SESSION, &[2])).unwrap();
    program.open(0).unwrap();

    let leaf = program.find(CKO_CERTIFICATE).unwrap();
    let mut read = |count| {
        let head = request(call::GET_ATTRIBUTE_VALUE, &[1, leaf]).u32(count);
        program.call((0..count).fold(head, |it, _| it.u32(CKA_VALUE as u32).u32(0)))
    };
    read(MAX_ATTRIBUTES).unwrap();
    assert_eq!(read(MAX_ATTRIBUTES + 1), Err(CKR_DEVICE_MEMORY));
}

#[tokio::test(start_paused = true)]
async fn expensive_calls_are_paced_and_an_oversized_request_closes_the_connection() {
    let (mut client, server) = UnixStream::pair().unwrap();
    let (token, limits) = (site().1, ZoneLimits::new(10, Arc::default()));
    let start = tokio::time::Instant::now();
    let talk = async {
        client.write_u8(2).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), VERSION);
        let mut largest = request(call::SIGN, &[1]).0;
        largest.resize(MAX_REQUEST, 0);
        for serial in 1..=300 {
            let frame = wire::frame(serial, &largest);
            client.write_all(&frame).await.unwrap();
            assert_eq!(read_frame(&mut client).await.unwrap().0, serial);
        }
        let oversized = Writer::default().u32(1).u32(1).length(MAX_REQUEST);
        client.write_all(&oversized.0).await.unwrap();
    };
    let (served, ()) = tokio::join!(serve(server, &token, &limits), talk);
    assert_eq!(served.unwrap_err().kind(), io::ErrorKind::InvalidData);
    // The elapsed time is measured on a simulated clock, so the test does not really wait.
    assert!(start.elapsed() >= Duration::from_millis(199));
}

/// Arguments that are often valid: small numbers of each width, and byte arrays.
fn arguments() -> impl Strategy<Value = Vec<u8>> {
    let number = prop_oneof![
        0..4_u32,
        0..0x200_u32,
        Just(CKM_ECDSA as u32),
        Just(u32::MAX)
    ];
    let value = prop_oneof![
        (0..3_u64).prop_map(|it| it.to_be_bytes().to_vec()),
        number.prop_map(|it| it.to_be_bytes().to_vec()),
        (0..2_u8).prop_map(|it| vec![it]),
        prop::collection::vec(any::<u8>(), 0..70).prop_map(|it| Writer::default().bytes(&it).0),
    ];
    prop::collection::vec(value, 0..8).prop_map(|values| values.concat())
}

#[test]
fn any_requests_get_well_formed_replies() {
    let (_, token) = site();
    let _lease = token.lease();
    let one = (
        0..45_u32,
        arguments(),
        prop::option::weighted(0.1, 0..40_usize),
    );
    proptest!(|(requests in prop::collection::vec(one, 1..40))| {
        let mut program = Program::new(&token);
        program.find(CKO_PRIVATE_KEY).unwrap();
        for (number, arguments, cut) in requests {
            let (takes, returns) = function(number).map_or(("", ""), |it| (it.0, it.1));
            let mut request = Writer::message(number, takes).ulongs(&[1]).raw(&arguments).0;
            request.truncate(cut.unwrap_or(usize::MAX));
            let reply = program.0.call(&request);
            if let Some(code) = reply.strip_prefix(&Writer::message(call::ERROR, "u").0[..]) {
                prop_assert!(code.len() == 8 && code != [0; 8]);
            } else {
                prop_assert!(reply.starts_with(&Writer::message(number, returns).0));
            }
        }
    });
}
