// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A conversation with the cluster's server: the profile, and a connection under mutual TLS.

use std::{
    cell::{Cell, OnceCell},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use dsi_proto::{
    files,
    held::HeldKey,
    pki::{self, Life},
    policy::{MAX_MESSAGE, MAX_TRIAL},
    profile::Profile,
    signature::{self, SignatureError, Signer},
    signers::Signers,
    v1::{self, admin_client::AdminClient, enrolment_client::EnrolmentClient},
};
use tokio::{
    runtime::{Builder, Runtime},
    time::{Instant, timeout_at},
};
use tonic::{Code, Response, Status, Streaming, transport::Channel};

use crate::{
    failure::Failure,
    management::{self, Management},
    output,
    token::{TokenError, TokenKey, TokenUri, is_token},
};

pub use crate::management::Place;

/// File of the policy signers' private key in a profile.
pub const SIGNER_KEY: &str = "signer.key";
/// File of its certificate.
pub const SIGNER: &str = "signer.pem";
/// File of the certificate that the cluster began with.
pub const ANCHOR: &str = "anchor.der";
/// Largest file of a signer.
const MAX_SIGNER_FILE: u64 = 64 << 10;

/// The key that was named for this run instead of the profile's.
static NAMED_KEY: OnceLock<String> = OnceLock::new();

/// Has this process sign with another key than the profile's: a file's name, or a `pkcs11:` URI. Once, before anything is
/// signed.
pub fn sign_with(key: String) {
    // A second call would change nothing.
    let _ = NAMED_KEY.set(key);
}

/// Whether it does.
pub fn signs_with_another() -> bool {
    NAMED_KEY.get().is_some()
}

/// An administrator's profile and the runtime that his calls are made on.
pub struct Session {
    directory: PathBuf,
    /// The profile.
    pub profile: Profile,
    management: Management,
    place: Place,
    runtime: Runtime,
    signers: OnceCell<Signers>,
    /// Whether it was tried in this run to renew his certificate.
    renewed: Cell<bool>,
}

/// Now, in seconds since 1970.
fn now() -> i64 {
    i64::try_from(output::now()).unwrap_or(i64::MAX)
}

impl Session {
    /// Loads the profile. Nothing is sent yet.
    pub fn open(directory: &Path) -> Result<Self, Failure> {
        // First, while the process has one thread and no socket.
        let (management, place) = management::assume();
        let profile = Profile::load(directory).map_err(|source| Failure::Profile {
            directory: directory.to_owned(),
            source,
        })?;
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|source| Failure::System {
                action: "starting the event loop",
                source,
            })?;
        Ok(Self {
            directory: directory.to_owned(),
            profile,
            management,
            place,
            runtime,
            signers: OnceCell::new(),
            renewed: Cell::new(false),
        })
    }

    /// Where this process was before it became management's: of this cluster, and in no other.
    pub fn place(&self) -> Place {
        let mut place = self.place;
        if place.cluster != Some(*self.profile.cluster.uuid.as_bytes()) {
            place.snid = None;
        }
        place
    }

    /// Connects, and runs one conversation to its end.
    pub fn talk<R>(
        &self,
        conversation: impl AsyncFnOnce(AdminClient<Channel>) -> Result<R, Failure>,
    ) -> Result<R, Failure> {
        self.runtime.block_on(async {
            let leader = self
                .profile
                .find()
                .await
                .map_err(|source| match self.life() {
                    Some(life) if life.ends <= now() => Failure::CertificateEnded {
                        ended: output::moment_ms(life.ends.saturating_mul(1000)),
                    },
                    _ => Failure::Unreachable {
                        source,
                        management: match &self.management {
                            Management::Ready => None,
                            Management::Without(error) => Some(error.to_string()),
                        },
                    },
                })?;
            // Where this fails the list stays as it is, which was good enough just now.
            let _ = self.profile.keep_servers(&self.directory, &leader.servers);
            self.renew(leader.channel.clone()).await;
            let client = AdminClient::new(leader.channel)
                .max_decoding_message_size(MAX_MESSAGE)
                .max_encoding_message_size(MAX_TRIAL);
            conversation(client).await
        })
    }

    /// That of the administrator's certificate.
    fn life(&self) -> Option<Life> {
        let own = self.profile.credentials.own.as_ref()?;
        Life::of_certificate(&own.certificate_der).ok()
    }

    /// Keeps the cluster's roots. Whether the administrator's certificate is to come under another one.
    async fn follow_roots(&self, channel: Channel) -> bool {
        let answer = EnrolmentClient::new(channel)
            .get_roots(v1::GetRootsRequest {})
            .await;
        // An earlier release has one root for good.
        let roots = answer.map(Response::into_inner).unwrap_or_default();
        let known = &self.profile.credentials;
        if roots.replace(&known.ca_der)
            && let Err(error) = Profile::keep_roots(&self.directory, &roots.ca_der)
        {
            eprintln!("dsictl: the cluster's roots have changed and could not be kept: {error}");
            return false;
        }
        known
            .own
            .as_ref()
            .is_some_and(|own| roots.outdate(&own.certificate_der))
    }

    /// Renews the administrator's certificate if half of its life is over, or for another root. What he has come for does not
    /// depend on it.
    async fn renew(&self, channel: Channel) {
        if self.renewed.replace(true) {
            return;
        }
        let outdated = self.follow_roots(channel.clone()).await;
        let Some(life) = self.life().filter(|life| outdated || life.renewal <= now()) else {
            return;
        };
        let client = AdminClient::new(channel);
        if let Err(error) = self.renew_now(client).await {
            let ends = output::moment_ms(life.ends.saturating_mul(1000));
            eprintln!("dsictl: your certificate ends at {ends} and could not be renewed: {error}");
        }
    }

    async fn renew_now(&self, mut client: AdminClient<Channel>) -> Result<(), Failure> {
        let answer = client
            .renew_certificate(v1::RenewCertificateRequest {})
            .await;
        let renewed = answer.map_err(Failure::server("renewing the certificate"))?;
        let renewed = renewed.into_inner().certificate_der;
        let own = self.profile.credentials.own.as_ref();
        let is_his = own.is_some_and(|own| {
            let key = |der: &[u8]| pki::key_sha256(der).ok();
            key(&renewed).is_some_and(|new| key(&own.certificate_der) == Some(new))
        });
        if !is_his {
            return Err(Failure::Protocol {
                detail: "the certificate is for another key".to_owned(),
            });
        }
        Ok(Profile::keep_certificate(&self.directory, &renewed)?)
    }

    /// Who signs the cluster's policies: what the server says, as far as it can be followed from the anchor.
    pub async fn signers(&self, client: &mut AdminClient<Channel>) -> Result<&Signers, Failure> {
        if let Some(signers) = self.signers.get() {
            return Ok(signers);
        }
        let changes = match client.get_signers(v1::GetSignersRequest {}).await {
            Ok(answer) => answer.into_inner().changes,
            // An earlier release, whose signer is the anchor's.
            Err(status) if status.code() == Code::Unimplemented => Vec::new(),
            Err(status) => return Err(Failure::server("asking for the policy signers")(status)),
        };
        let signers = Signers::follow(anchor(&self.directory)?, self.profile.cluster.uuid, changes)
            .map_err(|source| Failure::SignersUntrusted { source })?;
        Ok(self.signers.get_or_init(|| signers))
    }

    /// The nodes of the cluster.
    pub fn nodes(&self) -> Result<Vec<v1::Node>, Failure> {
        Ok(self.list_nodes()?.nodes)
    }

    /// The same, and who waits to become one.
    pub fn list_nodes(&self) -> Result<v1::ListNodesResponse, Failure> {
        self.talk(async |mut client| {
            let answer = client.list_nodes(v1::ListNodesRequest {}).await;
            let nodes = answer.map_err(Failure::server("listing the nodes"))?;
            Ok(nodes.into_inner())
        })
    }

    /// The profile's directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The policy signer.
    pub fn signer(&self) -> Result<Signer, Failure> {
        signer(&self.directory)
    }

    /// His certificate, for who only looks.
    pub fn own_certificate(&self) -> Option<Vec<u8>> {
        own_certificate(&self.directory)
    }
}

