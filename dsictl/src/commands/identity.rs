// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl identity`: shows and rotates the roots of the zones' SPIFFE identities.

use std::{
    convert::Infallible,
    io::{self, Write},
    path::Path,
};

use clap::{Args, Subcommand, ValueEnum};
use dsi_advisor::{lockout::Warning, time};
use dsi_api::v1;
use dsi_engine::Image;
use dsi_pki::{PkiError, zone};
use dsp_schema::analysis::Compiled;
use dsp_schema::analysis::identities::{self, MAX_ZONES};
use serde::Serialize;

use crate::{
    client::session::Session,
    failure::Failure,
    output::{Output, Report, table},
};

/// `dsictl identity`
#[derive(Debug, Subcommand)]
pub enum IdentityCommand {
    /// List the zones that have an identity, with their SPIFFE IDs and roots
    #[command(
        visible_alias = "ls",
        after_help = "Examples:\n  dsictl identity list\n  dsictl --json identity list | jq -r '.identities[].spiffe_id'"
    )]
    List,
    /// Print what a verifier outside the cluster needs to trust a zone
    ///
    /// Programs in zones get this from the Workload API. Other verifiers must fetch it again after a rotation, and after
    /// a node has been quarantined or removed or has stopped hosting the zone.
    #[command(
        after_help = "Examples:\n  dsictl identity bundle web > web.pem\n  dsictl identity bundle web --format crl > web.crl\n  dsictl identity bundle web --format jwks > web.jwks"
    )]
    Bundle(Bundle),
    /// Replace the roots and token keys of zones
    ///
    /// The command returns once the rotation has started. The servers distribute the new root, then issue under it, and
    /// then drop the old one, which takes three hours by default. A zone in the step `trusting` continues its rotation. If
    /// one is in the step `issuing`, the command fails without --now. This needs the role security-officer.
    #[command(
        after_help = "Examples:\n  dsictl identity rotate\n  dsictl identity rotate web db\n  dsictl identity rotate web --now"
    )]
    Rotate(Rotate),
}

/// `dsictl identity bundle`
#[derive(Debug, Args)]
pub struct Bundle {
    /// The zone's name or ScID
    pub zone: String,
    /// What to print. With --json, all three are printed
    #[arg(long, value_enum, default_value = "roots")]
    pub format: Format,
}

/// A part of a bundle.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Format {
    /// The root certificates, as PEM
    Roots,
    /// The CRLs that list the withdrawn CAs of nodes, as PEM
    Crl,
    /// The public token keys, as a JWK Set
    Jwks,
}

/// `dsictl identity rotate`
#[derive(Debug, Args)]
pub struct Rotate {
    /// The zones' names or ScIDs. Default: all zones
    #[arg(value_name = "ZONE")]
    pub zones: Vec<String>,
    /// Drop the old roots at once. Existing certificates and tokens stop verifying, and an offline node gets new ones
    /// only when it reconnects
    #[arg(long)]
    pub now: bool,
}

/// Runs a `dsictl identity` command.
pub fn run(command: IdentityCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    session.with_leader(async |_| {
        let all = list(&session).await?;
        match command {
            IdentityCommand::List => output.report(&Listing::of(all.iter())?),
            IdentityCommand::Bundle(Bundle { zone, format }) => {
                output.report(&Trust::of(find(&all, &zone)?, format))
            }
            IdentityCommand::Rotate(Rotate { zones, now }) => {
                let scids = zones.iter().map(|zone| Ok(find(&all, zone)?.domain.scid));
                let scids = scids.collect::<Result<Vec<_>, Failure>>()?;
                let request = v1::RotateIdentitiesRequest {
                    scids: scids.clone(),
                    now,
                };
                let answer = session.identities().rotate_identities(request).await;
                answer.map_err(Failure::server("rotating the identities"))?;
                output.note(match now {
                    true => "the roots and token keys are replaced",
                    false => "the rotation has started; `dsictl identity list` shows its progress",
                });
                let mut all = list(&session).await?;
                all.retain(|it| scids.is_empty() || scids.contains(&it.domain.scid));
                output.report(&Listing::of(all.iter())?)
            }
        }
    })
}

/// Warns of a policy that gives more zones an identity than the servers support.
pub fn limit_warning(policy: &Compiled) -> Option<Warning> {
    let named = policy.model().named_zones();
    if named.len() <= MAX_ZONES {
        return None;
    }
    let image = Image::validate(policy.image()).ok()?;
    let Ok(zones) = identities::eligible(&image, time::now(), || Ok::<_, Infallible>(named));
    (zones.len() > MAX_ZONES).then(|| Warning {
        code: "too-many-identities",
        message: format!(
            "{} zones may ask for an identity, but only {MAX_ZONES} get one: first those that have one, then those with \
             the lowest ScIDs",
            zones.len()
        ),
        help: "deny it to zones that need none: <deny from=\"ZONE\" to=\"default\" unix=\"/run/dsi/workload.sock\"/>"
            .to_owned(),
    })
}

