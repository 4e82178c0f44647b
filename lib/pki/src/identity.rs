//! The identity in a certificate: a cluster and a role, encoded as a `dsi://` URI.

use std::fmt;
use std::str::FromStr;

use uuid::Uuid;
use x509_parser::prelude::GeneralName;

use crate::certificate::parse;
use crate::error::PkiError;
use crate::name::{NameError, check_name};

/// The host name in an arbiter's certificate. Only servers accept this name, so an arbiter cannot impersonate a
/// server at any address.
pub const ARBITER_HOST: &str = "arbiter.dsi.invalid";

/// The role of a certificate's holder in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// A security server, which serves managers and administrators.
    Server {
        /// The server's name in the cluster.
        name: String,
    },
    /// An arbiter, which votes with the servers and stores only data that it cannot decrypt.
    Arbiter {
        /// The arbiter's name in the cluster.
        name: String,
    },
    /// The manager of one node.
    Manager {
        /// The node's id.
        snid: u32,
    },
    /// A person who operates the cluster.
    Administrator {
        /// The person's name.
        name: String,
    },
}

/// The identity that a verified certificate gives its holder.
///
/// # Invariants
///
/// Made from a certificate only by [`Identity::of_certificate`]. The TLS handshake has already checked the
/// certificate's chain and validity period.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The cluster that the certificate's holder belongs to.
    pub cluster: Uuid,
    /// The holder's role in the cluster.
    pub role: Role,
}

impl Identity {
    /// Reads the identity out of a certificate.
    pub fn of_certificate(der: &[u8]) -> Result<Self, PkiError> {
        let certificate = parse(der)?;
        let names = certificate
            .subject_alternative_name()
            .map_err(|_| PkiError::Identity("its subject alternative names cannot be read"))?
            .ok_or(PkiError::Identity("it has no subject alternative name"))?;
        let mut found = None;
        for name in &names.value.general_names {
            if let GeneralName::URI(uri) = name
                && uri.starts_with("dsi:")
                && found.replace(uri.parse()?).is_some()
            {
                return Err(PkiError::Identity("it has more than one dsi: URI"));
            }
        }
        found.ok_or(PkiError::Identity("it has no dsi: URI"))
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = self.cluster;
        match &self.role {
            Role::Server { name } => write!(f, "dsi://{cluster}/server/{name}"),
            Role::Arbiter { name } => write!(f, "dsi://{cluster}/arbiter/{name}"),
            Role::Manager { snid } => write!(f, "dsi://{cluster}/node/{snid}"),
            Role::Administrator { name } => write!(f, "dsi://{cluster}/admin/{name}"),
        }
    }
}

impl FromStr for Identity {
    type Err = PkiError;

    fn from_str(uri: &str) -> Result<Self, PkiError> {
        let fault = || PkiError::Identity("its dsi: URI is not dsi://<cluster>/<role>/<who>");
        let mut parts = uri.strip_prefix("dsi://").ok_or_else(fault)?.split('/');
        let (Some(cluster), Some(role), Some(who), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(fault());
        };
        let cluster = Uuid::try_parse(cluster).map_err(|_| fault())?;
        let role = match role {
            "server" => Role::Server {
                name: checked(who)?,
            },
            "arbiter" => Role::Arbiter {
                name: checked(who)?,
            },
            "admin" => Role::Administrator {
                name: checked(who)?,
            },
            "node" => match who.parse::<u32>() {
                Ok(snid @ 1..=65_535) if snid.to_string() == who => Role::Manager { snid },
                _ => return Err(fault()),
            },
            _ => return Err(fault()),
        };
        Ok(Self { cluster, role })
    }
}

fn checked(name: &str) -> Result<String, NameError> {
    check_name(name)?;
    Ok(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_uris_are_identities() {
        let uuid = "6f9619ff-8b86-d011-b42d-00cf4fc964ff";
        for good in [
            format!("dsi://{uuid}/node/7"),
            format!("dsi://{uuid}/admin/a.b-c"),
            format!("dsi://{uuid}/server/s"),
            format!("dsi://{uuid}/arbiter/w"),
        ] {
            assert_eq!(good.parse::<Identity>().unwrap().to_string(), good);
        }
        for bad in [
            "node/0",
            "node/65536",
            "node/07",
            "node/+7",
            "node/7/x",
            "node",
            "admin/",
            "admin/a%2fb",
            "root/x",
        ] {
            assert!(
                format!("dsi://{uuid}/{bad}").parse::<Identity>().is_err(),
                "{bad}"
            );
        }
        assert!(
            format!("https://{uuid}/node/7")
                .parse::<Identity>()
                .is_err()
        );
        assert!("dsi://x/node/7".parse::<Identity>().is_err());
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_an_identity_that_reads_back_or_an_error(tail in "[a-z]{4,6}/[a-z0-9./-]{0,20}") {
            let text = format!("dsi://6f9619ff-8b86-d011-b42d-00cf4fc964ff/{tail}");
            if let Ok(identity) = text.parse::<Identity>() {
                proptest::prop_assert_eq!(identity.to_string(), text);
            }
        }
    }
}
