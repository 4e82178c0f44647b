//! Connection limits for unauthenticated peers and for each manager, and the choice of which connection to close at a limit.
//!
//! An unauthenticated peer (a *stranger* in the public names) has not presented a certificate of the cluster, or not
//! yet: every connection starts that way. Nothing that such peers do may close a member's connection.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use dsi_pki::{Identity, Role};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tonic::transport::server::{Connected, TcpConnectInfo};

/// The maximum number of concurrent unauthenticated connections.
pub const MAX_UNAUTHENTICATED: usize = 256;

/// The maximum number of bytes that an unauthenticated peer may send over one connection. A joining node makes three
/// requests of at most 64 KiB.
pub const MAX_UNAUTHENTICATED_BYTES: usize = 256 << 10;

/// The maximum number of connections with one manager's key. A manager needs two, and some may be dead.
pub const MAX_OF_MANAGER: usize = 16;

/// How long an unauthenticated connection keeps its slot against those in the listen queue. Thousands of managers
/// that connect at once must not abort each other's handshakes.
const GRACE: Duration = Duration::from_secs(5);

/// How often a new connection checks for a free slot while all are taken.
const SLOT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Each handshake by a cluster member lets new connections wait this many more times for a free slot, up to a maximum.
/// The listen queue thus waits for members that connect all at once, but never stalls.
const WAITS_PER_HANDSHAKE: u32 = 2;
const MAX_WAITS: u32 = 500;

/// A handle that closes its connection when dropped.
type CloseOnDrop = oneshot::Sender<()>;

/// Receives the outcome of each connection to a server's port, for metrics and logs.
pub trait AcceptObserver: Send + Sync + 'static {
    /// A handshake succeeded.
    fn accepted(&self);
    /// A handshake failed: the caller is not a member, or speaks another protocol.
    fn refused(&self, why: &io::Error);
    /// A connection was closed because of a limit in this module. `cause` is one of a few fixed strings.
    fn cut(&self, cause: &'static str) {
        let _ = cause;
    }
}

struct UnauthenticatedPeer {
    from: IpAddr,
    since: Instant,
    hold: CloseOnDrop,
}

#[derive(Default)]
struct Places {
    /// The unauthenticated connections, by connection number.
    unauthenticated: BTreeMap<u64, UnauthenticatedPeer>,
    /// The managers' connections, by key hash and connection number.
    managers: BTreeMap<([u8; 32], u64), CloseOnDrop>,
    numbered: u64,
    /// How many more times a new connection may wait for a free slot. See [`WAITS_PER_HANDSHAKE`].
    waits: u32,
}

impl Places {
    /// The unauthenticated connection to evict for a new one from `from`: the oldest of the address that has the
    /// most. `None` if the new connection has to wait.
    fn eviction_for(&self, from: IpAddr) -> Option<u64> {
        let mut counts = HashMap::<IpAddr, usize>::new();
        for peer in self.unauthenticated.values() {
            *counts.entry(peer.from).or_default() += 1;
        }
        let newest_first = self.unauthenticated.iter().rev();
        let (number, peer) = newest_first.max_by_key(|(_, it)| counts[&it.from])?;
        let is_unfair = counts[&peer.from] > counts.get(&from).unwrap_or(&0) + 1;
        (is_unfair || peer.since.elapsed() >= GRACE).then_some(*number)
    }
}

/// The connections to one server port, tracked to enforce the connection limits.
pub(super) struct Callers {
    places: Mutex<Places>,
    observer: Arc<dyn AcceptObserver>,
}

impl Callers {
    pub(super) fn new(observer: Arc<dyn AcceptObserver>) -> Arc<Self> {
        let places = Mutex::default();
        Arc::new(Self { places, observer })
    }

