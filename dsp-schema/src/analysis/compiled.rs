// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A policy together with its image and the indexes that the analysis builds from it.

use super::claims::Claims;
use crate::compile::{CompileError, CompileInput};
use crate::policy::{self, Defaults, Names, ProcessFilter};
use dsi_engine::image::ImageError;
use dsi_engine::image::WorkloadEntry;
use dsi_engine::{Image, Policy, PolicyMeta, ScId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

/// The most combinations of a program path with a workload selector that has no path. Beyond this limit, a path is
/// combined only with the selectors that name it.
const MOST_COMBINATIONS: usize = 100_000;

/// Why a policy cannot be analysed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AnalysisError {
    /// The policy does not compile.
    #[error(transparent)]
    Compile(#[from] CompileError),
    /// The image is invalid.
    #[error("{0}")]
    Image(ImageError),
    /// The image was made from another document.
    #[error("the image was not compiled from this document")]
    OtherDocument,
}

/// A policy with its image, ready for analysis.
#[derive(Debug)]
pub struct Compiled {
    pub(super) model: policy::Policy,
    pub(super) names: Names,
    pub(super) image: Vec<u8>,
    pub(super) meta: PolicyMeta,
    pub(super) claims: Claims,
    /// The claims of the rules with `names`.
    pub(super) host_claims: Claims,
    /// Cache of [`Self::association_claims`].
    pub(super) association_claims: OnceLock<Claims>,
    pub(super) workloads: Workloads,
    pub(super) short_form: bool,
}

impl Compiled {
    /// Compiles a policy.
    pub fn of(model: policy::Policy) -> Result<Self, AnalysisError> {
        // Neither the cluster nor the version affects a decision.
        let input = CompileInput {
            cluster_uuid: [0; 16],
            version: 1,
        };
        let image = model.compile(&input)?;
        Self::of_signed(model, image)
    }

    /// Pairs a policy with the image that was compiled from it, as a server stores them.
    pub fn of_signed(model: policy::Policy, bytes: Vec<u8>) -> Result<Self, AnalysisError> {
        let image = Image::validate(&bytes).map_err(AnalysisError::Image)?;
        if *image.meta().source_sha256() != model.source_sha256
            || Defaults::of_image(&bytes) != model.defaults
        {
            return Err(AnalysisError::OtherDocument);
        }
        Ok(Self::about(model, &image, |_| true).holding(bytes))
    }

    /// Indexes only the image's claims among the zones that satisfy `zones`. The result does not hold the image's bytes
    /// yet.
    pub(super) fn about(
        model: policy::Policy,
        image: &Image<'_>,
        zones: impl Fn(ScId) -> bool,
    ) -> Self {
        Self {
            names: model.names(),
            short_form: model.uses_short_form(),
            model,
            image: Vec::new(),
            meta: image.meta(),
            host_claims: Claims::of_hosts(image, &zones),
            association_claims: OnceLock::new(),
            claims: Claims::of(image, zones),
            workloads: Workloads::of(image),
        }
    }

    pub(super) fn holding(self, image: Vec<u8>) -> Self {
        Self { image, ..self }
    }

    /// The zones that have `mode="permissive"`.
    pub fn permissive_zones(&self) -> BTreeSet<ScId> {
        let image = Image::from_validated(&self.image, self.meta);
        image.permissive_zones().collect()
    }

    /// Whether the policy may be applied only to a cluster that knows its pod networks.
    pub fn needs_pod_networks(&self) -> bool {
        Image::from_validated(&self.image, self.meta).needs_pod_networks()
    }

    /// Whether the policy uses the short form.
    pub const fn uses_short_form(&self) -> bool {
        self.short_form
    }

    /// The policy as it was written.
    pub const fn model(&self) -> &policy::Policy {
        &self.model
    }

    /// The names of the policy's zones, nodes and rules.
    pub fn names(&self) -> &Names {
        &self.names
    }

    /// The bytes of the compiled image.
    pub fn image(&self) -> &[u8] {
        &self.image
    }

    /// The view of the image that the kernel queries.
    pub fn policy(&self) -> Policy<'_> {
        Policy::from_validated(&self.image, &self.meta)
    }
}

/// An image's workload selectors with their zones, by program path. Selectors without a path are under the empty path.
#[derive(Clone, Debug)]
pub(super) struct Workloads(pub(super) BTreeMap<String, BTreeMap<ProcessFilter, ScId>>);

impl Workloads {
    pub(super) fn of(image: &Image<'_>) -> Self {
        let text = |text| String::from_utf8_lossy(image.text(text)).into_owned();
        let mut all = BTreeMap::from([(String::new(), BTreeMap::new())]);
        for e in image.selectors::<WorkloadEntry>() {
            let (name, user) = (text(e.name), e.user);
            let selectors = all.entry(text(e.path)).or_default();
            selectors.insert(ProcessFilter { name, user }, e.zone);
        }
        Self(all)
    }

    /// The unit, cgroup and user conditions of the workload selectors that can apply to the program at `path`.
    pub(super) fn conditions(&self, path: &str) -> Vec<&ProcessFilter> {
        let general = self.0.get("").map_or(0, BTreeMap::len);
        let combined = general * self.0.len() <= MOST_COMBINATIONS;
        let paths = [path].into_iter().chain(combined.then_some(""));
        let selectors = paths.filter_map(|path| self.0.get(path)).flatten();
        let conditions: BTreeSet<&ProcessFilter> = selectors.map(|(whose, _)| whose).collect();
        conditions.into_iter().filter(|c| !c.is_any()).collect()
    }
}
