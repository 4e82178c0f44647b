// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy retention`: shows or sets how many policy versions the servers keep.

use std::{
    io::{self, Write},
    path::Path,
};

use clap::Args;
use dsi_api::MIN_KEPT;
use dsi_api::v1;
use serde::Serialize;

use crate::{
    client::session::Session,
    failure::Failure,
    output::{Output, Report},
};

/// `dsictl policy retention`
#[derive(Debug, Args)]
pub struct PolicyRetention {
    /// Keep only the newest N versions (at least 10), and permanently delete older ones, now and after each apply
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(i64::from(MIN_KEPT)..))]
    pub keep: Option<u32>,
    /// Keep all versions from now on, as a new cluster does
    #[arg(long, conflicts_with = "keep")]
    pub keep_all: bool,
}

#[derive(Serialize)]
struct Retention {
    /// The number of policy versions that the servers keep; null for all.
    keep: Option<u32>,
}

impl Report for Retention {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        match self.keep {
            Some(keep) => writeln!(out, "the servers keep the newest {keep} policy versions"),
            None => writeln!(out, "the servers keep all policy versions"),
        }
    }
}

/// `dsictl policy retention`
pub fn retention(
    arguments: &PolicyRetention,
    profile: &Path,
    output: &Output,
) -> Result<(), Failure> {
    let keep = Session::open(profile)?.with_leader(async |mut client| {
        if let Some(keep) = arguments.keep.or(arguments.keep_all.then_some(0)) {
            let answer = client.set_retention(v1::SetRetentionRequest { keep }).await;
            answer.map_err(Failure::server("setting the retention"))?;
            return Ok(keep);
        }
        let answer = client
            .list_policies(v1::ListPoliciesRequest {
                before: 0,
                limit: 1,
            })
            .await;
        Ok(answer
            .map_err(Failure::server("fetching the retention"))?
            .into_inner()
            .keep)
    })?;
    output.report(&Retention {
        keep: Some(keep).filter(|keep| *keep > 0),
    })
}
