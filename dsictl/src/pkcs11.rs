// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Signs with a key in a PKCS #11 token. It finds the key and asks for the PIN once. The key never leaves the token, and
//! the PIN is never written anywhere.

mod uri;

use std::{
    env,
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

use cryptoki::{
    context::{CInitializeArgs, CInitializeFlags, Pkcs11},
    error::{Error, RvError},
    mechanism::Mechanism,
    object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle},
    session::{Session, SessionState, UserType},
    slot::{Slot, TokenInfo},
    types::AuthPin,
};
use dsi_bundle::signature::{self, HeldKey};
use dsi_storage::files;

use self::uri::Pin;

pub use self::uri::{TokenUri, is_token};

/// Environment variable with the PIN.
pub const PIN: &str = "DSI_TOKEN_PIN";

/// The p11-kit module, which gives access to all tokens that the system knows.
const ANY_MODULE: &str = "libp11-kit.so.0";

/// The size limit of a PIN file, in bytes.
const MAX_PIN: u64 = 4096;

/// CKA_EC_PARAMS of P-256: its object identifier in DER.
const P256: [u8; 10] = [6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];

/// Bytes of an uncompressed P-256 point.
const POINT: usize = 65;

/// Why a key in a PKCS #11 token cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The PKCS #11 URI is malformed.
    #[error("invalid PKCS #11 URI: {detail}")]
    Uri { detail: String },
    /// The PKCS #11 module cannot be loaded.
    #[error("{uri}: cannot load the PKCS #11 module {}: {source}", module.display())]
    Module {
        uri: String,
        /// The PKCS #11 module's file.
        module: PathBuf,
        source: Error,
    },
    /// The PKCS #11 URI matches no token, or several.
    #[error("{uri}: the URI matches {} of the tokens (available: {})", count(*.meant), listed(.found))]
    Token {
        uri: String,
        /// The number of tokens that match.
        meant: usize,
        /// The labels of the available tokens.
        found: Vec<String>,
    },
    /// The PKCS #11 URI matches no key, or several.
    #[error("{uri}: the URI matches {} of the private EC keys in token `{token}` (available: {})", count(*.meant), listed(.found))]
    Key {
        uri: String,
        /// The label of the PKCS #11 token.
        token: String,
        /// The number of keys that match.
        meant: usize,
        /// The labels of the keys in the token.
        found: Vec<String>,
    },
    /// The key cannot sign policies.
    #[error("{uri}: the key cannot sign policies: {detail}")]
    Unusable { uri: String, detail: &'static str },
    /// No PIN is available.
    #[error("{uri}: token `{token}` needs a PIN, but dsictl cannot prompt for it: {source}")]
    NoPin {
        uri: String,
        /// The label of the PKCS #11 token.
        token: String,
        source: std::io::Error,
    },
    /// The PIN's file cannot be read.
    #[error("{uri}: {source}")]
    PinFile {
        uri: String,
        source: files::FileError,
    },
    /// The token rejected the PIN.
    #[error("{uri}: token `{token}` rejected the PIN{}", match .left {
        Left::Some => "",
        Left::One => "; one more wrong PIN will lock it",
        Left::None => ": the PIN is locked",
    })]
    WrongPin {
        uri: String,
        /// The label of the PKCS #11 token.
        token: String,
        /// How many PIN attempts are left.
        left: Left,
    },
    /// The PKCS #11 token, or its module, refused an operation.
    #[error("{uri}: {source}")]
    Refused { uri: String, source: Error },
}

/// How many more PIN attempts a token allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Left {
    /// Several PIN attempts are left, or the token does not report the number.
    Some,
    /// One PIN attempt is left.
    One,
    /// No PIN attempt is left.
    None,
}

fn count(meant: usize) -> String {
    match meant {
        0 => "none".to_owned(),
        several => several.to_string(),
    }
}

fn listed(found: &[String]) -> String {
    match found {
        [] => "none".to_owned(),
        found => found.join(", "),
    }
}

