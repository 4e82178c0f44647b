//! Name resolution for servers that survives a broken resolver.
//!
//! The resolver may itself be a service that a policy confines. If it could cut a manager off, that policy could never
//! be replaced. So the process remembers the addresses at which it last reached each name, and uses them when
//! resolution fails, hangs or leads nowhere. TLS authenticates the server either way.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use dsi_storage::files;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::address::ServerAddress;

/// The name of the file, in a daemon's directory, that caches the servers' resolved addresses.
const FILE: &str = "resolved.json";
const MAX_FILE: u64 = 256 << 10;
const MAX_NAMES: usize = 256;
const MAX_ADDRESSES: usize = 16;

/// How long to wait for the resolver before the remembered addresses are tried.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to try one set of a server's addresses, resolved or cached, while the other set remains to be tried.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(12);

/// How long an address may be silent before the next one is tried as well, as in RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// How long a handshake at one address holds back the next address. A second handshake would add to a busy server's load.
const HANDSHAKE_DELAY: Duration = Duration::from_secs(5);

/// One address cache for the whole process, like the system's resolver that it backs up.
static CACHE: Cache = Cache::new();

/// Loads the addresses that an earlier run remembered in this directory, and stores there all that this process remembers.
pub fn persist_in(directory: &Path) {
    CACHE.persist_at(directory.join(FILE));
}

/// Resolves the names that were never reached, so that a failover to these servers does not depend on the resolver.
pub async fn prefetch(servers: Vec<ServerAddress>) {
    for server in servers {
        CACHE.prefetch(server.host(), look_up(&server)).await;
    }
}

/// Connects to the server's addresses until a handshake succeeds, and remembers the addresses if so.
pub(crate) async fn connect<T, F>(
    server: &ServerAddress,
    handshake: impl Fn(TcpStream) -> F + Clone + Send + Sync + 'static,
) -> io::Result<T>
where
    T: Send + 'static,
    F: Future<Output = io::Result<T>> + Send + 'static,
{
    let port = server.port();
    let attempt = move |addresses: Vec<IpAddr>| {
        let with_port = addresses.into_iter().map(|it| SocketAddr::new(it, port));
        first_handshake(with_port.collect(), handshake.clone())
    };
    match server.host().parse() {
        Ok(address) => attempt(vec![address]).await,
        Err(_) => CACHE.connect(server.host(), look_up(server), attempt).await,
    }
}

/// Returns the first connection to one of these addresses whose handshake succeeds.
async fn first_handshake<T, F>(
    addresses: Vec<SocketAddr>,
    handshake: impl Fn(TcpStream) -> F + Clone + Send + 'static,
) -> io::Result<T>
where
    T: Send + 'static,
    F: Future<Output = io::Result<T>> + Send + 'static,
{
    let turn = Arc::new(tokio::sync::Mutex::new(()));
    let attempt = move |address: SocketAddr| {
        let (turn, handshake) = (turn.clone(), handshake.clone());
        async move {
            let until = Instant::now() + HANDSHAKE_DELAY;
            drop(timeout_at(until, turn.lock()).await);
            let tcp = TcpStream::connect(address).await?;
            tcp.set_nodelay(true)?;
            let turn = timeout_at(until, turn.lock_owned()).await;
            // Return the lock guard with the result, so that no other connection attempt starts its handshake after a
            // success.
            Ok((handshake(tcp).await?, turn))
        }
    };
    let attempts = addresses.into_iter().map(attempt).collect();
    Ok(first_success(attempts).await?.0)
}

/// Starts the attempts one after the other, without giving up the earlier ones. If all fail, a failed handshake is
/// reported rather than a refused connection.
async fn first_success<T, F>(attempts: Vec<F>) -> io::Result<T>
where
    T: Send + 'static,
    F: Future<Output = io::Result<T>> + Send + 'static,
{
    let (mut waiting, mut running) = (attempts.into_iter(), JoinSet::new());
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    loop {
        if let Some(attempt) = waiting.next() {
            running.spawn(attempt);
        }
        let delay = match waiting.len() {
            0 => Duration::MAX,
            _ => ATTEMPT_DELAY,
        };
        match timeout(delay, running.join_next()).await {
            Ok(Some(joined)) => match joined? {
                Ok(connected) => return Ok(connected),
                Err(error)
                    if failure.kind() != io::ErrorKind::InvalidData && !is_closed(&failure) =>
                {
                    failure = error
                }
                Err(_) => {}
            },
            Ok(None) => return Err(failure),
            Err(_) => {}
        }
    }
}

