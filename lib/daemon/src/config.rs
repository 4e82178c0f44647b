//! Finds and merges a daemon's configuration files.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use dsi_storage::files::{self, FileError};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use toml::{Table, Value};

/// The largest configuration file, in bytes.
const MAX_FILE: u64 = 64 << 10;

/// A configuration that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("configuration: {0}")]
    File(#[from] FileError),
    /// The file is not text.
    #[error("configuration {}: not valid UTF-8", .0.display())]
    Text(PathBuf),
    /// The file has invalid syntax or an invalid setting.
    #[error("configuration {}: {source}", path.display())]
    Syntax {
        /// The invalid configuration file.
        path: PathBuf,
        /// What is wrong, with the line.
        source: toml::de::Error,
    },
}

/// `metrics = "address:port"` or `metrics = false`.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged, expecting = "expected an address and port, or false")]
pub enum MetricsSetting {
    /// Serve metrics at this address.
    At(SocketAddr),
    /// Do not serve metrics.
    Off(Off),
}

/// The value `false`.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "bool")]
pub struct Off;

impl TryFrom<bool> for Off {
    type Error = &'static str;

    fn try_from(on: bool) -> Result<Self, Self::Error> {
        if on {
            Err("expected a value or false, not true")
        } else {
            Ok(Self)
        }
    }
}

impl MetricsSetting {
    /// The address, unless metrics are off.
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            Self::At(address) => Some(*address),
            Self::Off(Off) => None,
        }
    }
}

/// The places where a daemon looks for its configuration files.
#[derive(Clone, Copy, Debug)]
pub struct Sources<'a> {
    name: &'a str,
    default_directory: &'a str,
    system_directory: &'a str,
}

impl<'a> Sources<'a> {
    /// The sources for a daemon with this file name and default data directory.
    pub const fn new(name: &'a str, default_directory: &'a str) -> Self {
        Self {
            name,
            default_directory,
            system_directory: "/etc/dsi",
        }
    }

    /// Reads `file`, which must exist. Without one, reads the optional files in `directory` and in `/etc/dsi`, whose keys
    /// take precedence. `/etc/dsi` configures the machine's own daemon, so it is read only for the default directory.
    ///
    /// # Errors
    /// A file is unreadable or invalid. The message names the file and the line.
    pub fn read<T: DeserializeOwned>(
        &self,
        directory: &Path,
        file: Option<&Path>,
    ) -> Result<T, ConfigError> {
        let mut last = file.map_or_else(|| directory.join(self.name), Path::to_owned);
        let is_system = file.is_none() && directory == Path::new(self.default_directory);
        let system = is_system.then(|| Path::new(self.system_directory).join(self.name));
        let mut merged = Table::new();
        for path in [last.clone()].into_iter().chain(system) {
            let text = match files::read(&path, MAX_FILE) {
                Err(error) if error.is_not_found() && file.is_none() => continue,
                bytes => String::from_utf8(bytes?).map_err(|_| ConfigError::Text(path.clone()))?,
            };
            // Each configuration file is checked separately, because the merged table has no line numbers for errors.
            match toml::from_str::<T>(&text).and_then(|_| toml::from_str(&text)) {
                Ok(table) => merge(&mut merged, table),
                Err(source) => return Err(ConfigError::Syntax { path, source }),
            }
            last = path;
        }
        merged
            .try_into()
            .map_err(|source| ConfigError::Syntax { path: last, source })
    }
}

fn merge(base: &mut Table, overrides: Table) {
    for (key, value) in overrides {
        match (base.get_mut(&key), value) {
            (Some(Value::Table(base)), Value::Table(overrides)) => merge(base, overrides),
            (_, value) => drop(base.insert(key, value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn system_file_overrides_keys_of_the_default_directory_only() {
        let [data, system, other] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let sources = Sources {
            system_directory: system.path().to_str().unwrap(),
            ..Sources::new("d.toml", data.path().to_str().unwrap())
        };
        let read = |directory: &Path, file| sources.read::<Table>(directory, file);
        let table = |text: &str| text.parse::<Table>().unwrap();
        let (old, new) = (data.path().join("d.toml"), system.path().join("d.toml"));
        assert_eq!(read(data.path(), None).unwrap(), Table::new());
        assert!(read(data.path(), Some(&old)).is_err());

        let in_data = "a = 1\nb = 1\nt = { c = 1, d = 1 }";
        fs::write(&old, in_data).unwrap();
        assert_eq!(read(data.path(), None).unwrap(), table(in_data));
        fs::write(&new, "b = 2\nt.d = 2").unwrap();
        assert_eq!(
            read(data.path(), None).unwrap(),
            table("a = 1\nb = 2\nt = { c = 1, d = 2 }")
        );
        assert_eq!(read(data.path(), Some(&old)).unwrap(), table(in_data));
        assert_eq!(read(other.path(), None).unwrap(), Table::new());

        fs::write(&new, "b = 2\nnonsense").unwrap();
        let error = read(data.path(), None).unwrap_err().to_string();
        assert!(
            error.contains(new.to_str().unwrap()) && error.contains("line 2"),
            "{error}"
        );
    }
}