impl TokenError {
    /// Advice on how to fix the error.
    pub fn help(&self) -> Option<String> {
        let help = match self {
            Self::Uri { .. } => {
                "use the form 'pkcs11:token=TOKEN;object=KEY?module-path=/usr/lib/softhsm/libsofthsm2.so'; `p11tool \
                 --list-all` prints such URIs"
            }
            Self::Module { .. } => {
                "specify the token's own module with …?module-path=/usr/lib/….so; the default is p11-kit (package \
                 libp11-kit0), which uses the modules that `p11-kit list-modules` shows"
            }
            Self::Token { meant: 0, .. } => {
                "insert the token, or correct token=, serial= or slot-id="
            }
            Self::Token { .. } => "select one with token=LABEL or serial=NUMBER",
            Self::Key { meant: 0, .. } => {
                "correct object= or id=, or generate a key with an unused label and hexadecimal id: pkcs11-tool \
                 --module MODULE --login --keypairgen --key-type EC:prime256v1 --label KEY --id ID"
            }
            Self::Key { .. } => "select one with object=LABEL or id=%01",
            Self::Unusable { .. } => {
                "generate another key with an unused label and hexadecimal id: pkcs11-tool --module MODULE --login \
                 --keypairgen --key-type EC:prime256v1 --label KEY --id ID"
            }
            Self::NoPin { .. } => {
                "set DSI_TOKEN_PIN, or put the PIN in a file that only you can read and add it to the URI: \
                 …?pin-source=/run/pin"
            }
            Self::WrongPin {
                left: Left::None, ..
            } => {
                "the token's security officer can unlock it: `pkcs11-tool --module MODULE --login --login-type so \
                 --init-pin`"
            }
            Self::WrongPin { .. } => {
                "dsictl takes the PIN from the URI's pin-value or pin-source, or else from DSI_TOKEN_PIN, or else \
                 prompts for it"
            }
            Self::PinFile { .. } | Self::Refused { .. } => return None,
        };
        Some(help.to_owned())
    }
}

/// A key in a PKCS #11 token with which a session is open.
pub struct TokenKey {
    uri: String,
    point: Vec<u8>,
    certificate: Option<Vec<u8>>,
    /// The PKCS #11 session, and the key's handle in it.
    key: Mutex<(Session, ObjectHandle)>,
}

