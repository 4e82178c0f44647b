//! Applies a large policy repeatedly with a few changed rules, and measures how soon the managers have it.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Instant;

use dsi_api::v1::admin_client::AdminClient;
use dsi_api::v1::{ApplyPolicyRequest, GetPolicyRequest, GetStatusRequest, PolicyBundle};
use dsi_bundle::delta;
use dsi_bundle::signature::{self, Signer};
use dsi_transport::profile::Profile;
use dsp_schema::CompileInput;
use tonic::transport::Channel;

use super::{CHANGED, Failure};

/// The first zone's ScID.
const FIRST: u32 = 1000;

/// The seconds from an administrator's request to each stage of a rollout.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reached {
    /// Seconds from the request until the policy is checked and stored.
    pub stored: f64,
    /// Seconds from the request until half of the managers have verified the policy. The server learns of this later.
    pub delivered: f64,
    /// Seconds from the request until the server reports that half of the managers enforce the policy.
    pub half: f64,
    /// Seconds from the request until 99 % of the managers enforce the policy.
    pub most: f64,
    /// Seconds from the request until all managers enforce the policy.
    pub all: f64,
}

/// The administrator who signs and applies the policies.
pub struct Author {
    admin: AdminClient<Channel>,
    signer: Signer,
    cluster: [u8; 16],
    rules: u32,
}

impl Author {
    /// Connects as the cluster's first administrator. Each policy will have `rules` rules.
    pub async fn new(profile: &Profile, directory: &Path, rules: u32) -> Result<Self, Failure> {
        let key = std::fs::read_to_string(directory.join("signer.key"))?;
        let anchor = std::fs::read(directory.join("anchor.der"))?;
        Ok(Self {
            admin: AdminClient::new(profile.connect().await?).max_decoding_message_size(usize::MAX),
            signer: signature::load_signer(&key, &anchor)?,
            cluster: *profile.cluster.uuid.as_bytes(),
            rules,
        })
    }

    /// The active policy, if there is one and it has the expected number of rules.
    pub async fn in_force(&mut self) -> Result<Option<PolicyBundle>, Failure> {
        match self.admin.get_policy(GetPolicyRequest { version: 0 }).await {
            Ok(answer) => {
                let answer = answer.into_inner();
                let rules = answer.info.map_or(0, |info| info.rules);
                Ok(answer.policy.filter(|_| rules == self.rules))
            }
            Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
            Err(status) => Err(status.into()),
        }
    }

    /// Compiles and signs a document as policy `version`, and returns the request that applies it.
    pub fn request(&self, version: u64, source: String) -> Result<ApplyPolicyRequest, Failure> {
        let input = CompileInput {
            cluster_uuid: self.cluster,
            version,
        };
        let parsed = dsp_schema::Policy::parse("policy.xml", source.as_bytes());
        let parsed = parsed.map_err(|faults| dsp_schema::diagnostics::render(&faults, false))?;
        let image = parsed.compile(&input)?;
        let signature = signature::sign_detached(&self.signer, &image)?;
        Ok(ApplyPolicyRequest {
            policy: Some(PolicyBundle {
                version,
                image,
                source: source.into_bytes(),
                signature,
            }),
            wait: true,
            ..ApplyPolicyRequest::default()
        })
    }

    /// Turns a request into a delta where possible, as `dsictl` does.
    pub async fn shortened(&mut self, request: ApplyPolicyRequest) -> ApplyPolicyRequest {
        let shortened = delta::shortened(&mut self.admin, &request).await;
        shortened.unwrap_or(request)
    }

    /// Applies the cluster's first policy, or the first with a different number of rules, while no manager is
    /// connected.
    pub async fn apply_first(&mut self) -> Result<(), Failure> {
        let status = self
            .admin
            .get_status(GetStatusRequest { node_limit: 1 })
            .await?;
        let version = status.into_inner().highest_policy_version + 1;
        let mut request = self.request(version, document(self.rules, version))?;
        // This policy fails the lockout check, as it blocks the administrators' ports. Later policies pass, because
        // they block no further port.
        request.force = true;
        self.apply(request, 0).await?;
        Ok(())
    }

    /// Applies a policy, and waits until all managers enforce it. Fails unless the server expects `managers` managers.
    pub async fn apply(
        &mut self,
        request: ApplyPolicyRequest,
        managers: u32,
    ) -> Result<Reached, Failure> {
        let begun = Instant::now();
        let mut updates = self.admin.apply_policy(request).await?.into_inner();
        let mut reached = Reached::default();
        while let Some(progress) = updates.message().await? {
            let now = begun.elapsed().as_secs_f64();
            if progress.expected != managers {
                let expected = progress.expected;
                return Err(format!("{expected} of {managers} managers are connected").into());
            }
            if reached.stored == 0.0 {
                reached.stored = now;
            }
            if reached.half == 0.0 && 2 * progress.enforcing >= managers {
                reached.half = now;
            }
            if reached.most == 0.0 && 100 * progress.enforcing >= 99 * managers {
                reached.most = now;
            }
            if progress.enforcing == managers {
                reached.all = now;
                return Ok(reached);
            }
        }
        Err("not all managers enforce the policy".into())
    }
}

/// A policy with `rules` pairs of zones that may communicate. In every second version, a few rules spread over the
/// document grant one more permission.
pub fn document(rules: u32, version: u64) -> String {
    let zones = rules.isqrt() + 1;
    let mut text = format!(
        "<DSP xmlns=\"{}\" mode=\"enforcing\" encryption=\"optional\">\n<contexts>\n",
        dsp_schema::NAMESPACE
    );
    let mut line = |line: std::fmt::Arguments<'_>| {
        text.write_fmt(line).expect("memory is all that it takes");
        text.push('\n');
    };
    for zone in 0..zones {
        line(format_args!(
            "<context ScID=\"{}\" name=\"z{zone}\"/>",
            FIRST + zone
        ));
    }
    line(format_args!("</contexts>\n<rules>"));
    for n in 0..rules {
        let more = n % (rules / CHANGED).max(1) == 0 && version.is_multiple_of(2);
        line(format_args!(
            "<network_permission><source_ScID>{}</source_ScID><target_ScID>{}</target_ScID>\
             <grant>send{}</grant></network_permission>",
            FIRST + n % zones,
            FIRST + n / zones,
            if more { " connect" } else { "" }
        ));
    }
    line(format_args!("</rules>\n</DSP>"));
    text
}
