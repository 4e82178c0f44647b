//! The certificates of the nodes' managers. For each node, the newest certificate that was used supersedes all older
//! ones. So a copied key is useless once the node has renewed its certificate, and if two machines renew the same
//! certificate, one of them is detected.
//!
//! A certificate is recorded only when it is first used. So an issued certificate can safely be lost, and a server that
//! was restored from an old backup accepts newer certificates that it has no record of.

use dsi_pki::{Lifetime, PkiError, RootId};
use serde::{Deserialize, Serialize};

use super::{Change, Node, Outcome, Rejection, SnId, State};

/// A certificate that a node's manager has used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// SHA-256 of the certificate's public key.
    pub key: [u8; 32],
    /// When the certificate was issued, in seconds since 1970.
    pub made: i64,
    /// When the certificate expires, in seconds since 1970.
    pub ends: i64,
    /// The root of the issuing CA; none if the cluster's original CA issued the certificate.
    #[serde(default)]
    pub root: Option<RootId>,
}

impl Certificate {
    /// Extracts the key's hash, the validity period and the root from a certificate that the TLS handshake has
    /// verified.
    pub fn of(der: &[u8]) -> Result<Self, PkiError> {
        let Lifetime { made, ends, .. } = Lifetime::of_certificate(der)?;
        let key = dsi_pki::key_sha256(der)?;
        let root = (dsi_pki::split(der)?.len() > 1).then_some(RootId::of(der)?);
        Ok(Self {
            key,
            made,
            ends,
            root,
        })
    }

    /// When the certificate's renewal is overdue, in seconds since 1970: a quarter of its lifetime is left then.
    pub(crate) fn overdue(&self) -> i64 {
        self.ends - self.ends.saturating_sub(self.made) / 4
    }

    /// Whether the certificate has expired.
    pub(crate) fn has_ended(&self, now: i64) -> bool {
        self.ends <= now
    }

    /// The rejection for an expired certificate.
    pub(crate) fn ended(&self, name: &str) -> Rejection {
        Rejection::CertificateEnded {
            name: name.to_owned(),
            at: humantime::format_rfc3339_seconds(dsi_time::from_seconds(self.ends)).to_string(),
        }
    }
}

/// How a presented certificate relates to the one recorded for its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// The presented certificate is the one recorded for the node.
    Current,
    /// The certificate has not been used before, and becomes the node's current one on its first use.
    New,
}

impl State {
    /// Checks whether a node's manager may authenticate with a certificate.
    pub(crate) fn check_certificate(
        &self,
        snid: SnId,
        shown: &Certificate,
    ) -> Result<Shown, Rejection> {
        let node = self.nodes.get(&snid);
        match node.and_then(|node| node.certificate.as_ref()) {
            Some(known) if known == shown => Ok(Shown::Current),
            Some(known) if known.made >= shown.made => Err(Rejection::CertificateReplaced {
                name: node.map_or_else(String::new, |node| node.name.clone()),
            }),
            _ => Ok(Shown::New),
        }
    }