    fn places(&self) -> MutexGuard<'_, Places> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives a new connection a slot, if one is free or soon becomes free.
    pub(super) async fn admit(self: &Arc<Self>, tcp: TcpStream, from: IpAddr) -> Option<Caller> {
        let from = network(from);
        loop {
            {
                let mut places = self.places();
                if places.unauthenticated.len() >= MAX_UNAUTHENTICATED
                    && let Some(number) = places.eviction_for(from)
                {
                    places.unauthenticated.remove(&number);
                    self.observer.cut("too-many-strangers");
                }
                if places.unauthenticated.len() < MAX_UNAUTHENTICATED {
                    let ((hold, held), since) = (oneshot::channel(), Instant::now());
                    places.numbered += 1;
                    let number = places.numbered;
                    places
                        .unauthenticated
                        .insert(number, UnauthenticatedPeer { from, since, hold });
                    return Some(Caller {
                        tcp,
                        callers: self.clone(),
                        number,
                        held,
                        state: CallerState::Unauthenticated { sent: 0 },
                    });
                }
                if places.waits == 0 {
                    self.observer.cut("too-many-strangers");
                    return None;
                }
                places.waits -= 1;
            }
            tokio::time::sleep(SLOT_POLL_INTERVAL).await;
        }
    }
}

/// The address to count connections by. For IPv6 this is the /64, because a host with one address usually has all 2^64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

enum CallerState {
    Unauthenticated {
        sent: usize,
    },
    Manager([u8; 32]),
    /// A server or an administrator, whose connections are not limited.
    Unbounded,
    Cut,
}

/// An admitted connection. Its I/O fails once a limit has evicted it.
pub struct Caller {
    tcp: TcpStream,
    callers: Arc<Callers>,
    number: u64,
    held: oneshot::Receiver<()>,
    state: CallerState,
}

impl Caller {
    /// Records the certificate that the handshake verified. A certificate without a role leaves the connection unauthenticated.
    pub(super) fn has_shown(&mut self, certificate_der: &[u8]) {
        let Ok(identity) = Identity::of_certificate(certificate_der) else {
            return;
        };
        let mut places = self.callers.places();
        let Some(UnauthenticatedPeer { hold, .. }) = places.unauthenticated.remove(&self.number)
        else {
            return;
        };
        places.waits = MAX_WAITS.min(places.waits + WAITS_PER_HANDSHAKE);
        if !matches!(identity.role, Role::Manager { .. }) {
            self.state = CallerState::Unbounded;
            return;
        }
        let key = dsi_pki::key_sha256(certificate_der).unwrap_or_default();
        let its = places.managers.range((key, 0)..=(key, u64::MAX));
        if let Some((&oldest, _)) = its.rev().nth(MAX_OF_MANAGER - 1) {
            places.managers.remove(&oldest);
            self.callers.observer.cut("too-many-of-a-manager");
        }
        places.managers.insert((key, self.number), hold);
        self.state = CallerState::Manager(key);
    }

    /// The TCP stream, unless the connection was evicted. An eviction wakes the task.
    fn tcp(&mut self, task: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        let is_cut = match self.state {
            CallerState::Unbounded => false,
            CallerState::Cut => true,
            CallerState::Unauthenticated { sent } if sent > MAX_UNAUTHENTICATED_BYTES => {
                self.callers.observer.cut("stranger-sends-too-much");
                true
            }
            _ => Pin::new(&mut self.held).poll(task).is_ready(),
        };
        if is_cut {
            self.state = CallerState::Cut;
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(Pin::new(&mut self.tcp))
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        let mut places = self.callers.places();
        places.unauthenticated.remove(&self.number);
        if let CallerState::Manager(key) = self.state {
            places.managers.remove(&(key, self.number));
        }
    }
}

impl Connected for Caller {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.tcp.connect_info()
    }
}

impl AsyncRead for Caller {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        ready!(self.tcp(task)?.poll_read(task, into))?;
        if let CallerState::Unauthenticated { sent } = &mut self.state {
            *sent += into.filled().len() - before;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Caller {
    fn poll_write(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.tcp(task)?.poll_write(task, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.tcp(task)?.poll_write_vectored(task, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tcp(task)?.poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(task)
    }
}
