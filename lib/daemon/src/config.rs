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
        /// What is wrong, with the line's number.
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
                Err(error) => return Err(syntax_error(path, &error, &text)),
            }
            last = path;
        }
        merged
            .try_into()
            .map_err(|error| syntax_error(last, &error, ""))
    }
}

/// The parser's own error quotes the line, and serde's message the value. Either may hold a password.
fn syntax_error(path: PathBuf, error: &toml::de::Error, text: &str) -> ConfigError {
    let mut message = error.message().trim_end();
    let quoting = ["invalid type: ", "invalid value: "];
    if quoting.iter().any(|it| message.starts_with(it)) {
        let expected = message.rfind(", expected ");
        message = expected.map_or("invalid value", |at| &message[at + 2..]);
    }
    let before = error.span().and_then(|it| text.get(..it.start));
    let place = before.map_or_else(String::new, |before| {
        let start = before.rsplit('\n').next().unwrap_or_default();
        let key = start.split_once('=').map(|(key, _)| key.trim());
        let is_plain = |key: &&str| key.chars().all(|it| matches!(it, 'a'..='z' | '_' | '.'));
        let key = key.filter(is_plain).map(|it| format!(", in `{it}`"));
        let (line, column) = (before.matches('\n').count() + 1, start.chars().count() + 1);
        format!(
            "at line {line}, column {column}{}: ",
            key.unwrap_or_default()
        )
    });
    let source = serde::de::Error::custom(format!("{place}{message}"));
    ConfigError::Syntax { path, source }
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
    fn an_error_gives_the_position_and_no_value() {
        #[derive(Debug, Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Settings {
            #[serde(rename = "password")]
            _password: Option<String>,
            #[serde(rename = "port")]
            _port: Option<u16>,
        }
        let directory = tempfile::tempdir().unwrap();
        for (line, expected) in [
            ("password = \"73737373", "line 2, column "),
            ("pasword = '73737373'", "line 2, column 1: unknown field"),
            (
                "password = 73737373",
                "12, in `password`: expected a string",
            ),
            ("port = '73737373, expected 73737373'", "expected u16"),
            ("port = 73737373", "in `port`: expected u16"),
        ] {
            fs::write(directory.path().join("d.toml"), format!("\n{line}\n")).unwrap();
            let read = Sources::new("d.toml", "/").read::<Settings>(directory.path(), None);
            let error = read.unwrap_err();
            let all = format!("{error} {error:?}");
            assert!(all.contains(expected) && !all.contains("7373"), "{all}");
        }
    }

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
