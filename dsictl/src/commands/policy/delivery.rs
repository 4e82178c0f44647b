// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What becomes of a policy once it is signed: it is sent, stored, and watched as it arrives on the nodes. The same for
//! every command that brings one into force.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use dsi_engine::Image;
use dsi_proto::{
    delta, files,
    policy::VerifiedPolicy,
    signature::{self, Signer},
    v1,
};
use dsp_schema::{Dsp, Faults};
use prost::Message as _;
use serde::Serialize;
use ssd::policies;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Response, Status, Streaming, transport::Channel};
use uuid::Uuid;

use super::{fetch_from, image, left_in_words, mode_name, parse};
use crate::{
    cli::Waiting,
    commands::status::unconfined::Unconfined,
    event::printable,
    failure::{APPLYING, Failure},
    output::{Output, Report, now},
    quorum::Quorum,
    session::Session,
};

pub type Client = v1::admin_client::AdminClient<Channel>;

/// A step of the way, one JSON line each.
#[derive(Serialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum Step {
    /// The server has stored it.
    Stored {
        version: u64,
        mode: String,
        rules: usize,
        image_bytes: usize,
        #[serde(skip_serializing_if = "Option::is_none")]
        warnings: Option<Box<Faults>>,
    },
    /// More signers have to agree first.
    NeedsSignatures {
        version: u64,
        signed: Vec<String>,
        needed: usize,
        /// What they are to sign.
        file: String,
    },
    /// It has to be confirmed.
    Unconfirmed {
        version: u64,
        way_back: u64,
        left_seconds: u64,
        /// The policy in force before.
        before: u64,
        /// The nodes that have it meanwhile; all if there are none.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        canary: Vec<String>,
    },
    /// A policy that had to be confirmed is taken back.
    TakenBack { version: u64, way_back: u64 },
    /// A node has taken or refused it.
    Node {
        node: String,
        snid: u32,
        in_force: bool,
        policy_version: u64,
        mode: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<String>,
        enforcing: u32,
        expected: u32,
    },
    /// A node has processes that run outside their zones under it.
    Unconfined(Unconfined),
    /// All is said.
    Done {
        version: u64,
        in_force: Vec<String>,
        lagging: Vec<String>,
        away: Vec<String>,
    },
}

impl Report for Step {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::Stored {
                version,
                mode,
                rules,
                image_bytes,
                ..
            } => {
                writeln!(
                    out,
                    "policy {version} is signed and stored: {mode}, {rules} rules, {image_bytes} bytes"
                )
            }
            Self::NeedsSignatures {
                version,
                signed,
                needed,
                file,
            } => writeln!(
                out,
                "policy {version} is signed by {}, and needs {needed} signatures: nothing is applied yet; have another \
                 signer run `dsictl policy sign {file}`",
                signed.join(", ")
            ),
            Self::Unconfirmed {
                version,
                way_back,
                left_seconds,
                before,
                canary,
            } if !canary.is_empty() => writeln!(
                out,
                "policy {version} is for {} alone, for {}: `dsictl status` counts refusals under it, `dsictl policy promote \
                 {version}` gives it to all nodes, `dsictl policy abandon` takes it back; without either these go back to \
                 what policy {before} says, as policy {way_back}",
                canary.join(", "),
                left_in_words(left_seconds * 1000)
            ),
            Self::Unconfirmed {
                version,
                way_back,
                left_seconds,
                before,
                ..
            } => writeln!(
                out,
                "policy {version} has to be confirmed within {}: `dsictl policy confirm {version}`; without that every node \
                 goes back to what policy {before} says, as policy {way_back}",
                left_in_words(left_seconds * 1000)
            ),
            Self::TakenBack { version, way_back } => {
                writeln!(out, "policy {version} is taken back, by policy {way_back}")
            }
            Self::Node {
                node,
                in_force: true,
                mode,
                enforcing,
                expected,
                ..
            } => {
                writeln!(out, "{node}: in force, {mode} ({enforcing} of {expected})")
            }
            Self::Node {
                node,
                error: Some(error),
                ..
            } => writeln!(out, "{node}: refused: {error}"),
            Self::Node { node, .. } => writeln!(out, "{node}: not yet"),
            Self::Unconfined(found) => found.text(out),
            Self::Done {
                version,
                in_force,
                lagging,
                away,
            } => {
                let connected = in_force.len() + lagging.len();
                writeln!(
                    out,
                    "policy {version} is in force on {} of {connected} connected nodes",
                    in_force.len()
                )?;
                if !lagging.is_empty() {
                    writeln!(out, "not in force on: {}", lagging.join(", "))?;
                }
                match away.as_slice() {
                    [] => Ok(()),
                    away => writeln!(out, "not connected, will get it later: {}", away.join(", ")),
                }
            }
        }
    }
}