/// A zone's SPIFFE identity, as the server describes it.
struct Identity {
    zone: String,
    rotation: String,
    domain: v1::TrustDomain,
}

async fn list(session: &Session) -> Result<Vec<Identity>, Failure> {
    let request = v1::ListIdentitiesRequest {};
    let answer = session.identities().list_identities(request).await;
    let answer = answer.map_err(Failure::server("listing the identities"))?;
    let identity = |it: v1::ZoneIdentity| Identity {
        zone: it.zone,
        rotation: it.rotation,
        domain: it.domain.unwrap_or_default(),
    };
    let identities = answer.into_inner().identities.into_iter();
    Ok(identities.map(identity).collect())
}

fn find<'a>(all: &'a [Identity], zone: &str) -> Result<&'a Identity, Failure> {
    let is_named = |it: &&Identity| it.zone == zone || zone.parse() == Ok(it.domain.scid);
    let name = zone.to_owned();
    (all.iter().find(is_named)).ok_or(Failure::NoIdentity { name })
}

#[derive(Serialize)]
struct Listing<'a> {
    identities: Vec<Entry<'a>>,
}

#[derive(Serialize)]
struct Entry<'a> {
    zone: &'a str,
    scid: u32,
    spiffe_id: &'a str,
    trust_domain: &'a str,
    /// The zone's SPIFFE root certificates, the issuing root first.
    roots: Vec<Root>,
    /// The IDs of the zone's JWT keys, the signing key first.
    token_keys: Vec<&'a str>,
    /// The step of the zone's root rotation, if one is under way: `trusting` or `issuing`.
    rotation: Option<&'a str>,
}

#[derive(Serialize)]
struct Root {
    key_sha256: String,
    expires: String,
}

impl Root {
    fn of(der: &[u8]) -> Result<Self, PkiError> {
        let key = dsi_pki::key_sha256(der)?;
        Ok(Self {
            key_sha256: hex::encode(key),
            expires: time::moment_ms(dsi_pki::not_after(der)?.saturating_mul(1000)),
        })
    }
}

impl<'a> Listing<'a> {
    fn of(identities: impl Iterator<Item = &'a Identity>) -> Result<Self, Failure> {
        let entry = |it: &'a Identity| {
            let roots = it.domain.roots_der.iter().map(|der| Root::of(der));
            Ok(Entry {
                zone: &it.zone,
                scid: it.domain.scid,
                spiffe_id: &it.domain.spiffe_id,
                trust_domain: zone::trust_domain_of(&it.domain.spiffe_id).unwrap_or_default(),
                roots: roots.collect::<Result<_, _>>()?,
                token_keys: it.domain.token_keys.iter().map(|key| &*key.id).collect(),
                rotation: Some(&*it.rotation).filter(|step| !step.is_empty()),
            })
        };
        let identities: Result<_, PkiError> = identities.map(entry).collect();
        let identities = identities.map_err(|error| Failure::Protocol {
            detail: format!("a zone's root: {error}"),
        })?;
        Ok(Self { identities })
    }
}

impl Report for Listing<'_> {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.identities.is_empty() {
            return writeln!(out, "no zone has an identity");
        }
        let row = |it: &Entry<'_>| {
            let root = it.roots.first();
            vec![
                it.zone.to_owned(),
                it.scid.to_string(),
                it.spiffe_id.to_owned(),
                root.map_or_else(String::new, |root| format!("{:.16}", root.key_sha256)),
                root.map_or_else(String::new, |root| root.expires.clone()),
                it.rotation.unwrap_or("-").to_owned(),
            ]
        };
        let heads = ["ZONE", "SCID", "SPIFFE ID", "ROOT", "EXPIRES", "ROTATION"];
        let rows: Vec<_> = self.identities.iter().map(row).collect();
        table(out, &heads, &rows)
    }
}

/// A zone's SPIFFE trust bundle.
#[derive(Serialize)]
struct Trust<'a> {
    zone: &'a str,
    spiffe_id: &'a str,
    roots_pem: String,
    crls_pem: String,
    jwks: serde_json::Value,
    #[serde(skip)]
    format: Format,
}

impl<'a> Trust<'a> {
    fn of(Identity { zone, domain, .. }: &'a Identity, format: Format) -> Self {
        let keys = domain.token_keys.iter();
        let jwks = zone::jwks(keys.map(|key| (&*key.id, &*key.public_key)));
        Self {
            zone,
            spiffe_id: &domain.spiffe_id,
            roots_pem: dsi_pki::certificate_pem(&domain.roots_der.concat()),
            crls_pem: domain.crls_der.iter().map(|it| zone::crl_pem(it)).collect(),
            jwks: serde_json::from_str(&jwks).unwrap_or_default(),
            format,
        }
    }
}

impl Report for Trust<'_> {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        match self.format {
            Format::Roots => write!(out, "{}", self.roots_pem),
            Format::Crl => write!(out, "{}", self.crls_pem),
            Format::Jwks => writeln!(out, "{:#}", self.jwks),
        }
    }
}
