//! The PKCS #11 functions that a read-only signing token needs, and one connection's sessions.

use std::collections::BTreeMap;
use std::sync::Arc;

use cryptoki_sys::*;

use crate::zone_identity::token::key::Lease;
use crate::zone_identity::token::objects::{Objects, PRIVATE_KEY};
use crate::zone_identity::token::wire::{Reader, Writer};

/// The most PKCS #11 sessions that one connection may have open.
pub(super) const MAX_SESSIONS: usize = 256;

/// The most attributes that one PKCS #11 call may read.
pub(super) const MAX_ATTRIBUTES: u32 = 64;

pub(super) const SLOT: CK_SLOT_ID = 1;
const MANUFACTURER: &str = "DSI";
const LABEL: &str = "dsi";

/// The hardware and firmware versions.
const VERSIONS: &[u8] = &[1, 0, 1, 0];

/// p11-kit's numbers of the calls.
pub(super) mod call {
    pub(crate) const ERROR: u32 = 0;
    pub(crate) const INITIALIZE: u32 = 1;
    pub(crate) const FINALIZE: u32 = 2;
    pub(crate) const GET_INFO: u32 = 3;
    pub(crate) const GET_SLOT_LIST: u32 = 4;
    pub(crate) const GET_SLOT_INFO: u32 = 5;
    pub(crate) const GET_TOKEN_INFO: u32 = 6;
    pub(crate) const GET_MECHANISM_LIST: u32 = 7;
    pub(crate) const GET_MECHANISM_INFO: u32 = 8;
    pub(crate) const OPEN_SESSION: u32 = 10;
    pub(crate) const CLOSE_SESSION: u32 = 11;
    pub(crate) const CLOSE_ALL_SESSIONS: u32 = 12;
    pub(crate) const GET_SESSION_INFO: u32 = 13;
    pub(crate) const LOGIN: u32 = 18;
    pub(crate) const LOGOUT: u32 = 19;
    pub(crate) const GET_ATTRIBUTE_VALUE: u32 = 24;
    pub(crate) const FIND_OBJECTS_INIT: u32 = 26;
    pub(crate) const FIND_OBJECTS: u32 = 27;
    pub(crate) const FIND_OBJECTS_FINAL: u32 = 28;
    pub(crate) const SIGN_INIT: u32 = 42;
    pub(crate) const SIGN: u32 = 43;
}

