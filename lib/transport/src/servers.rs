//! Leader discovery. Only the leader serves requests; the other servers redirect clients to it.
//!
//! The client queries every server in its list, at short intervals. A server that claims to be the leader has just
//! confirmed that with a quorum. A dead machine delays the search by a few seconds at most.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::FindLeaderRequest;
use dsi_api::v1::enrolment_client::EnrolmentClient;
use rustls::ClientConfig;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use tonic::transport::Channel;

use crate::address::ServerAddress;
use crate::tls::{self, ClientCredentials, ConnectError};

/// The next server is asked when those before have been silent for so long.
const STAGGER: Duration = Duration::from_millis(300);

/// When one server has answered, the others are waited for no longer than this.
const SILENCE: Duration = Duration::from_secs(5);

/// How long a server may take to make sure that it leads.
const ANSWER: Duration = Duration::from_secs(30);

/// How long the servers that answer may take to agree on one of them.
const ELECTION: Duration = Duration::from_secs(30);

/// Pause before they are asked again; each is twice as long as the one before, up to the second of these.
const PAUSE: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(4)];

/// Addresses that are remembered and asked at most: what a server names comes from outside.
const MAX_SERVERS: usize = 32;

/// A connection to the leader.
#[derive(Debug)]
pub struct Leader {
    /// The connection.
    pub channel: Channel,
    /// Where to look for a leader the next time: the given addresses, and those that the servers have now.
    pub servers: Vec<ServerAddress>,
    /// Whether a request with a [`dsi_api::REQUEST_ID`] can safely be sent again.
    pub takes_request_ids: bool,
}

/// Connects to the one of the servers that leads.
///
/// # Errors
/// None can be reached, or those that can have no leader among them for half a minute.
pub async fn connect(
    servers: &[ServerAddress],
    credentials: &ClientCredentials,
) -> Result<Leader, ConnectError> {
    let config = tls::client_config(credentials)?;
    let until = Instant::now() + ELECTION;
    let [mut pause, longest] = PAUSE;
    // Who elect one of them have better things to do than thousands of handshakes.
    let mut known = HashMap::new();
    loop {
        let Unled { waiting, failures } = match ask_all(servers, &config, &known).await {
            Ok(mut leader) => {
                leader.servers = merged(servers, leader.servers);
                return Ok(leader);
            }
            Err(unled) => unled,
        };
        if waiting.is_empty() {
            return Err(ConnectError::Unreachable(failures));
        }
        if Instant::now() >= until {
            let waiting = waiting.into_iter().map(|(server, _)| server).collect();
            return Err(ConnectError::Leaderless { waiting, failures });
        }
        known = waiting.into_iter().collect();
        sleep(pause).await;
        pause = longest.min(pause * 2);
    }
}

/// The addresses that a server names, as far as they are some.
pub fn parsed(named: &[String]) -> Vec<ServerAddress> {
    let named = named.iter().take(MAX_SERVERS);
    named.filter_map(|text| text.parse().ok()).collect()
}

/// Nothing is forgotten as long as there is room: a server may have more names than the one that the others know.
pub fn merged(given: &[ServerAddress], known: Vec<ServerAddress>) -> Vec<ServerAddress> {
    let mut all = given.to_vec();
    all.extend(known.iter().filter(|&one| !given.contains(one)).cloned());
    if all.len() <= MAX_SERVERS { all } else { known }
}

/// Nobody leads.
#[derive(Default)]
struct Unled {
    /// These answer, over these connections.
    waiting: Vec<(ServerAddress, Channel)>,
    /// These do not.
    failures: Vec<(ServerAddress, String)>,
}

/// What one server says.
enum Said {
    Leads(Leader),
    /// Another one may be found there, the likeliest first.
    Follows(Channel, Vec<ServerAddress>),
}

/// Asks these servers and those that they name; those that are known over the connections that there are.
async fn ask_all(
    servers: &[ServerAddress],
    config: &Arc<ClientConfig>,
    known: &HashMap<ServerAddress, Channel>,
) -> Result<Leader, Unled> {
    let mut queue: VecDeque<ServerAddress> = servers.iter().cloned().collect();
    let mut asked: Vec<ServerAddress> = Vec::new();
    let mut asking = JoinSet::new();
    let mut unled = Unled::default();
    loop {
        match queue.pop_front() {
            Some(server) if asked.contains(&server) || asked.len() >= MAX_SERVERS => continue,
            Some(server) => {
                asked.push(server.clone());
                let (config, known) = (config.clone(), known.get(&server).cloned());
                asking.spawn(async move { (server.clone(), ask(server, config, known).await) });
            }
            None if asking.is_empty() => return Err(unled),
            None => {}
        }
        let next = if !queue.is_empty() {
            timeout(STAGGER, asking.join_next()).await
        } else if !unled.waiting.is_empty() {
            timeout(SILENCE, asking.join_next()).await
        } else {
            Ok(asking.join_next().await)
        };
        match next {
            Ok(Some(Ok((_, Ok(Said::Leads(leader)))))) => return Ok(leader),
            Ok(Some(Ok((server, Ok(Said::Follows(channel, others)))))) => {
                unled.waiting.push((server, channel));
                others
                    .into_iter()
                    .rev()
                    .for_each(|other| queue.push_front(other));
            }
            Ok(Some(Ok((server, Err(why))))) => unled.failures.push((server, why)),
            // Cancelled with the runtime.
            Ok(Some(Err(_)) | None) => {}
            Err(_) if queue.is_empty() => return Err(unled),
            Err(_) => {}
        }
    }
}

async fn ask(
    server: ServerAddress,
    config: Arc<ClientConfig>,
    known: Option<Channel>,
) -> Result<Said, String> {
    let channel = match known {
        Some(channel) => channel,
        None => tls::connect_one(server, config).await?,
    };
    let mut client = EnrolmentClient::new(channel.clone());
    let answer = timeout(ANSWER, client.find_leader(FindLeaderRequest {})).await;
    let answer = match answer.map_err(|_| "timed out asking whether it is the leader".to_owned())? {
        Ok(answer) => answer.into_inner(),
        // An earlier release, which is alone.
        Err(status) if status.code() == Code::Unimplemented => {
            let servers = Vec::new();
            return Ok(Said::Leads(Leader {
                channel,
                servers,
                takes_request_ids: false,
            }));
        }
        Err(status) => return Err(format!("{}: {}", status.code(), status.message())),
    };
    let servers = parsed(&answer.servers);
    if !answer.leads {
        let others = answer.leader.parse().into_iter().chain(servers);
        return Ok(Said::Follows(channel, others.collect()));
    }
    Ok(Said::Leads(Leader {
        channel,
        servers,
        takes_request_ids: answer.takes_request_ids,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_remembered_until_there_are_too_many() {
        let address = |n: usize| format!("s{n}").parse::<ServerAddress>().unwrap();
        let given = [address(1), address(2)];
        assert_eq!(
            merged(&given, vec![address(2), address(3)]),
            [address(1), address(2), address(3)]
        );
        assert_eq!(merged(&given, Vec::new()), given);
        let many: Vec<_> = (10..10 + MAX_SERVERS).map(address).collect();
        assert_eq!(merged(&given, many.clone()), many);
    }
}