/// What a policy says that is about to be signed.
pub struct Content {
    /// What faults call it: its file, or the version that it comes from.
    pub name: String,
    /// The XML.
    pub source: Vec<u8>,
    /// What it says.
    pub document: Dsp,
}

impl Content {
    /// Of a policy that is signed already: read anew, as today's compiler reads it.
    pub fn again(policy: VerifiedPolicy) -> Result<Self, Failure> {
        let bundle = policy.into_bundle();
        let name = format!("policy {}", bundle.version);
        let again = parse(Path::new(&name), &bundle.source).and_then(|document| {
            // Found wanting now, rather than when half of it is done.
            image(Path::new(&name), &document, bundle.version, Uuid::nil())?;
            Ok(document)
        });
        let document = again.map_err(|cause| Failure::NoLongerCompiles {
            version: bundle.version,
            cause: Box::new(cause),
        })?;
        Ok(Self {
            name,
            source: bundle.source,
            document,
        })
    }

    /// Compiles it to a version of a cluster's policy, and signs that.
    pub fn sign(
        &self,
        signer: &Signer,
        version: u64,
        cluster: Uuid,
    ) -> Result<v1::PolicyBundle, Failure> {
        let image = image(Path::new(&self.name), &self.document, version, cluster)?;
        // Nothing is signed that a kernel would refuse.
        Image::validate(&image).map_err(|error| Failure::Protocol {
            detail: error.to_string(),
        })?;
        let signature = signature::sign_detached(signer, &image).map_err(Failure::Signing)?;
        Ok(v1::PolicyBundle {
            version,
            image,
            source: self.source.clone(),
            signature,
        })
    }

    /// What is told once the server has stored it.
    pub fn stored(&self, bundle: &v1::PolicyBundle) -> Step {
        Step::Stored {
            version: bundle.version,
            mode: mode_name(&self.document),
            rules: self.document.rules.len(),
            image_bytes: bundle.image.len(),
            warnings: dsp_schema::warnings(&self.name, &self.source, &self.document, now())
                .map(Box::new),
        }
    }
}

/// Who applied a version, and when, for people.
pub fn applied_in_words(applied: &str, by: &str, comment: &str) -> String {
    match printable(comment).as_str() {
        "" => format!("applied {applied} by {by}"),
        comment => format!("applied {applied} by {by} ({comment})"),
    }
}

/// What makes a policy one that has to be confirmed.
pub struct Trial {
    within: Duration,
    /// The policy in force before.
    before: u64,
    way_back: v1::PolicyBundle,
    /// The nodes that get it before it is confirmed; all if there are none.
    pub canary: Vec<String>,
    /// After how many refusals these are to go back; 0 for none.
    pub abandon_after: u64,
}

impl Trial {
    /// Signs the way back from a version to the policy in force, if there has to be one.
    pub async fn sign(
        within: Option<Duration>,
        from: u64,
        session: &Session,
        signer: &Signer,
        client: &mut Client,
        status: &v1::GetStatusResponse,
    ) -> Result<Option<Self>, Failure> {
        let Some(within) = within else {
            return Ok(None);
        };
        let before = status.policy_version;
        if before == 0 {
            return Err(Failure::NoWayBack);
        }
        let (_, policy) = fetch_from(session, client, Some(before)).await?;
        let content = Content::again(policy)?;
        Ok(Some(Self {
            within,
            before,
            way_back: content.sign(signer, above(from)?, session.profile.cluster.uuid)?,
            canary: Vec::new(),
            abandon_after: 0,
        }))
    }
}

/// A policy on its way.
pub struct Delivery<'a> {
    /// What it says.
    pub content: &'a Content,
    /// It, signed.
    pub bundle: v1::PolicyBundle,
    /// For the history.
    pub comment: String,
    /// Whether it has to be confirmed.
    pub trial: Option<Trial>,
    /// The version that it confirms; 0 for none.
    pub confirms: u64,
    /// Whether it may cut off fail-safe ports.
    pub force: bool,
    /// How long to wait for the nodes.
    pub waiting: &'a Waiting,
    /// Where to say it.
    pub output: &'a Output,
}

