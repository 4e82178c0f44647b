//! Reads a join token from a file.

use std::io::Read as _;
use std::path::Path;

use dsi_enrolment::token::{JoinToken, Joining};
use dsi_storage::files;
use zeroize::Zeroizing;

/// The largest token file, in bytes.
const MAX_TOKEN: u64 = 16 << 10;

/// The node's token in a file, or for `-` on standard input.
///
/// # Errors
/// The file cannot be read, or holds no such token.
pub fn read(path: &Path) -> Result<JoinToken, Box<dyn std::error::Error>> {
    let mut exposed = None;
    let text = if path == Path::new("-") {
        let mut text = Zeroizing::new(Vec::new());
        std::io::stdin().take(MAX_TOKEN).read_to_end(&mut text)?;
        text
    } else {
        match files::read_private(path, MAX_TOKEN) {
            Err(error @ files::FileError::NotPrivate { .. }) => {
                exposed = Some(error);
                Zeroizing::new(files::read(path, MAX_TOKEN)?)
            }
            other => Zeroizing::new(other?),
        }
    };
    let token = JoinToken::read(std::str::from_utf8(&text)?, Joining::Node)?;
    if let Some(error) = exposed.filter(|_| !token.secret.is_none()) {
        tracing::warn!(%error, "using the token anyway");
    }
    Ok(token)
}