/// Whether the server accepted the connection and then closed it.
pub(crate) fn is_closed(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), ConnectionReset | UnexpectedEof | BrokenPipe)
}

async fn look_up(server: &ServerAddress) -> io::Result<Vec<IpAddr>> {
    let found = tokio::net::lookup_host((server.host(), server.port())).await?;
    Ok(found.map(|it| it.ip()).take(MAX_ADDRESSES).collect())
}

struct Cache(Mutex<Remembered>);

struct Remembered {
    addresses: BTreeMap<String, Vec<IpAddr>>,
    file: Option<PathBuf>,
}

impl Cache {
    const fn new() -> Self {
        Self(Mutex::new(Remembered {
            addresses: BTreeMap::new(),
            file: None,
        }))
    }

    fn lock(&self) -> MutexGuard<'_, Remembered> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn persist_at(&self, file: PathBuf) {
        let stored = match files::read(&file, MAX_FILE) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
            Err(error) if error.is_not_found() => Ok(BTreeMap::new()),
            Err(error) => Err(error.to_string()),
        };
        let stored: BTreeMap<_, _> = stored.unwrap_or_else(|error| {
            tracing::warn!(error, file = %file.display(), "ignoring the cached server addresses");
            BTreeMap::new()
        });
        let file = Some(file);
        let earlier = std::mem::replace(
            &mut *self.lock(),
            Remembered {
                addresses: stored,
                file,
            },
        );
        for (name, addresses) in earlier.addresses {
            self.remember(&name, addresses);
        }
    }

    fn get(&self, name: &str) -> Option<Vec<IpAddr>> {
        self.lock().addresses.get(name).cloned()
    }

    fn remember(&self, name: &str, addresses: Vec<IpAddr>) {
        let mut remembered = self.lock();
        // Ignore the order of the addresses: resolvers rotate their answers, which is no reason to rewrite the cache
        // file.
        let is_same = |known: &Vec<IpAddr>| {
            known.len() == addresses.len() && addresses.iter().all(|it| known.contains(it))
        };
        if remembered.addresses.get(name).is_some_and(is_same) {
            return;
        }
        if remembered.addresses.len() >= MAX_NAMES {
            remembered.addresses.pop_first();
        }
        remembered.addresses.insert(name.to_owned(), addresses);
        let Some(file) = &remembered.file else { return };
        let json = serde_json::to_vec(&remembered.addresses).expect("strings are always JSON");
        if let Err(error) = files::write_public(file, &json) {
            tracing::warn!(%error, "cannot store the server addresses; the next start depends on the resolver");
        }
    }

    async fn prefetch(&self, name: &str, lookup: impl Future<Output = io::Result<Vec<IpAddr>>>) {
        if name.parse::<IpAddr>().is_err()
            && self.get(name).is_none()
            && let Ok(addresses) = lookup.await
        {
            self.remember(name, addresses);
        }
    }

    async fn connect<T, F: Future<Output = io::Result<T>>>(
        &self,
        name: &str,
        lookup: impl Future<Output = io::Result<Vec<IpAddr>>>,
        attempt: impl Fn(Vec<IpAddr>) -> F,
    ) -> io::Result<T> {
        let attempt = &attempt;
        let resolved = |addresses: Vec<IpAddr>| async move {
            let connected = attempt(addresses.clone()).await?;
            self.remember(name, addresses);
            io::Result::Ok(connected)
        };
        let Some(known) = self.get(name) else {
            return resolved(lookup.await?).await;
        };
        let fall_back = |why: &str| {
            tracing::warn!(name, addresses = ?known, why, "using the server's last known addresses");
            attempt(known.clone())
        };
        let mut lookup = std::pin::pin!(lookup);
        match timeout(RESOLVER_TIMEOUT, &mut lookup).await {
            Ok(Ok(new)) if known.iter().all(|it| new.contains(it)) => resolved(new).await,
            Ok(Ok(new)) => match timeout(FIRST_ATTEMPT_TIMEOUT, resolved(new)).await {
                Ok(Ok(connected)) => Ok(connected),
                _ => fall_back("the server is unreachable at its new addresses").await,
            },
            Ok(Err(error)) => fall_back(&error.to_string()).await,
            Err(_) => {
                let first = fall_back("name resolution timed out");
                match timeout(FIRST_ATTEMPT_TIMEOUT, first).await {
                    Ok(Ok(connected)) => Ok(connected),
                    // The cached addresses failed, so wait for the resolver: the server may have moved, and the
                    // resolver may only be slow.
                    _ => resolved(lookup.await?).await,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const OLD: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
    const NEW: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));

    fn broken() -> impl Future<Output = io::Result<Vec<IpAddr>>> {
        ready(Err(io::Error::other("temporary failure")))
    }

    /// Whether a client with this cache and this resolver result reaches a server that answers only at the address
    /// `server`.
    async fn reaches(
        cache: &Cache,
        server: IpAddr,
        lookup: impl Future<Output = io::Result<Vec<IpAddr>>>,
    ) -> bool {
        let attempt = |tried: Vec<IpAddr>| match tried.contains(&server) {
            true => ready(Ok(())),
            false => ready(Err(io::ErrorKind::ConnectionRefused.into())),
        };
        cache.connect("a.example", lookup, attempt).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn server_is_reached_after_a_restart_although_the_resolver_fails_hangs_or_lies() {
        let directory = tempfile::tempdir().unwrap();
        let start = || {
            let cache = Cache::new();
            cache.persist_at(directory.path().join(FILE));
            cache
        };
        assert!(!reaches(&start(), OLD, broken()).await, "never resolved");
        assert!(reaches(&start(), OLD, ready(Ok(vec![OLD]))).await);
        assert!(reaches(&start(), OLD, ready(Ok(vec![NEW]))).await);
        assert!(reaches(&start(), OLD, broken()).await);
        assert!(reaches(&start(), OLD, pending()).await);

        std::fs::write(directory.path().join(FILE), "damaged").unwrap();
        assert!(reaches(&start(), OLD, ready(Ok(vec![OLD]))).await);
        assert!(reaches(&start(), OLD, broken()).await);
    }

    #[tokio::test(start_paused = true)]
    async fn server_that_moves_is_followed_even_through_a_slow_resolver() {
        let cache = Cache::new();
        assert!(reaches(&cache, OLD, ready(Ok(vec![OLD]))).await);
        assert!(reaches(&cache, NEW, ready(Ok(vec![NEW]))).await);
        assert!(!reaches(&cache, OLD, broken()).await);
        let slow = async {
            tokio::time::sleep(RESOLVER_TIMEOUT + Duration::from_millis(100)).await;
            Ok(vec![OLD])
        };
        assert!(reaches(&cache, OLD, slow).await);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_or_refusing_address_does_not_hide_the_others() {
        let attempt = |kind: &'static str| async move {
            match kind {
                "silent" => pending().await,
                "refusing" => Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
                "foreign" => Err(io::ErrorKind::InvalidData.into()),
                "slow" => {
                    tokio::time::sleep(2 * ATTEMPT_DELAY).await;
                    Ok(kind)
                }
                _ => Ok(kind),
            }
        };
        let first = async |kinds: &[&'static str]| {
            let attempts = kinds.iter().copied().map(attempt).collect();
            let result = timeout(Duration::from_secs(60), first_success(attempts)).await;
            result.unwrap().map_err(|error| error.kind())
        };
        let all = ["silent", "refusing", "foreign", "live"];
        assert_eq!(first(&all).await, Ok("live"));
        assert_eq!(first(&["slow", "silent"]).await, Ok("slow"));
        let failed = first(&["foreign", "refusing"]).await;
        assert_eq!(failed, Err(io::ErrorKind::InvalidData));
        assert_eq!(first(&[]).await, Err(io::ErrorKind::NotFound));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_handshake_holds_back_the_next_address_until_it_fails() {
        for (first_succeeds, expected) in [(true, 1), (false, 2)] {
            let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
            let addresses = listeners.each_ref().map(|it| it.local_addr().unwrap());
            let started = Arc::new(AtomicUsize::new(0));
            let count = started.clone();
            let handshake = move |tcp: TcpStream| {
                count.fetch_add(1, Ordering::Relaxed);
                async move {
                    tokio::time::sleep(2 * ATTEMPT_DELAY).await;
                    match tcp.peer_addr()? {
                        peer if peer == addresses[0] && !first_succeeds => {
                            Err(io::ErrorKind::InvalidData.into())
                        }
                        peer => Ok(peer),
                    }
                }
            };
            let peer = first_handshake(addresses.into(), handshake).await;
            assert_eq!(peer.unwrap(), addresses[expected - 1]);
            assert_eq!(started.load(Ordering::Relaxed), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn prefetch_adds_unknown_names_and_replaces_none() {
        let cache = Cache::new();
        cache.prefetch("a.example", ready(Ok(vec![OLD]))).await;
        cache.prefetch("a.example", ready(Ok(vec![NEW]))).await;
        assert!(reaches(&cache, OLD, broken()).await);
    }
}
