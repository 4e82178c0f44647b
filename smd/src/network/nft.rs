//! Loads, checks and removes an nftables table with the `nft` program.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::{fs, thread};

use ipnet::IpNet;

/// Characters of a message from `nft` that are reported.
const MAX_MESSAGE: usize = 200;

/// Why `nft` did not do its work.
#[derive(Debug, thiserror::Error)]
pub(super) enum NftError {
    #[error("cannot run nft: {0}; check that the nftables package is installed")]
    Run(io::Error),
    #[error("nft failed: {0}")]
    Failed(String),
}

/// One of DSI's nftables tables in the kernel.
pub(super) struct Table {
    program: PathBuf,
    name: &'static str,
    marker: Option<PathBuf>,
    may_exist: bool,
    is_additive: bool,
    /// The nftables table's definition that was loaded last, and the listing that `nft` printed for it then.
    loaded: Option<(String, Vec<u8>)>,
}

impl Table {
    /// `name` includes the family. `marker` is a file that exists whenever the table may exist, so that a restarted
    /// manager knows whether to remove one.
    pub(super) fn new(
        program: impl Into<PathBuf>,
        name: &'static str,
        marker: Option<PathBuf>,
    ) -> Self {
        Self {
            program: program.into(),
            name,
            may_exist: marker.as_deref().is_some_and(Path::exists),
            is_additive: false,
            marker,
            loaded: None,
        }
    }

    /// While the table is additive, it keeps the rules that the kernel has: a definition adds to them, and
    /// [`Self::remove`] does nothing.
    pub(super) fn set_additive(&mut self, is_additive: bool) {
        if std::mem::replace(&mut self.is_additive, is_additive) != is_additive {
            self.loaded = None;
        }
    }

    /// Loads a definition, unless the kernel still has it.
    pub(super) async fn ensure(&mut self, definition: &str) -> Result<(), NftError> {
        self.ensure_with(definition, String::new).await
    }

    /// The same for a table with sets that [`Self::change`] keeps current. `fill` returns the commands that fill them.
    pub(super) async fn ensure_with(
        &mut self,
        definition: &str,
        fill: impl FnOnce() -> String,
    ) -> Result<(), NftError> {
        if let Some((loaded, listing)) = &self.loaded
            && loaded == definition
        {
            if self.list().await.is_ok_and(|now| now == *listing) {
                return Ok(());
            }
            tracing::warn!(
                "the nftables table {} was changed or removed; restoring it",
                self.name
            );
        }
        let is_first = self.loaded.take().is_none();
        if !std::mem::replace(&mut self.may_exist, true)
            && let Some(marker) = &self.marker
            && let Err(error) = create(marker)
        {
            tracing::warn!(%error, file = %marker.display(), "cannot record that an nftables table is loaded");
        }
        self.replace(&format!("{definition}{}", fill())).await?;
        self.loaded = Some((definition.to_owned(), self.list().await?));
        if is_first {
            tracing::info!("loaded the nftables table {}", self.name);
        }
        Ok(())
    }

    /// Changes elements of the loaded table's sets. Without `commands`, or if they fail, it returns false, and the next call of
    /// [`Self::ensure_with`] loads the table again.
    pub(super) async fn change(&mut self, commands: Option<String>) -> bool {
        let is_changed = match commands.filter(|_| self.loaded.is_some()) {
            Some(commands) => self.nft(&["--file", "-"], commands).await.is_ok(),
            None => false,
        };
        self.loaded.take_if(|_| !is_changed);
        is_changed
    }

    /// Removes the table, if this or an earlier manager may have loaded it.
    pub(super) async fn remove(&mut self) -> Result<(), NftError> {
        if !self.may_exist || self.is_additive {
            return Ok(());
        }
        match self.replace("").await {
            // If `nft` is not installed, no table can have been loaded.
            Err(NftError::Run(error))
                if error.kind() == io::ErrorKind::NotFound && self.loaded.is_none() => {}
            result => result?,
        }
        (self.may_exist, self.loaded) = (false, None);
        if let Some(marker) = &self.marker {
            // A failure is ignored: a leftover marker file only makes the next manager remove the table needlessly.
            let _ = fs::remove_file(marker);
        }
        tracing::info!("removed the nftables table {}", self.name);
        Ok(())
    }

    /// Deletes the table, unless it is additive, and loads a definition, in one transaction. Only a table that exists can
    /// be deleted.
    async fn replace(&self, definition: &str) -> Result<(), NftError> {
        let script = if self.is_additive {
            definition.to_owned()
        } else {
            format!("add table {0}\ndelete table {0}\n{definition}", self.name)
        };
        self.nft(&["--file", "-"], script).await.map(drop)
    }

    /// The table without its counters' values and its sets' elements, which may be many.
    async fn list(&self) -> Result<Vec<u8>, NftError> {
        let arguments = ["--stateless", "--terse", "list", "table", self.name];
        self.nft(&arguments, String::new()).await
    }

    async fn nft(&self, arguments: &[&str], input: String) -> Result<Vec<u8>, NftError> {
        let mut command = Command::new(&self.program);
        command.args(arguments);
        let output = tokio::task::spawn_blocking(move || run(command, &input)).await;
        let output = output
            .map_err(io::Error::other)
            .flatten()
            .map_err(NftError::Run)?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        Err(NftError::Failed(
            match String::from_utf8_lossy(&output.stderr).lines().next() {
                Some(line) => line.chars().take(MAX_MESSAGE).collect(),
                None => output.status.to_string(),
            },
        ))
    }
}

fn run(mut command: Command, input: &str) -> io::Result<Output> {
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let stdin = child.stdin.take();
    thread::scope(|scope| {
        // If `nft` stops reading, its exit status says why.
        scope.spawn(move || stdin.map(|mut stdin| stdin.write_all(input.as_bytes())));
        child.wait_with_output()
    })
}

fn create(marker: &Path) -> io::Result<()> {
    marker.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(marker, "")
}

/// The IPv4 and the IPv6 networks, merged, because nftables rejects overlapping elements.
pub(super) fn by_family(networks: impl Iterator<Item = IpNet>) -> [Vec<IpNet>; 2] {
    let merged = IpNet::aggregate(&networks.collect()).into_iter();
    let (v4, v6) = merged.partition(|network| matches!(network, IpNet::V4(_)));
    [v4, v6]
}

/// An anonymous set.
pub(super) fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    format!("{{ {} }}", items.join(", "))
}