/// What a server last says of how far something has come, when it is done or the time is out.
pub async fn last<M>(
    action: &'static str,
    answer: Result<Response<Streaming<M>>, Status>,
    deadline: Instant,
    is_done: impl Fn(&M) -> bool,
) -> Result<M, Failure> {
    let mut progress = answer.map_err(Failure::server(action))?.into_inner();
    let mut last = None;
    while let Ok(next) = timeout_at(deadline, progress.message()).await {
        let Some(message) = next.map_err(Failure::server(action))? else {
            break;
        };
        let done = is_done(&message);
        last = Some(message);
        if done {
            break;
        }
    }
    last.ok_or_else(|| Failure::Protocol {
        detail: format!("{action}: it does not say what came of it"),
    })
}

/// The anchor in a profile's directory.
pub fn anchor(directory: &Path) -> Result<Vec<u8>, Failure> {
    files::read(&directory.join(ANCHOR), MAX_SIGNER_FILE)
        .map_err(|source| Failure::SignerFile { source })
}

/// A signer's private key: where it is, or what it is.
pub enum SignerKey {
    /// PKCS #8 in PEM, and its file.
    File(PathBuf, zeroize::Zeroizing<String>),
    /// In a token.
    Token(TokenUri),
}

impl SignerKey {
    /// A key by the name of its file, or by a `pkcs11:` URI. The file may hold such a URI itself.
    pub fn named(name: &str) -> Result<Self, Failure> {
        if is_token(name) {
            let uri = TokenUri::parse(name);
            return uri
                .map(Self::Token)
                .map_err(|detail| Failure::token(TokenError::Uri { detail }));
        }
        Self::read(Path::new(name))
    }