/// Reads a call's arguments and appends its results to the reply.
type Function = fn(&mut Client, Reader<'_>, Writer) -> Reply;
type Reply = Result<Writer, CK_RV>;

/// A supported call: the signatures of its request and its reply, and its implementation.
pub(super) fn function(number: u32) -> Option<(&'static str, &'static str, Function)> {
    Some(match number {
        call::INITIALIZE => ("ayyay", "", |_, _, reply| Ok(reply)),
        call::FINALIZE => ("", "", Client::close_all_sessions),
        call::GET_INFO => ("", "vsusv", Client::info),
        call::GET_SLOT_LIST => ("yfu", "au", Client::slot_list),
        call::GET_SLOT_INFO => ("u", "ssuvv", Client::slot_info),
        call::GET_TOKEN_INFO => ("u", "ssssuuuuuuuuuuuvvs", Client::token_info),
        call::GET_MECHANISM_LIST => ("ufu", "au", Client::mechanism_list),
        call::GET_MECHANISM_INFO => ("uu", "uuu", Client::mechanism_info),
        call::OPEN_SESSION => ("uu", "u", Client::open_session),
        call::CLOSE_SESSION => ("u", "", Client::close_session),
        call::CLOSE_ALL_SESSIONS => ("u", "", Client::close_all_sessions),
        call::GET_SESSION_INFO => ("u", "uuuu", Client::session_info),
        call::LOGIN => ("uuay", "", Client::login),
        call::LOGOUT => ("u", "", Client::login),
        call::GET_ATTRIBUTE_VALUE => ("uufA", "aAu", Client::attribute_values),
        call::FIND_OBJECTS_INIT => ("uaA", "", Client::find_init),
        call::FIND_OBJECTS => ("ufu", "au", Client::find),
        call::FIND_OBJECTS_FINAL => ("u", "", Client::find_final),
        call::SIGN_INIT => ("uMu", "", Client::sign_init),
        call::SIGN => ("uayfy", "ay", Client::sign),
        _ => return None,
    })
}

/// Whether a request may need a signature. A search may issue a certificate.
pub(super) fn is_expensive(request: &[u8]) -> bool {
    let number = Reader(request).u32();
    matches!(number, Ok(call::SIGN | call::FIND_OBJECTS_INIT))
}

#[derive(Default)]
struct Session {
    /// The remaining results of the active search.
    found: Option<Vec<CK_OBJECT_HANDLE>>,
    is_signing: bool,
}

/// One connection's view of its zone's token.
pub(super) struct Client {
    lease: Lease,
    /// The token's objects as of the connection's last search.
    objects: Arc<Objects>,
    sessions: BTreeMap<CK_SESSION_HANDLE, Session>,
    last_session: CK_SESSION_HANDLE,
}

impl Client {
    pub(super) fn new(lease: Lease) -> Self {
        Self {
            lease,
            objects: Arc::default(),
            sessions: BTreeMap::new(),
            last_session: 0,
        }
    }

    /// Answers any request.
    pub(super) fn call(&mut self, request: &[u8]) -> Vec<u8> {
        let error = |code| Writer::message(call::ERROR, "u").ulongs(&[code]);
        self.dispatch(Reader(request)).unwrap_or_else(error).0
    }

    fn dispatch(&mut self, mut request: Reader<'_>) -> Reply {
        let number = request.u32()?;
        let (takes, returns, function) = function(number).ok_or(CKR_FUNCTION_NOT_SUPPORTED)?;
        if request.bytes()? != takes.as_bytes() {
            return Err(CKR_ARGUMENTS_BAD);
        }
        function(self, request, Writer::message(number, returns))
    }

    /// Reads a slot's ID, and checks that the token is in that slot.
    fn token(&self, request: &mut Reader<'_>) -> Result<(), CK_RV> {
        slot(request)?;
        self.lease.check().map_err(|_| CKR_TOKEN_NOT_PRESENT)
    }

    /// Reads a session's handle.
    fn session(&mut self, request: &mut Reader<'_>) -> Result<&mut Session, CK_RV> {
        let session = self.sessions.get_mut(&request.ulong()?);
        session.ok_or(CKR_SESSION_HANDLE_INVALID)
    }

    fn info(&mut self, _: Reader<'_>, reply: Writer) -> Reply {
        let reply = reply.raw(&[2, 40]).text(MANUFACTURER, 32).ulongs(&[0]);
        Ok(reply.text("DSI security manager", 32).raw(&[1, 0]))
    }

    fn slot_list(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        let is_listed = request.byte()? == 0 || self.lease.check().is_ok();
        Ok(reply.array(is_listed.then_some(SLOT).as_slice(), request.u32()?))
    }

    fn slot_info(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        slot(&mut request)?;
        let present = self.lease.check().map_or(0, |()| CKF_TOKEN_PRESENT);
        let flags = CKF_REMOVABLE_DEVICE | present;
        let reply = reply.text("DSI zone identity", 64).text(MANUFACTURER, 32);
        Ok(reply.ulongs(&[flags]).raw(VERSIONS))
    }

    fn token_info(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        self.token(&mut request)?;
        Ok(reply
            .text(LABEL, 32)
            .text(MANUFACTURER, 32)
            .text("zone", 16)
            .text(&self.lease.scid().to_string(), 16)
            .ulongs(&[CKF_TOKEN_INITIALIZED | CKF_WRITE_PROTECTED])
            .ulongs(&[MAX_SESSIONS as u64, self.sessions.len() as u64])
            // The token info's unused fields: the counts of writable sessions, the PIN lengths, and the memory sizes.
            .ulongs(&[CK_UNAVAILABLE_INFORMATION, 0, 0, 0])
            .ulongs(&[CK_UNAVAILABLE_INFORMATION; 4])
            .raw(VERSIONS)
            .text("", 16))
    }

    fn mechanism_list(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        self.token(&mut request)?;
        Ok(reply.array(&[CKM_ECDSA], request.u32()?))
    }

    fn mechanism_info(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        self.token(&mut request)?;
        let flags = CKF_SIGN | CKF_EC_F_P | CKF_EC_OID | CKF_EC_UNCOMPRESS;
        match request.ulong()? {
            CKM_ECDSA => Ok(reply.ulongs(&[256, 256, flags])),
            _ => Err(CKR_MECHANISM_INVALID),
        }
    }

    fn open_session(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        self.token(&mut request)?;
        if request.ulong()? & CKF_RW_SESSION != 0 {
            return Err(CKR_TOKEN_WRITE_PROTECTED);
        }
        if self.sessions.len() >= MAX_SESSIONS {
            return Err(CKR_SESSION_COUNT);
        }
        self.last_session += 1;
        self.sessions.insert(self.last_session, Session::default());
        Ok(reply.ulongs(&[self.last_session]))
    }

    fn close_session(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        let closed = self.sessions.remove(&request.ulong()?);
        closed.map(|_| reply).ok_or(CKR_SESSION_HANDLE_INVALID)
    }

    fn close_all_sessions(&mut self, _: Reader<'_>, reply: Writer) -> Reply {
        self.sessions.clear();
        Ok(reply)
    }

    fn session_info(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        self.session(&mut request)?;
        Ok(reply.ulongs(&[SLOT, CKS_RO_PUBLIC_SESSION, CKF_SERIAL_SESSION, 0]))
    }

    /// Does nothing, because the kernel has authenticated the caller. Some programs log in and out regardless.
    fn login(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        self.session(&mut request).map(|_| reply)
    }

    fn attribute_values(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        self.session(&mut request)?;
        let object = self.objects.get(request.ulong()?);
        let (object, count) = (object.ok_or(CKR_OBJECT_HANDLE_INVALID)?, request.u32()?);
        if count > MAX_ATTRIBUTES {
            return Err(CKR_DEVICE_MEMORY);
        }
        let (mut reply, mut result) = (reply.u32(count), CKR_OK);
        for _ in 0..count {
            let (kind, room) = (request.u32()?, request.u32()?);
            // No object has these template attributes, and releases of p11-kit differ in what follows them in a
            // request.
            if let CKA_WRAP_TEMPLATE | CKA_UNWRAP_TEMPLATE | CKA_DERIVE_TEMPLATE = u64::from(kind) {
                return Err(CKR_ATTRIBUTE_TYPE_INVALID);
            }
            reply = match object.attribute(kind, room) {
                Ok(encoded) => reply.raw(encoded),
                Err(code) => {
                    result = code;
                    reply.u32(kind).byte(0)
                }
            };
        }
        Ok(reply.ulongs(&[result]))
    }

    fn find_init(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        let session = self.sessions.get_mut(&request.ulong()?);
        let session = session.ok_or(CKR_SESSION_HANDLE_INVALID)?;
        if session.found.is_some() {
            return Err(CKR_OPERATION_ACTIVE);
        }
        let count = request.u32()?;
        self.objects = self.lease.objects()?;
        session.found = Some(self.objects.find(count, request.0));
        Ok(reply)
    }

    fn find(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        let found = self.session(&mut request)?.found.as_mut();
        let (found, room) = (found.ok_or(CKR_OPERATION_NOT_INITIALIZED)?, request.u32()?);
        let next: Vec<_> = found.drain(..found.len().min(room as usize)).collect();
        Ok(reply.array(&next, room))
    }

    fn find_final(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        let found = self.session(&mut request)?.found.take();
        found.map(|_| reply).ok_or(CKR_OPERATION_NOT_INITIALIZED)
    }

    fn sign_init(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        let has_key = self.objects.get(PRIVATE_KEY).is_some();
        let session = self.session(&mut request)?;
        let mechanism = request.u32()?;
        // A null mechanism cancels the operation.
        if mechanism == u32::MAX {
            session.is_signing = false;
            return Ok(reply);
        }
        if session.is_signing {
            return Err(CKR_OPERATION_ACTIVE);
        }
        if u64::from(mechanism) != CKM_ECDSA {
            return Err(CKR_MECHANISM_INVALID);
        }
        // The key's handle is read from the end of the request, because only some releases of p11-kit put empty
        // mechanism parameters before it.
        let key = request.0.last_chunk().copied().ok_or(CKR_ARGUMENTS_BAD)?;
        if u64::from_be_bytes(key) != PRIVATE_KEY || !has_key {
            return Err(CKR_KEY_HANDLE_INVALID);
        }
        session.is_signing = true;
        Ok(reply)
    }

    fn sign(&mut self, mut request: Reader<'_>, reply: Writer) -> Reply {
        let session = self.session(&mut request)?;
        if !std::mem::take(&mut session.is_signing) {
            return Err(CKR_OPERATION_NOT_INITIALIZED);
        }
        if request.byte()? == 0 {
            return Err(CKR_ARGUMENTS_BAD);
        }
        let digest = request.bytes()?;
        // If the caller's buffer is too small for the signature, the caller gets the signature's length and tries
        // again. A size of `u32::MAX` stands for an empty buffer.
        if let 0..64 | u32::MAX = request.u32()? {
            session.is_signing = true;
            return Ok(reply.byte(0).u32(64));
        }
        Ok(reply.byte(1).bytes(&self.lease.sign(digest)?))
    }
}

fn slot(request: &mut Reader<'_>) -> Result<(), CK_RV> {
    match request.ulong()? {
        SLOT => Ok(()),
        _ => Err(CKR_SLOT_ID_INVALID),
    }
}
