// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What a policy means where its text is silent.

use dsi_engine::files::FileMode;
use dsi_engine::image::{MAGIC_SAFE_DEFAULTS, header};

/// The defaults with which a text is read. No text chooses them: a new policy has the safe ones, and a stored policy has
/// those of its signed image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defaults {
    /// Those of image formats 3 to 11.
    Former,
    /// Those of image format 12.
    Safe,
}

impl Defaults {
    /// The defaults with which an image was compiled.
    pub fn of_image(image: &[u8]) -> Self {
        // The magic ends with the number of the format.
        if image.get(..header::TOTAL_LEN) >= Some(&MAGIC_SAFE_DEFAULTS) {
            Self::Safe
        } else {
            Self::Former
        }
    }

    /// The value of `files` where `<DSP>` has none.
    pub(crate) const fn file_mode(self) -> FileMode {
        match self {
            Self::Former => FileMode::Open,
            Self::Safe => FileMode::Strict,
        }
    }
}