    fn read(path: &Path) -> Result<Self, Failure> {
        let text = files::read_private(path, MAX_SIGNER_FILE);
        let text = zeroize::Zeroizing::new(text.map_err(|source| Failure::SignerFile { source })?);
        let text = std::str::from_utf8(&text).unwrap_or_default();
        if !is_token(text) {
            return Ok(Self::File(path.to_owned(), text.to_owned().into()));
        }
        TokenUri::parse(text.trim())
            .map(Self::Token)
            .map_err(|detail| {
                let detail = format!("{}: {detail}", path.display());
                Failure::token(TokenError::Uri { detail })
            })
    }
}

/// The certificate that a signer is known by, as far as the profile says it without asking for a PIN.
fn own_certificate(directory: &Path) -> Option<Vec<u8>> {
    let read = |name: &str| {
        let path = directory.join(name);
        certificate(&path, &files::read(&path, MAX_SIGNER_FILE).ok()?).ok()
    };
    match key(directory).ok()? {
        SignerKey::Token(_) => read(SIGNER).or_else(|| read(ANCHOR)),
        SignerKey::File(..) => signer(directory).ok().map(|s| s.certificate_der().to_vec()),
    }
}

/// The key that signs for a profile.
fn key(directory: &Path) -> Result<SignerKey, Failure> {
    match NAMED_KEY.get() {
        Some(name) => SignerKey::named(name),
        None => SignerKey::read(&directory.join(SIGNER_KEY)),
    }
}

/// The policy signer in a profile's directory, or who was named instead.
pub fn signer(directory: &Path) -> Result<Signer, Failure> {
    let key = key(directory)?;
    // The first signer of a cluster has the anchor's key, and needs no file more.
    let mut certificates = vec![directory.join(ANCHOR), directory.join(SIGNER)];
    if let SignerKey::File(path, _) = &key {
        certificates.push(path.with_file_name(SIGNER));
    }
    signer_of(key, &certificates)
}

/// The signer with this key and this certificate.
pub fn signer_at(key: &Path, own: &Path) -> Result<Signer, Failure> {
    signer_of(SignerKey::read(key)?, &[own.to_owned()])
}

/// A key that can sign.
enum Ready {
    Pem(PathBuf, zeroize::Zeroizing<String>),
    Token(Arc<TokenKey>),
}

impl Ready {
    /// Opens the token, if it is in one.
    fn new(key: SignerKey) -> Result<Self, Failure> {
        Ok(match key {
            SignerKey::File(path, pem) => Self::Pem(path, pem),
            SignerKey::Token(uri) => {
                Self::Token(Arc::new(TokenKey::open(&uri).map_err(Failure::token)?))
            }
        })
    }

    fn failure(&self, source: SignatureError) -> Failure {
        match self {
            Self::Pem(path, _) => Failure::Signer {
                path: path.clone(),
                source,
            },
            Self::Token(key) => Failure::Signer {
                path: key.place().into(),
                source,
            },
        }
    }

    fn with(&self, certificate: &[u8]) -> Result<Signer, Failure> {
        let signer = match self {
            Self::Pem(_, pem) => signature::load_signer(pem, certificate),
            Self::Token(key) => signature::hold_signer(key.clone(), certificate),
        };
        signer.map_err(|source| self.failure(source))
    }
}

/// The signer with this key and that of the certificates which is the key's. One in a token may have its own there.
fn signer_of(key: SignerKey, certificates: &[PathBuf]) -> Result<Signer, Failure> {
    let key = Ready::new(key)?;
    let mut fault = None;
    for file in certificates {
        let signer = files::read(file, MAX_SIGNER_FILE)
            .map_err(|source| Failure::SignerFile { source })
            .and_then(|bytes| key.with(&certificate(file, &bytes)?));
        match signer {
            Ok(signer) => return Ok(signer),
            // What is there and does not fit says more than what is not there.
            Err(error) if fault.is_none() || file.exists() => fault = Some(error),
            Err(_) => {}
        }
    }
    if let Ready::Token(token) = &key
        && let Some(certificate) = token.certificate()
    {
        return key.with(certificate);
    }
    Err(fault.expect("at least one certificate was looked at"))
}

/// Makes a signer of a key that is there already.
pub fn certify(name: &str, key: SignerKey) -> Result<Signer, Failure> {
    let key = Ready::new(key)?;
    let signer = match &key {
        Ready::Pem(_, pem) => signature::certify_pem(name, pem),
        Ready::Token(token) => signature::certify_held(name, token.clone()),
    };
    signer.map_err(|source| key.failure(source))
}

/// A signer's certificate, of a file in PEM or DER.
pub fn certificate(path: &Path, bytes: &[u8]) -> Result<Vec<u8>, Failure> {
    if !bytes.starts_with(b"-----BEGIN") {
        return Ok(bytes.to_vec());
    }
    pki::certificate_from_pem(bytes).map_err(|source| Failure::Certificate {
        path: path.to_owned(),
        source,
    })
}

/// All certificates of a file in PEM.
pub fn certificates(path: &Path) -> Result<Vec<u8>, Failure> {
    let pem = files::read(path, ssd::config::MAX_FILE)?;
    pki::chain_from_pem(&pem).map_err(|source| Failure::Certificate {
        path: path.to_owned(),
        source,
    })
}
