// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compiles a model to a policy image. The output depends only on the model and the [`CompileInput`].

mod accounts;
mod broad;
mod files;
mod hosts;
pub mod image;
mod protocols;
mod tables;

pub use tables::CompileInput;

use crate::check::Sides;
use crate::policy::Policy;
use dsi_engine::image::header;
use dsi_engine::text::escape_unprintable;
use image::WriteError;

/// Why a policy cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// The requested policy version is 0, but versions start at 1.
    #[error("invalid policy version 0; versions start at 1")]
    VersionZero,
    /// The image would exceed a limit.
    #[error("{place}: {limit}")]
    Limit {
        /// The line of the rule to change, with its file if that is included.
        place: String,
        /// The limit, and what to change.
        limit: WriteError,
    },
}

/// A stored image under another policy version. Signing that, and not a new compilation, restores exactly what was in force.
pub fn with_version(image: &[u8], version: u64) -> Vec<u8> {
    let mut image = image.to_vec();
    if let Some(field) = image.get_mut(header::VERSION..header::CLUSTER) {
        field.copy_from_slice(&version.to_le_bytes());
    }
    image
}

impl Policy {
    /// The image of the policy, ready to be signed.
    pub fn compile(&self, input: &CompileInput) -> Result<Vec<u8>, CompileError> {
        match input.version {
            0 => Err(CompileError::VersionZero),
            _ => self.image(input),
        }
    }

    /// The image of a boot policy. It has version 0, which only a kernel without a policy accepts.
    pub fn compile_for_boot(&self, cluster_uuid: [u8; 16]) -> Result<Vec<u8>, CompileError> {
        self.image(&CompileInput {
            cluster_uuid,
            version: 0,
        })
    }

    fn image(&self, input: &CompileInput) -> Result<Vec<u8>, CompileError> {
        let sides = Sides::of(self);
        let mut draft = tables::draft(self, &sides, input);
        let (outsides, broad) = protocols::entries(self, &sides);
        draft.outsides.extend(outsides);
        draft.broad.extend(broad);
        draft.files = files::entries(self);
        draft.hosts = hosts::grants(self);
        draft.resolvers = hosts::resolvers(self);
        draft.accounts = self.account_ranges().collect();
        draft.accounts.sort_by_key(|it| it.first_zone);
        draft.reserved_ports = accounts::reserved_ports(self, &sides);
        draft.write().map_err(|limit| self.exceeds(limit))
    }

    /// Locates an error at the rule that contributes most to it.
    fn exceeds(&self, limit: WriteError) -> CompileError {
        let rule = match limit {
            WriteError::TooLarge { .. } => self.rules.iter().max_by_key(|rule| rule.weight()),
            WriteError::Crowded { rule, .. } => self.rule(rule),
        };
        let line = rule.map_or(0, |rule| rule.line);
        let place = match rule.and_then(|rule| self.part(rule)) {
            Some(part) => format!("line {line} of {}", escape_unprintable(&part.name)),
            None => format!("line {line}"),
        };
        CompileError::Limit { place, limit }
    }
}