impl Delivery<'_> {
    /// Sends the policy, says so, and watches it arrive as long as the caller wants to wait. If more signers have to agree,
    /// it is written to a file for them instead.
    pub async fn run(self, session: &Session, client: &mut Client) -> Result<(), Failure> {
        let stored = self.content.stored(&self.bundle);
        let file = PathBuf::from(format!("policy-{}.unsigned", self.bundle.version));
        let mut request = v1::ApplyPolicyRequest {
            policy: Some(self.bundle),
            comment: self.comment,
            confirms: self.confirms,
            force: self.force,
            ..v1::ApplyPolicyRequest::default()
        };
        let mut before = 0;
        if let Some(trial) = self.trial {
            before = trial.before;
            request.confirm_within_ms = u64::try_from(trial.within.as_millis()).unwrap_or(u64::MAX);
            request.way_back = Some(trial.way_back);
            request.canary = trial.canary;
            request.abandon_after = trial.abandon_after;
        }
        let sending = Sending {
            request,
            stored,
            before,
            waiting: self.waiting,
            output: self.output,
        };
        sending.run(session, client, &file).await
    }
}

/// A request that is signed by one signer at least.
pub struct Sending<'a> {
    /// The request.
    pub request: v1::ApplyPolicyRequest,
    /// What is told once the server has stored it.
    pub stored: Step,
    /// The policy in force before, if this one has to be confirmed.
    pub before: u64,
    /// How long to wait for the nodes.
    pub waiting: &'a Waiting,
    /// Where to say it.
    pub output: &'a Output,
}

impl Sending<'_> {
    /// Sends it if it is signed by as many as are needed; otherwise writes it to a file for the others.
    pub async fn run(
        mut self,
        session: &Session,
        client: &mut Client,
        file: &Path,
    ) -> Result<(), Failure> {
        let signers = session.signers(client).await?;
        let policy = self.request.policy.as_ref();
        let version = policy.map_or(0, |policy| policy.version);
        let signed = policy.map_or_else(Vec::new, |policy| {
            signers.who_signed(&policy.image, &policy.signature)
        });
        if signed.is_empty() {
            return Err(Failure::not_a_signer(signers));
        }
        if signed.len() < signers.needed() {
            files::write_public(file, &self.request.encode_to_vec())?;
            return self.output.line(&Step::NeedsSignatures {
                version,
                signed: signed.into_iter().map(str::to_owned).collect(),
                needed: signers.needed(),
                file: file.display().to_string(),
            });
        }
        if !self.request.canary.is_empty() {
            let answer = client.get_signers(v1::GetSignersRequest {}).await;
            answer.map_err(knows_no_canaries)?;
        }
        self.request.wait = !self.waiting.no_wait;
        let within = Duration::from_millis(self.request.confirm_within_ms);
        let way_back = self.request.way_back.as_ref().map(|bundle| bundle.version);
        let canary = self.request.canary.clone();
        let mut timeout = self.waiting.timeout;
        if way_back.is_some() {
            // Whoever waits for a node to the end cannot confirm any more.
            timeout = timeout.min(within / 2);
        }
        let remind = |left: Duration| match way_back {
            None => Ok(()),
            Some(way_back) => self.output.line(&Step::Unconfirmed {
                version,
                way_back,
                left_seconds: left.as_secs(),
                before: self.before,
                canary: canary.clone(),
            }),
        };
        let shortened = delta::shortened(client, &self.request).await;
        let begun = Instant::now();
        let answer = match shortened {
            Some(shortened) => match client.apply_policy(shortened).await {
                Err(status) if status.code() == Code::Aborted => {
                    client.apply_policy(self.request).await
                }
                answer => answer,
            },
            None => client.apply_policy(self.request).await,
        };
        let mut progress = begin(answer).await?;
        self.output.line(&self.stored)?;
        remind(within)?;
        if self.waiting.no_wait {
            return Ok(());
        }
        let deadline = begun + timeout;
        let watched = watch(
            client,
            version,
            &canary,
            &mut progress,
            deadline,
            self.waiting.quorum,
            self.output,
        )
        .await;
        // The last word, whatever became of it.
        remind(within.saturating_sub(begun.elapsed()))?;
        watched
    }
}

/// What it means that a server does not name the signers. An earlier release, which cannot, drops the canary of a request,
/// too, and applies the policy everywhere.
fn knows_no_canaries(status: Status) -> Failure {
    match status.code() {
        Code::Unimplemented => Failure::NoCanaries,
        _ => Failure::server("asking whether the server knows canaries")(status),
    }
}