impl TokenKey {
    /// Opens the token and finds the key. May ask for the PIN.
    pub fn open(uri: &TokenUri) -> Result<Self, TokenError> {
        let module = load(uri)?;
        let refused = |source| TokenError::Refused {
            uri: uri.to_string(),
            source,
        };
        let (slot, info) = token(&module, uri)?;
        let session = module.open_ro_session(slot).map_err(refused)?;
        let state = session.get_session_info().map_err(refused)?;
        // If this process has used the token before, it is already logged in.
        let known = matches!(
            state.session_state(),
            SessionState::RoUser | SessionState::RwUser
        );
        if info.login_required() && !known {
            log_in(&module, &session, slot, uri)?;
        }
        let key = private_key(&session, uri, info.label())?;
        let of = |handle, kinds: &[AttributeType]| session.get_attributes(handle, kinds);
        let kinds = [
            AttributeType::Id,
            AttributeType::Label,
            AttributeType::EcParams,
        ];
        let found = of(key, &kinds).map_err(refused)?;
        let (mut id, mut label) = (Vec::new(), Vec::new());
        for attribute in found {
            match attribute {
                Attribute::Id(found) => id = found,
                Attribute::Label(found) => label = found,
                Attribute::EcParams(curve) if !curve.is_empty() && curve != P256 => {
                    return Err(TokenError::Unusable {
                        uri: uri.to_string(),
                        detail: "its curve is not P-256",
                    });
                }
                _ => {}
            }
        }
        // A key's public key and certificate share its ID. Several keys may have the same ID; the label then
        // distinguishes them.
        let beside = |class, kind| -> Result<Vec<Vec<u8>>, TokenError> {
            let mut template = vec![Attribute::Class(class), Attribute::Id(id.clone())];
            let mut handles = session.find_objects(&template).map_err(refused)?;
            if handles.len() > 1 {
                template.push(Attribute::Label(label.clone()));
                handles = session.find_objects(&template).map_err(refused)?;
            }
            let mut values = Vec::new();
            for handle in handles {
                for attribute in of(handle, &[kind]).map_err(refused)? {
                    if let Attribute::EcPoint(bytes) | Attribute::Value(bytes) = attribute {
                        values.push(bytes);
                    }
                }
            }
            Ok(values)
        };
        let certificates = beside(ObjectClass::CERTIFICATE, AttributeType::Value)?;
        let point_of = |certificate: &Vec<u8>| signature::point(certificate).ok();
        let mut points: Vec<_> = beside(ObjectClass::PUBLIC_KEY, AttributeType::EcPoint)?
            .into_iter()
            // Most tokens wrap the public key's curve point in an OCTET STRING, as the standard requires.
            .filter_map(|bytes| Some(bytes.get(bytes.len().checked_sub(POINT)?..)?.to_vec()))
            .collect();
        if points.is_empty() {
            points = certificates.iter().filter_map(point_of).collect();
        }
        points.dedup();
        let Ok([point]) = <[_; 1]>::try_from(points) else {
            return Err(TokenError::Unusable {
                uri: uri.to_string(),
                detail: "the token must have exactly one public key or certificate with the key's id (and with its \
                     label, if several share the id)",
            });
        };
        let certificate = certificates
            .into_iter()
            .find(|certificate| point_of(certificate).as_ref() == Some(&point));
        Ok(Self {
            uri: uri.to_string(),
            point,
            certificate,
            key: Mutex::new((session, key)),
        })
    }

    /// The certificate that the token stores with the key, in DER.
    pub fn certificate(&self) -> Option<&[u8]> {
        self.certificate.as_deref()
    }
}

impl HeldKey for TokenKey {
    fn point(&self) -> &[u8] {
        &self.point
    }

    fn place(&self) -> &str {
        &self.uri
    }

    fn sign_digest(&self, digest: &[u8]) -> Result<Vec<u8>, String> {
        let key = self.key.lock().unwrap_or_else(PoisonError::into_inner);
        key.0
            .sign(&Mechanism::Ecdsa, key.1, digest)
            .map_err(|error| format!("the token failed to sign: {error}"))
    }
}

fn load(uri: &TokenUri) -> Result<Pkcs11, TokenError> {
    let module = uri.module.clone().unwrap_or_else(|| ANY_MODULE.into());
    let failed = |source| TokenError::Module {
        uri: uri.to_string(),
        module: module.clone(),
        source,
    };
    let loaded = Pkcs11::new(&module).map_err(failed)?;
    match loaded.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK)) {
        // The PKCS #11 module may have been initialized already, for another signer's key.
        Ok(()) | Err(Error::Pkcs11(RvError::CryptokiAlreadyInitialized, _)) => Ok(loaded),
        Err(source) => Err(failed(source)),
    }
}

/// Finds the token that the URI selects.
fn token(module: &Pkcs11, uri: &TokenUri) -> Result<(Slot, TokenInfo), TokenError> {
    let refused = |source| TokenError::Refused {
        uri: uri.to_string(),
        source,
    };
    let slots = module.get_slots_with_initialized_token().map_err(refused)?;
    let tokens = slots
        .into_iter()
        .map(|slot| Ok((slot, module.get_token_info(slot)?)));
    let tokens: Vec<_> = tokens.collect::<Result<_, _>>().map_err(refused)?;
    let found = tokens
        .iter()
        .map(|(_, info)| info.label().to_owned())
        .collect();
    let is =
        |wanted: &Option<String>, found: &str| wanted.as_ref().is_none_or(|text| text == found);
    let mut meant: Vec<_> = tokens
        .into_iter()
        .filter(|(slot, info)| {
            is(&uri.token, info.label())
                && is(&uri.manufacturer, info.manufacturer_id())
                && is(&uri.model, info.model())
                && is(&uri.serial, info.serial_number())
                && uri.slot.is_none_or(|id| id == slot.id())
        })
        .collect();
    match (meant.pop(), meant.len()) {
        (Some(token), 0) => Ok(token),
        (last, others) => Err(TokenError::Token {
            uri: uri.to_string(),
            meant: others + usize::from(last.is_some()),
            found,
        }),
    }
}