    /// Records that a node's manager has authenticated with a certificate.
    pub(super) fn use_certificate(
        &self,
        snid: SnId,
        shown: &Certificate,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let node = self.nodes.get(&snid);
        let changes = match (self.check_certificate(snid, shown)?, node) {
            (Shown::New, Some(node)) => vec![Change::PutNode(Node {
                certificate: Some(*shown),
                ..node.clone()
            })],
            _ => Vec::new(),
        };
        Ok((Outcome::Noted, changes))
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::state::{Cluster, Command, NodeSecret};

    fn token(again: bool) -> Command {
        Command::CreateToken {
            name: "munster".into(),
            snid: None,
            hash: [7; 32],
            expires_unix_ms: 100,
            created_by: "anna".into(),
            again,
            approval: false,
            demands: Default::default(),
            now_unix_ms: 0,
        }
    }

    fn join(address: &str, certificate: Option<Certificate>) -> Command {
        Command::Join {
            name: "munster".into(),
            hash: [7; 32],
            snid: 1,
            addresses: vec![address.parse().unwrap()],
            secret: NodeSecret::new([4; 16]),
            next_secret: NodeSecret::new([6; 16]),
            certificate,
            now_unix_ms: 1,
        }
    }

    fn state(certificate: Option<Certificate>) -> State {
        let mut state = State::new(Cluster {
            name: "t".into(),
            uuid: Uuid::from_u128(1),
            anchor_der: vec![],
        });
        let refused = run(&mut state, &token(true)).unwrap_err();
        assert!(matches!(refused, Rejection::NoSuchNode { .. }));
        run(&mut state, &token(false)).unwrap();
        run(&mut state, &join("192.0.2.1", certificate)).unwrap();
        state
    }

    fn run(state: &mut State, command: &Command) -> Result<(), Rejection> {
        let (_, changes) = state.decide(command)?;
        changes.into_iter().for_each(|change| state.absorb(change));
        Ok(())
    }

    fn made(at: i64, key: u8) -> Certificate {
        Certificate {
            root: None,
            key: [key; 32],
            made: at,
            ends: at + 100,
        }
    }

    fn come(state: &mut State, certificate: Certificate) -> Result<(), Rejection> {
        let command = Command::UseCertificate {
            snid: 1,
            certificate,
        };
        run(state, &command)
    }

    #[test]
    fn newest_used_certificate_supersedes_older_ones() {
        let mut state = state(Some(made(10, 1)));
        come(&mut state, made(10, 1)).unwrap();
        come(&mut state, made(20, 2)).unwrap();
        for old in [made(10, 1), made(19, 3), made(20, 3)] {
            let refused = come(&mut state, old).unwrap_err();
            assert!(matches!(refused, Rejection::CertificateReplaced { .. }));
        }
        assert_eq!(state.check_certificate(1, &made(20, 2)), Ok(Shown::Current));
        assert_eq!(state.check_certificate(1, &made(21, 4)), Ok(Shown::New));
    }

    #[test]
    fn node_without_a_recorded_certificate_has_its_first_one_accepted() {
        let mut before = serde_json::to_value(&state(Some(made(10, 1))).nodes()[&1]).unwrap();
        before.as_object_mut().unwrap().remove("certificate");
        let node: Node = serde_json::from_value(before).unwrap();
        assert_eq!(node.certificate, None);
        let mut state = state(None);
        come(&mut state, made(10, 1)).unwrap();
        come(&mut state, made(9, 2)).unwrap_err();
        come(&mut state, made(10, 1)).unwrap();
    }

    #[test]
    fn re_enrolled_member_keeps_everything_but_its_certificates() {
        let mut state = state(Some(made(10, 1)));
        let refused = run(&mut state, &token(false)).unwrap_err();
        assert!(matches!(refused, Rejection::NameTaken { snid: 1, .. }));
        run(&mut state, &token(true)).unwrap();
        // Meanwhile, the node's former private key was used to renew its certificate.
        come(&mut state, made(30, 2)).unwrap();
        let before = state.nodes()[&1].clone();
        let late = run(&mut state, &join("192.0.2.2", Some(made(30, 3))));
        assert_eq!(late, Err(Rejection::NodesChanged));
        run(&mut state, &join("192.0.2.2", Some(made(31, 3)))).unwrap();
        let after = Node {
            certificate: Some(made(31, 3)),
            ..before
        };
        assert_eq!(state.nodes()[&1], after);
        come(&mut state, made(30, 2)).unwrap_err();
        let again = run(&mut state, &join("192.0.2.2", Some(made(32, 3)))).unwrap_err();
        assert!(matches!(again, Rejection::TokenSpent { .. }));
    }

    #[test]
    fn certificate_is_overdue_in_the_last_quarter_of_its_life() {
        let certificate = made(100, 1);
        assert_eq!(certificate.overdue(), 175);
        assert!(!certificate.has_ended(199) && certificate.has_ended(200));
        let ended = certificate.ended("munster").to_string();
        assert!(ended.contains("1970-01-01T00:03:20Z"), "{ended}");
    }
}
