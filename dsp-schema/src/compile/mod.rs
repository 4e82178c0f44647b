// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compiles a model to a policy image. The output depends only on the model and the [`CompileInput`].

pub mod image;
mod tables;

pub use tables::CompileInput;

use crate::model::Dsp;
use image::{NetworkSettings, WriteError};
use tables::contents;

/// Why a policy cannot be compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// Versions start at 1.
    #[error("invalid policy version 0; versions start at 1")]
    VersionZero,
    /// The image cannot be written.
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// The image of a policy, ready to be signed.
pub fn compile(dsp: &Dsp, input: &CompileInput) -> Result<Vec<u8>, CompileError> {
    if input.version == 0 {
        return Err(CompileError::VersionZero);
    }
    let (contents, extensions) = contents(dsp, input);
    let network = NetworkSettings {
        encrypt_all: dsp.encrypt_all,
        perimeter: dsp.perimeter,
    };
    Ok(contents.write_all(&extensions, network)?)
}