/// Finds the private key that the URI selects.
fn private_key(session: &Session, uri: &TokenUri, token: &str) -> Result<ObjectHandle, TokenError> {
    let refused = |source| TokenError::Refused {
        uri: uri.to_string(),
        source,
    };
    let any = vec![
        Attribute::Class(ObjectClass::PRIVATE_KEY),
        Attribute::KeyType(KeyType::EC),
    ];
    let mut wanted = any.clone();
    wanted.extend(
        uri.object
            .clone()
            .map(|label| Attribute::Label(label.into())),
    );
    wanted.extend(uri.id.clone().map(Attribute::Id));
    let meant = session.find_objects(&wanted).map_err(refused)?;
    if let [key] = meant[..] {
        return Ok(key);
    }
    let mut found = Vec::new();
    for key in session.find_objects(&any).map_err(refused)? {
        let label = session.get_attributes(key, &[AttributeType::Label]);
        if let Some(Attribute::Label(label)) = label.map_err(refused)?.first() {
            found.push(String::from_utf8_lossy(label).into_owned());
        }
    }
    Err(TokenError::Key {
        uri: uri.to_string(),
        token: token.to_owned(),
        meant: meant.len(),
        found,
    })
}

/// Logs in with the PIN. It tries only once, because tokens count failed attempts.
fn log_in(
    module: &Pkcs11,
    session: &Session,
    slot: Slot,
    uri: &TokenUri,
) -> Result<(), TokenError> {
    let refused = |source| TokenError::Refused {
        uri: uri.to_string(),
        source,
    };
    let info = module.get_token_info(slot).map_err(refused)?;
    let pin = match info.protected_authentication_path() {
        // The PIN is entered on the token's own keypad.
        true => None,
        false => Some(pin(uri, info.label())?),
    };
    let wrong = |left| TokenError::WrongPin {
        uri: uri.to_string(),
        token: info.label().to_owned(),
        left,
    };
    match session.login(UserType::User, pin.as_ref()) {
        Ok(()) | Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => Ok(()),
        Err(Error::Pkcs11(RvError::PinLocked, _)) => Err(wrong(Left::None)),
        Err(Error::Pkcs11(
            RvError::PinIncorrect | RvError::PinInvalid | RvError::PinLenRange,
            _,
        )) => Err(wrong(match module.get_token_info(slot) {
            Ok(now) if now.user_pin_locked() => Left::None,
            Ok(now) if now.user_pin_final_try() => Left::One,
            _ => Left::Some,
        })),
        Err(source) => Err(refused(source)),
    }
}

fn pin(uri: &TokenUri, token: &str) -> Result<AuthPin, TokenError> {
    match &uri.pin {
        Some(Pin::Value(pin)) => return Ok(AuthPin::from(pin.as_str())),
        Some(Pin::File(path)) => {
            let pin = files::read_private(path, MAX_PIN).map_err(|source| TokenError::PinFile {
                uri: uri.to_string(),
                source,
            })?;
            let pin = zeroize::Zeroizing::new(pin);
            let pin = String::from_utf8_lossy(&pin);
            return Ok(AuthPin::from(pin.trim_end_matches(['\r', '\n'])));
        }
        None => {}
    }
    if let Ok(pin) = env::var(PIN) {
        return Ok(AuthPin::from(pin));
    }
    rpassword::prompt_password(format!("PIN for token `{token}`: "))
        .map(AuthPin::from)
        .map_err(|source| TokenError::NoPin {
            uri: uri.to_string(),
            token: token.to_owned(),
            source,
        })
}
