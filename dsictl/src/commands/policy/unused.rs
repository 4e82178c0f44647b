// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy unused`: lists the rules of the active policy that have decided nothing in a period.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::Path,
    time::Duration,
};

use clap::Args;
use dsi_advisor::policy::NamedPolicy;
use dsi_advisor::{
    flows::gaps::Gaps,
    unused::{RuleUsage, UnusedReport},
};
use dsi_api::v1;
use dsp_schema::Policy;
use tonic::Code;

use super::live;
use crate::{
    client::{
        policies::{fetch_former, fetch_from, list, status},
        session::{Client, Session},
    },
    failure::Failure,
    load_policy,
    output::{Output, Report},
};

/// Nodes report a rule that stays in use about every three minutes, so `policy unused` would miss the rule in a shorter
/// period.
const SHORTEST_PERIOD: Duration = Duration::from_secs(5 * 60);

/// `dsictl policy unused`
#[derive(Debug, Args)]
pub struct PolicyUnused {
    /// How long a rule must have been idle
    #[arg(long = "for", value_name = "TIME", default_value = "30d", value_parser = period)]
    pub period: Duration,
}

fn period(text: &str) -> Result<Duration, &'static str> {
    let period = humantime::parse_duration(text).ok();
    (period.filter(|period| !period.is_zero())).ok_or("expected a duration such as 12h or 30d")
}

impl Report for UnusedReport {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.write_text(out)
    }
}

/// `dsictl policy unused`
pub fn unused(arguments: &PolicyUnused, profile: &Path, output: &Output) -> Result<(), Failure> {
    if arguments.period < SHORTEST_PERIOD {
        output.note("nodes report a rule that stays in use only about every three minutes, so such a short period may miss it");
    }
    let since_ms = live::ago_ms(arguments.period);
    let session = Session::open(profile)?;
    let report =
        session.with_leader(async |mut client| find(&session, &mut client, since_ms).await)?;
    output.report(&report)?;
    if !report.is_empty() {
        output.note(
            "an idle rule may still be needed: by a program that has not restarted, an idle connection, a rare job or \
             a failover; an idle deny may be doing its job",
        );
    }
    Ok(())
}

async fn find(
    session: &Session,
    client: &mut Client,
    since_ms: i64,
) -> Result<UnusedReport, Failure> {
    let version = status(client).await?.policy_version;
    let (info, active) = fetch_from(session, client, Some(version).filter(|it| *it > 0)).await?;
    let active = load_policy::signed(active)?;
    let (usage, gaps) = usage(session, client, (&info, &active), since_ms).await?;
    Ok(usage.report(since_ms, gaps))
}

/// The uses of the active policy's rules since a time, and what is missing from them.
pub async fn usage<'p>(
    session: &Session,
    client: &mut Client,
    (info, active): (&v1::PolicyInfo, &'p NamedPolicy),
    since_ms: i64,
) -> Result<(RuleUsage<'p>, Gaps), Failure> {
    let request = v1::ListRuleUsesRequest {
        since_unix_ms: since_ms,
    };
    let answer = session.flows().list_rule_uses(request).await;
    let answer = answer
        .map_err(Failure::server("reading the uses of rules"))?
        .into_inner();
    let mut uses: BTreeMap<u64, BTreeMap<u32, i64>> = BTreeMap::new();
    for used in &answer.uses {
        uses.entry(used.policy_version)
            .or_default()
            .insert(used.rule, used.last_unix_ms);
    }
    let mut usage = RuleUsage::new(active, info.applied_unix_ms);
    let numbers = uses.remove(&info.version).unwrap_or_default();
    usage.add_uses(info.version, Some(active.policy.model()), &numbers);

    // Walks back through the policy history to the version that was active when the examined period began.
    let mut reached_ms = info.applied_unix_ms;
    for earlier in list(client).await? {
        if reached_ms <= since_ms {
            break;
        }
        if earlier.version >= info.version || earlier.unused {
            continue;
        }
        let document = document(session, client, earlier.version).await?;
        usage.add_predecessor(document.as_ref(), earlier.applied_unix_ms);
        if let Some(numbers) = uses.remove(&earlier.version) {
            usage.add_uses(earlier.version, document.as_ref(), &numbers);
        }
        reached_ms = earlier.applied_unix_ms;
    }
    // Adds the rule uses under other policy versions: those of canaries, and of nodes that lag behind.
    for (version, numbers) in uses {
        let document = document(session, client, version).await?;
        usage.add_uses(version, document.as_ref(), &numbers);
    }
    let gaps = Gaps::new(since_ms, answer.complete_since_unix_ms, &answer.losses);
    Ok((usage, gaps))
}

/// The parsed document of a policy version; `None` if the server no longer has it, or this release cannot verify or
/// parse it.
async fn document(
    session: &Session,
    client: &mut Client,
    version: u64,
) -> Result<Option<Policy>, Failure> {
    match fetch_former(session, client, Some(version)).await {
        Ok((_, policy)) => Ok(crate::load_policy::model(policy.bundle())),
        Err(Failure::Server { action, status }) if status.code() != Code::NotFound => {
            Err(Failure::Server { action, status })
        }
        Err(_) => Ok(None),
    }
}
