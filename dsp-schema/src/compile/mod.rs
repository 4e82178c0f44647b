// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compiles a model to a policy image. The output depends only on the model and the [`CompileInput`].

mod hosts;
pub mod image;
mod protocols;
mod tables;

pub use tables::CompileInput;

use crate::policy::{Dsp, Files, View};
use dsi_engine::image::ConditionEntry;
use image::WriteError;

/// Why a policy cannot be compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// The requested policy version is 0, but versions start at 1.
    #[error("invalid policy version 0; versions start at 1")]
    VersionZero,
    /// The image cannot be written.
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// The image of a policy without file rules and protocols, ready to be signed.
pub fn compile(dsp: &Dsp, input: &CompileInput) -> Result<Vec<u8>, CompileError> {
    versioned(View::of(dsp), &Files::default(), input)
}

/// The image of a boot policy without file rules and protocols. It has version 0, which only a kernel without a policy
/// accepts.
pub fn compile_for_boot(dsp: &Dsp, cluster_uuid: [u8; 16]) -> Result<Vec<u8>, CompileError> {
    for_boot(View::of(dsp), &Files::default(), cluster_uuid)
}

pub(crate) fn versioned(
    dsp: View<'_>,
    files: &Files,
    input: &CompileInput,
) -> Result<Vec<u8>, CompileError> {
    if input.version == 0 {
        return Err(CompileError::VersionZero);
    }
    write(dsp, files, input)
}

pub(crate) fn for_boot(
    dsp: View<'_>,
    files: &Files,
    cluster_uuid: [u8; 16],
) -> Result<Vec<u8>, CompileError> {
    let input = CompileInput {
        cluster_uuid,
        version: 0,
    };
    write(dsp, files, &input)
}

fn write(dsp: View<'_>, files: &Files, input: &CompileInput) -> Result<Vec<u8>, CompileError> {
    let mut draft = tables::draft(dsp, input);
    draft.outsides.extend(protocols::entries(dsp));
    draft.rules += files.rules.len() as u32;
    let conditional = files.rules.iter().filter(|it| !it.condition.is_none());
    let conditions = conditional.map(|it| ConditionEntry::of(it.id, &it.condition));
    draft.conditions.extend(conditions);
    let limits = dsp.scopes.iter().flat_map(|(id, it)| it.node_limits(*id));
    draft.limits = limits.collect();
    draft.files = files.entries();
    draft.hosts = hosts::grants(dsp);
    draft.resolvers = hosts::resolvers(dsp);
    Ok(draft.write()?)
}