/// Takes a policy back that waits for its confirmation, and watches its way back arrive.
pub async fn take_back(
    client: &mut Client,
    pending: &v1::PendingPolicy,
    comment: String,
    waiting: &Waiting,
    output: &Output,
) -> Result<(), Failure> {
    let request = v1::TakePolicyBackRequest {
        version: pending.version,
        comment,
        wait: !waiting.no_wait,
    };
    let deadline = Instant::now() + waiting.timeout;
    let answer = client.take_policy_back(request).await;
    let mut progress = begin(answer).await?;
    output.line(&Step::TakenBack {
        version: pending.version,
        way_back: pending.way_back,
    })?;
    if waiting.no_wait {
        return Ok(());
    }
    watch(
        client,
        pending.way_back,
        &[],
        &mut progress,
        deadline,
        waiting.quorum,
        output,
    )
    .await
}

/// Watches a policy arrive, on all nodes or on a canary.
async fn watch(
    client: &mut Client,
    version: u64,
    canary: &[String],
    progress: &mut Streaming<v1::ApplyPolicyProgress>,
    deadline: Instant,
    quorum: Option<Quorum>,
    output: &Output,
) -> Result<(), Failure> {
    let mut watch = Watch {
        version,
        // It may have a way back.
        highest: version.saturating_add(1),
        canary,
        output,
        told: BTreeMap::new(),
        needed: None,
    };
    if let Some(quorum) = quorum {
        let mut nodes = status(client).await?.nodes;
        nodes.retain(|node| watch.is_for(&node.name) && node.quarantine.is_none());
        let needed = *watch.needed.insert(quorum.of(nodes.len()));
        nodes.retain(|node| node.connected && watch.is_in_force(node));
        if nodes.len() >= needed {
            return watch.conclude(client).await;
        }
    }
    watch.follow(progress, deadline).await?;
    watch.conclude(client).await
}

/// What the server has in force, and what waits there.
pub async fn status(client: &mut Client) -> Result<v1::GetStatusResponse, Failure> {
    let status = client.get_status(v1::GetStatusRequest {}).await;
    Ok(status
        .map_err(Failure::server("asking for the newest policy"))?
        .into_inner())
}

/// The version that a new policy gets: above every one that was ever signed. Where nodes have newer ones than the server, only
/// who forces it goes on from theirs: what else the server has lost, he has to know.
pub fn next_version(status: &v1::GetStatusResponse, force: bool) -> Result<u64, Failure> {
    let newest = status.highest_policy_version.max(status.policy_version);
    let of_nodes = status.nodes.iter().map(|node| node.policy_version);
    let lost = policies::lost(newest, of_nodes).unwrap_or(newest);
    if lost > newest && !force {
        let ahead = status
            .nodes
            .iter()
            .filter(|node| node.policy_version > newest);
        let described = ahead.map(|node| {
            let by = node.policy_version - newest;
            format!("{} (policy {}, {by} above)", node.name, node.policy_version)
        });
        return Err(Failure::NodesAhead {
            newest,
            next: above(lost)?,
            nodes: described.collect(),
        });
    }
    above(lost)
}

/// The version after one that the server has told.
fn above(version: u64) -> Result<u64, Failure> {
    version.checked_add(1).ok_or_else(|| Failure::Protocol {
        detail: format!("there is no policy version above {version}"),
    })
}

/// The answers to a policy, once the server has stored what was asked.
async fn begin(
    answer: Result<Response<Streaming<v1::ApplyPolicyProgress>>, Status>,
) -> Result<Streaming<v1::ApplyPolicyProgress>, Failure> {
    let mut progress = answer.map_err(Failure::server(APPLYING))?.into_inner();
    match progress
        .message()
        .await
        .map_err(Failure::server(APPLYING))?
    {
        Some(_) => Ok(progress),
        None => Err(Failure::Protocol {
            detail: "it does not say that the policy is stored".to_owned(),
        }),
    }
}

/// What the nodes do with one version.
struct Watch<'a> {
    version: u64,
    /// The highest version that the server has. A node with a higher one has another cluster's past.
    highest: u64,
    /// The nodes that are to have it; all if there are none.
    canary: &'a [String],
    output: &'a Output,
    /// By SnID: what was last told of a node, in force or the error.
    told: BTreeMap<u32, (bool, Option<String>)>,
    /// So many nodes are enough; none: all that are connected.
    needed: Option<usize>,
}

