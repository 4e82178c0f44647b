//! The objects in a token: a key pair, its certificate chain and the zone's roots. None contains the private key.

use cryptoki_sys::*;
use dsi_pki::{CertificateNames, PkiError, PublicPoint};

use crate::zone_identity::Svid;
use crate::zone_identity::token::wire::{Reader, Writer};

/// The handle of the private key. The public key has the next one.
pub(super) const PRIVATE_KEY: CK_OBJECT_HANDLE = 1;

/// The label of the keys and their certificate.
const IDENTITY: &[u8] = b"identity";

/// The object identifier of P-256, in DER.
const P256: &[u8] = &[6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];

/// An object's attributes by type, each encoded as on the wire.
#[derive(Clone, Default)]
pub(super) struct Object(Vec<(CK_ATTRIBUTE_TYPE, Vec<u8>)>);

impl Object {
    fn new(class: CK_OBJECT_CLASS, label: &[u8], id: &[u8], names: &CertificateNames) -> Self {
        Self::default()
            .number(CKA_CLASS, class)
            .bytes(CKA_LABEL, label)
            .bytes(CKA_ID, id)
            .bytes(CKA_SUBJECT, &names.subject)
            .bytes(CKA_PUBLIC_KEY_INFO, &names.public_key)
            .flags(&[CKA_TOKEN], true)
            .flags(&[CKA_PRIVATE, CKA_MODIFIABLE, CKA_COPYABLE], false)
    }

    /// Adds an attribute whose value has `size` bytes in the client's memory.
    fn with(mut self, kind: CK_ATTRIBUTE_TYPE, size: usize, value: Writer) -> Self {
        let head = Writer::default().u32(kind as u32).byte(1).length(size);
        self.0.push((kind, head.raw(&value.0).0));
        self
    }

    fn number(self, kind: CK_ATTRIBUTE_TYPE, value: u64) -> Self {
        self.with(kind, size_of::<u64>(), Writer::default().ulongs(&[value]))
    }

    fn bytes(self, kind: CK_ATTRIBUTE_TYPE, value: &[u8]) -> Self {
        self.with(kind, value.len(), Writer::default().bytes(value))
    }

    fn flags(self, kinds: &[CK_ATTRIBUTE_TYPE], value: bool) -> Self {
        let add = |object: Self, &kind| object.with(kind, 1, Writer::default().byte(value.into()));
        kinds.iter().fold(self, add)
    }

    fn encoded(&self, kind: u32) -> Option<&[u8]> {
        let found = self.0.iter().find(|(own, _)| *own == u64::from(kind));
        found.map(|(_, encoded)| encoded.as_slice())
    }

    /// An encoded attribute, if its value fits into `room` bytes. A client without room asks for the size.
    pub(super) fn attribute(&self, kind: u32, room: u32) -> Result<&[u8], CK_RV> {
        let encoded = self.encoded(kind).ok_or_else(|| {
            let is_secret = u64::from(kind) == CKA_VALUE;
            match is_secret && self.encoded(CKA_SENSITIVE as u32).is_some() {
                true => CKR_ATTRIBUTE_SENSITIVE,
                false => CKR_ATTRIBUTE_TYPE_INVALID,
            }
        })?;
        // In an encoded attribute, the value's size follows the four bytes of the type and one more byte.
        match room == 0 || Reader(&encoded[5..]).u32()? <= room {
            true => Ok(encoded),
            false => Err(CKR_BUFFER_TOO_SMALL),
        }
    }

    /// Whether the object has each of the `count` encoded attributes. Comparing encodings needs no parser for values.
    fn matches(&self, count: u32, template: &[u8]) -> bool {
        let mut rest = Some(template);
        (0..count).all(|_| {
            rest = rest.and_then(|rest| rest.strip_prefix(self.encoded(Reader(rest).u32().ok()?)?));
            rest.is_some()
        })
    }
}

/// A token's objects by handle, from one issue of its certificate.
#[derive(Default)]
pub(super) struct Objects(Vec<(CK_OBJECT_HANDLE, Object)>);

impl Objects {
    /// The certificates' handles include `generation`, so that a client never reads parts of two certificates as one.
    pub(super) fn new(point: &PublicPoint, svid: &Svid, generation: u64) -> Result<Self, PkiError> {
        let mut objects = Vec::new();
        let chain = svid.chain_der.iter().map(|der| (der, false));
        let roots = svid.roots_der.iter().map(|der| (der, true));
        for (index, (der, is_root)) in chain.chain(roots).enumerate() {
            let names = CertificateNames::of(der)?;
            // An object's ID is a hash of its public key, so a program that looks its key up by ID never gets another
            // key.
            let id = &dsi_pki::key_sha256(der)?[..20];
            let (label, category) = match (index, is_root) {
                (_, true) => (&b"root"[..], CK_CERTIFICATE_CATEGORY_AUTHORITY),
                (0, false) => (IDENTITY, CK_CERTIFICATE_CATEGORY_TOKEN_USER),
                (_, false) => (&b"ca"[..], CK_CERTIFICATE_CATEGORY_AUTHORITY),
            };
            if label == IDENTITY {
                objects.extend((PRIVATE_KEY..).zip(key_pair(point, id, &names)));
            }
            let certificate = Object::new(CKO_CERTIFICATE, label, id, &names)
                .number(CKA_CERTIFICATE_TYPE, CKC_X_509)
                .number(CKA_CERTIFICATE_CATEGORY, category)
                .flags(&[CKA_TRUSTED], is_root)
                .bytes(CKA_ISSUER, &names.issuer)
                .bytes(CKA_SERIAL_NUMBER, &names.serial)
                .bytes(CKA_VALUE, der);
            objects.push((((generation + 1) << 16) + index as u64, certificate));
        }
        Ok(Self(objects))
    }

    pub(super) fn get(&self, handle: CK_OBJECT_HANDLE) -> Option<&Object> {
        let found = self.0.iter().find(|(own, _)| *own == handle);
        found.map(|(_, object)| object)
    }

    /// The handles of the objects that have each of the `count` attributes encoded in `template`.
    pub(super) fn find(&self, count: u32, template: &[u8]) -> Vec<CK_OBJECT_HANDLE> {
        let found = self.0.iter().filter(|(_, it)| it.matches(count, template));
        found.map(|(handle, _)| *handle).collect()
    }
}

/// The private key and the public key.
fn key_pair(point: &PublicPoint, id: &[u8], names: &CertificateNames) -> [Object; 2] {
    // An OCTET STRING of 65 bytes, in DER.
    let point = [&[4, 65], point.as_bytes()].concat();
    let key = |class| {
        Object::new(class, IDENTITY, id, names)
            .number(CKA_KEY_TYPE, CKK_EC)
            .bytes(CKA_EC_PARAMS, P256)
            .bytes(CKA_EC_POINT, &point)
            .flags(&[CKA_LOCAL], true)
            .flags(&[CKA_DERIVE], false)
    };
    let private = key(CKO_PRIVATE_KEY)
        .flags(&[CKA_SIGN, CKA_SENSITIVE], true)
        .flags(&[CKA_ALWAYS_SENSITIVE, CKA_NEVER_EXTRACTABLE], true)
        .flags(&[CKA_EXTRACTABLE, CKA_ALWAYS_AUTHENTICATE], false)
        .flags(&[CKA_DECRYPT, CKA_SIGN_RECOVER, CKA_UNWRAP], false);
    let unsupported = [CKA_VERIFY, CKA_VERIFY_RECOVER, CKA_ENCRYPT, CKA_WRAP];
    [private, key(CKO_PUBLIC_KEY).flags(&unsupported, false)]
}
