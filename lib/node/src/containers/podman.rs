//! Reads podman's record of a container from its storage's lists. These are replaced atomically, so they need no lock.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;

use super::description::{Description, Runtime, reference};
use super::error::Cause;
use super::host::Host;
use super::monitor::Conmon;

/// A container's entry in podman's `containers.json`.
#[derive(Deserialize)]
struct Record {
    id: String,
    #[serde(default)]
    names: Vec<String>,
    /// The image's ID, without `sha256:`. Empty with `--rootfs`.
    #[serde(default)]
    image: String,
    /// [`Metadata`] as JSON.
    #[serde(default)]
    metadata: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Metadata {
    image_name: String,
}

/// An image's entry in podman's `images.json`.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Image {
    id: String,
    digest: Option<String>,
    #[serde(default)]
    big_data_digests: BTreeMap<String, String>,
}

pub(super) fn describe(host: &Host, id: &str, conmon: &Conmon) -> Result<Description, Cause> {
    let no_record = || Cause::NoRecord("podman");
    // podman's OCI bundle is the directory DRIVER-containers/ID/userdata, or a directory inside it.
    let own = conmon.bundle.ancestors().find(|it| it.ends_with(id));
    let directory = own.and_then(Path::parent).ok_or_else(no_record)?;
    // `volatile-containers.json` has the containers that were started with --rm.
    for list in ["containers.json", "volatile-containers.json"] {
        let path = directory.join(list);
        let records: Vec<Record> = host.state(&path)?.unwrap_or_default();
        let Some(record) = records.into_iter().find(|record| record.id == id) else {
            continue;
        };
        let metadata: Metadata =
            serde_json::from_str(&record.metadata).map_err(|error| Cause::file(&path, error))?;
        return Ok(Description {
            runtime: Runtime::Podman,
            name: record.names.into_iter().next().unwrap_or_default(),
            image: reference(&metadata.image_name, Some(&record.image)),
            digests: digests(host, directory, conmon, &record.image)?,
            id: record.id,
            pod: None,
            compose: None,
        });
    }
    Err(no_record())
}

fn digests(
    host: &Host,
    containers: &Path,
    conmon: &Conmon,
    image: &str,
) -> Result<Vec<String>, Cause> {
    if image.is_empty() {
        return Ok(Vec::new());
    }
    let name = containers.file_name().unwrap_or_default().to_string_lossy();
    let name = name.replace("-containers", "-images");
    // With --transient-store, the containers are in /run and the images are not.
    let directory = match &conmon.storage {
        Some(storage) => storage.join(name),
        None => containers.with_file_name(name),
    };
    let images: Option<Vec<Image>> = host.state(&directory.join("images.json"))?;
    let mut digests = vec![format!("sha256:{image}")];
    if let Some(image) = images.into_iter().flatten().find(|it| it.id == image) {
        let data = image.big_data_digests.into_iter();
        let manifests = data.filter(|(name, _)| name.starts_with("manifest"));
        digests.extend(manifests.map(|(_, digest)| digest).chain(image.digest));
    }
    Ok(digests)
}