impl Watch<'_> {
    /// Shows what the nodes do, until all have said something or the time is up.
    async fn follow(
        &mut self,
        progress: &mut Streaming<v1::ApplyPolicyProgress>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        while let Ok(next) = timeout_at(deadline, progress.message()).await {
            let Some(message) = next.map_err(Failure::server("watching the nodes"))? else {
                break;
            };
            if let Some(node) = message.node.as_ref().filter(|node| self.is_for(&node.name)) {
                self.tell(node, message.enforcing, message.expected)?;
            }
            if message.done
                || self
                    .needed
                    .is_some_and(|needed| message.enforcing as usize >= needed)
            {
                break;
            }
        }
        Ok(())
    }

    /// Whether a node enforces it, or a newer one of the server's.
    fn is_in_force(&self, node: &v1::Node) -> bool {
        (self.version..=self.highest).contains(&node.policy_version)
    }

    fn is_for(&self, name: &String) -> bool {
        self.canary.is_empty() || self.canary.contains(name)
    }

    /// Tells what became of the policy on a node. Nodes also report other changes, and the same state twice.
    fn tell(&mut self, node: &v1::Node, enforcing: u32, expected: u32) -> Result<(), Failure> {
        let in_force = self.is_in_force(node);
        let error = Some(node.last_error.clone()).filter(|error| !in_force && !error.is_empty());
        let state = (in_force, error.clone());
        if state == (false, None) || self.told.get(&node.snid) == Some(&state) {
            return Ok(());
        }
        self.told.insert(node.snid, state);
        self.output.line(&Step::Node {
            node: node.name.clone(),
            snid: node.snid,
            in_force,
            policy_version: node.policy_version,
            mode: node.mode.clone(),
            error,
            enforcing,
            expected,
        })
    }

    /// Says how it ended, by what the server knows of the nodes now: the fastest are not in its stream.
    async fn conclude(&mut self, client: &mut Client) -> Result<(), Failure> {
        let status = status(client).await?;
        self.highest = status.highest_policy_version.max(self.version);
        let (here, away): (Vec<_>, Vec<_>) = status
            .nodes
            .into_iter()
            .filter(|node| self.is_for(&node.name))
            .partition(|node| node.connected);
        let (in_force, lagging): (Vec<_>, Vec<_>) =
            here.iter().partition(|node| self.is_in_force(node));
        let count = |nodes: &[&v1::Node]| u32::try_from(nodes.len()).unwrap_or(u32::MAX);
        for node in &here {
            self.tell(
                node,
                count(&in_force),
                count(&in_force).saturating_add(count(&lagging)),
            )?;
        }
        for found in Unconfined::of(client, in_force.iter().copied()).await? {
            self.output.line(&Step::Unconfined(found))?;
        }
        let names = |nodes: &[&v1::Node]| nodes.iter().map(|node| node.name.clone()).collect();
        self.output.line(&Step::Done {
            version: self.version,
            in_force: names(&in_force),
            lagging: names(&lagging),
            away: away.into_iter().map(|node| node.name).collect(),
        })?;
        if self
            .needed
            .map_or(lagging.is_empty(), |needed| in_force.len() >= needed)
        {
            return Ok(());
        }
        let reason = |node: &&v1::Node| match node.last_error.as_str() {
            "" => format!("{} (still at policy {})", node.name, node.policy_version),
            error => format!("{} ({error})", node.name),
        };
        let (version, nodes) = (self.version, lagging.iter().map(reason).collect());
        Err(match self.needed {
            Some(needed) => Failure::NoQuorum {
                version,
                needed,
                found: in_force.len(),
            },
            None => Failure::NotInForce { version, nodes },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_does_not_know_canaries_is_told_from_one_that_is_away() {
        let failure = knows_no_canaries(Status::unimplemented(""));
        assert!(matches!(failure, Failure::NoCanaries), "{failure}");
        let failure = knows_no_canaries(Status::unavailable("gone"));
        assert!(failure.to_string().contains("gone"), "{failure}");
    }

    #[test]
    fn versions_that_are_used_up_are_said_to_be() {
        let status = |highest_policy_version, policy_version| v1::GetStatusResponse {
            highest_policy_version,
            policy_version,
            ..v1::GetStatusResponse::default()
        };
        assert_eq!(next_version(&status(7, 3), false).unwrap(), 8);
        assert_eq!(
            next_version(&status(0, u64::MAX - 1), false).unwrap(),
            u64::MAX
        );
        let ahead = |policy_version| v1::Node {
            policy_version,
            ..v1::Node::default()
        };
        let nodes_ahead = v1::GetStatusResponse {
            nodes: [7, 12, u64::MAX].map(ahead).into(),
            ..status(7, 3)
        };
        assert!(next_version(&nodes_ahead, false).is_err());
        assert_eq!(next_version(&nodes_ahead, true).unwrap(), 13);
        for used_up in [status(u64::MAX, 3), status(3, u64::MAX)] {
            let failure = next_version(&used_up, false).unwrap_err();
            assert!(
                failure.to_string().contains("above 18446744073709551615"),
                "{failure}"
            );
        }
    }
}
