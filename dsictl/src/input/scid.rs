// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A ScID on the command line: a number, or a name that a policy gives.

use std::{fmt, path::Path, str::FromStr};

use dsi_engine::{ScId, XattrError, xattr};

use super::policy_file;
use crate::failure::Failure;

/// A ScID as it was given on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScidArgument {
    Number(ScId),
    Name(String),
}

/// The error for an argument that is neither a valid ScID nor a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}; expected a ScID up to 4294967294, or a zone name from the policy")]
pub struct NotAScid(XattrError);

impl FromStr for ScidArgument {
    type Err = NotAScid;

    fn from_str(text: &str) -> Result<Self, NotAScid> {
        if text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
            return Ok(Self::Name(text.to_owned()));
        }
        xattr::parse(text.as_bytes())
            .map(Self::Number)
            .map_err(NotAScid)
    }
}

impl fmt::Display for ScidArgument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(scid) => write!(f, "{}", scid.0),
            Self::Name(name) => f.write_str(name),
        }
    }
}

impl ScidArgument {
    /// The ScID. A name is looked up in the policy.
    pub fn resolve(&self, policy: Option<&Path>) -> Result<ScId, Failure> {
        match (self, policy) {
            (Self::Number(scid), _) => Ok(*scid),
            (Self::Name(name), None) if name == "default" => Ok(ScId::DEFAULT),
            (Self::Name(name), None) => Err(Failure::NameWithoutPolicy { name: name.clone() }),
            (Self::Name(name), Some(file)) => {
                let document = policy_file::parse_file(file)?;
                let names = document.names();
                // No process or file belongs to a class, only to one of its accounts.
                let zone = names.find(name).filter(|it| names.class(it.0).is_none());
                let zones = document.contexts.iter().filter(|it| it.scid == it.last);
                let known = zones.map(|it| match names.class(it.scid.0) {
                    Some(_) => format!("{}/UID", it.name),
                    None => it.name.clone(),
                });
                zone.ok_or_else(|| Failure::UnknownName {
                    name: name.clone(),
                    policy: file.to_owned(),
                    known: known.collect(),
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_names_are_told_apart() {
        assert_eq!("10".parse(), Ok(ScidArgument::Number(ScId(10))));
        assert_eq!(
            "phone-mania".parse(),
            Ok(ScidArgument::Name("phone-mania".to_owned()))
        );
        for nonsense in ["", "010", "+1", "1 ", "4294967295", "99999999999"] {
            assert!(nonsense.parse::<ScidArgument>().is_err(), "{nonsense:?}");
        }
    }
}
