//! Connection limits for unauthenticated peers and for each manager, and the choice of which connection to close at a
//! limit.
//!
//! A *stranger* is a peer that has not presented a certificate of the cluster, or not yet: every connection starts as
//! one. Nothing that strangers do may close a member's connection.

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

/// Connections of strangers at the same time.
pub const MAX_STRANGERS: usize = 256;

/// Bytes that a stranger may send over one connection: a node that joins asks three times, with 64 KiB at most.
pub const MAX_FROM_STRANGER: usize = 256 << 10;

/// Connections by one key of a manager's. It needs two, and some may be dead.
pub const MAX_OF_MANAGER: usize = 16;

/// So long a stranger keeps his place against those who wait in the listen queue: thousands of managers that come at once must
/// not break off each other's handshakes.
const GRACE: Duration = Duration::from_secs(5);

/// How often it is looked for a place while there is none.
const LOOK: Duration = Duration::from_millis(2);

/// So many such pauses are earned by each handshake of a member's, and can be saved up. The listen queue waits for members that
/// come all at once, and never stands still.
const EARNED: u32 = 2;
const SAVED: u32 = 500;

/// Dropped, it ends a connection.
type Hold = oneshot::Sender<()>;

/// Receives the outcome of each connection to a server's port, for metrics and logs.
pub trait AcceptObserver: Send + Sync + 'static {
    /// A handshake succeeded.
    fn accepted(&self);
    /// A handshake failed: the caller is no member, or talks something else.
    fn refused(&self, why: &io::Error);
    /// A connection was ended for one of the bounds in this module; `cause` is one of a few words.
    fn cut(&self, cause: &'static str) {
        let _ = cause;
    }
}

struct Stranger {
    from: IpAddr,
    since: Instant,
    hold: Hold,
}

#[derive(Default)]
struct Places {
    /// By the number of the connection.
    strangers: BTreeMap<u64, Stranger>,
    /// By the hash of the key, and that number.
    managers: BTreeMap<([u8; 32], u64), Hold>,
    numbered: u64,
    /// See [`EARNED`].
    pauses: u32,
}

impl Places {
    /// Which stranger goes for one who calls from there: the oldest of the address that has most. None if he has to wait.
    fn in_the_way_of(&self, from: IpAddr) -> Option<u64> {
        let mut counts = HashMap::<IpAddr, usize>::new();
        for stranger in self.strangers.values() {
            *counts.entry(stranger.from).or_default() += 1;
        }
        let newest_first = self.strangers.iter().rev();
        let (number, stranger) = newest_first.max_by_key(|(_, it)| counts[&it.from])?;
        let is_unfair = counts[&stranger.from] > counts.get(&from).unwrap_or(&0) + 1;
        (is_unfair || stranger.since.elapsed() >= GRACE).then_some(*number)
    }
}

/// The connections of one port.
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

    /// Gives a new connection a place, if there is one soon.
    pub(super) async fn admit(self: &Arc<Self>, tcp: TcpStream, from: IpAddr) -> Option<Caller> {
        let from = network(from);
        loop {
            {
                let mut places = self.places();
                if places.strangers.len() >= MAX_STRANGERS
                    && let Some(number) = places.in_the_way_of(from)
                {
                    places.strangers.remove(&number);
                    self.observer.cut("too-many-strangers");
                }
                if places.strangers.len() < MAX_STRANGERS {
                    let ((hold, held), since) = (oneshot::channel(), Instant::now());
                    places.numbered += 1;
                    let number = places.numbered;
                    places
                        .strangers
                        .insert(number, Stranger { from, since, hold });
                    return Some(Caller {
                        tcp,
                        callers: self.clone(),
                        number,
                        held,
                        standing: Standing::Stranger { sent: 0 },
                    });
                }
                if places.pauses == 0 {
                    self.observer.cut("too-many-strangers");
                    return None;
                }
                places.pauses -= 1;
            }
            tokio::time::sleep(LOOK).await;
        }
    }
}

/// Who has one address of IPv6 has 2^64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

enum Standing {
    Stranger {
        sent: usize,
    },
    Manager([u8; 32]),
    /// A server or an administrator.
    Unbounded,
    Cut,
}

/// An admitted connection. Its I/O fails once a limit has evicted it.
pub struct Caller {
    tcp: TcpStream,
    callers: Arc<Callers>,
    number: u64,
    held: oneshot::Receiver<()>,
    standing: Standing,
}

impl Caller {
    /// The handshake has verified this certificate. One that names no role leaves him a stranger.
    pub(super) fn has_shown(&mut self, certificate_der: &[u8]) {
        let Ok(identity) = Identity::of_certificate(certificate_der) else {
            return;
        };
        let mut places = self.callers.places();
        let Some(Stranger { hold, .. }) = places.strangers.remove(&self.number) else {
            return;
        };
        places.pauses = SAVED.min(places.pauses + EARNED);
        if !matches!(identity.role, Role::Manager { .. }) {
            self.standing = Standing::Unbounded;
            return;
        }
        let key = dsi_pki::key_sha256(certificate_der).unwrap_or_default();
        let its = places.managers.range((key, 0)..=(key, u64::MAX));
        if let Some((&oldest, _)) = its.rev().nth(MAX_OF_MANAGER - 1) {
            places.managers.remove(&oldest);
            self.callers.observer.cut("too-many-of-a-manager");
        }
        places.managers.insert((key, self.number), hold);
        self.standing = Standing::Manager(key);
    }

    /// The connection, unless it has lost its place; the task is woken when it does.
    fn tcp(&mut self, task: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        let is_cut = match self.standing {
            Standing::Unbounded => false,
            Standing::Cut => true,
            Standing::Stranger { sent } if sent > MAX_FROM_STRANGER => {
                self.callers.observer.cut("stranger-sends-too-much");
                true
            }
            _ => Pin::new(&mut self.held).poll(task).is_ready(),
        };
        if is_cut {
            self.standing = Standing::Cut;
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(Pin::new(&mut self.tcp))
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        let mut places = self.callers.places();
        places.strangers.remove(&self.number);
        if let Standing::Manager(key) = self.standing {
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
        if let Standing::Stranger { sent } = &mut self.standing {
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
