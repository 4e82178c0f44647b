//! Installs policies without servers: compiles them on the host, signs them with openssl as an administrator could, and
//! sends them to the kernel.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use dsp_schema::{CompileInput, Policy};
use serde_json::{Value, json};

use crate::support::enrol::{CLUSTER, hex, tell};
use dsi_harness::fault::{Failure, Fault};
use dsi_harness::images::repository;
use dsi_harness::node::{Node, Output};

/// Bytes of an image that go into one netlink message.
const CHUNK: usize = 16 << 10;

fn fault(what: &str, detail: impl ToString) -> Fault {
    Fault::Prepare {
        what: what.into(),
        detail: detail.to_string(),
    }
}

/// A policy signer with a key and a certificate of its own, in a directory of the run.
#[derive(Debug)]
pub struct Signer {
    dir: PathBuf,
    name: String,
}

impl Signer {
    /// Makes key and certificate.
    pub fn new(dir: &Path, name: &str) -> Result<Self, Fault> {
        let signer = Self {
            dir: dir.to_owned(),
            name: name.to_owned(),
        };
        let (key, certificate) = (signer.path("key.pem"), signer.path("pem"));
        openssl(
            Command::new("openssl")
                .args([
                    "req",
                    "-x509",
                    "-newkey",
                    "ec",
                    "-pkeyopt",
                    "ec_paramgen_curve:P-256",
                    "-nodes",
                    "-sha256",
                ])
                .args([
                    "-days",
                    "30",
                    "-subj",
                    &format!("/CN={name}"),
                    "-addext",
                    "keyUsage=critical,digitalSignature",
                ])
                .arg("-keyout")
                .arg(key)
                .arg("-out")
                .arg(&certificate),
        )?;
        openssl(
            Command::new("openssl")
                .args(["x509", "-outform", "DER", "-in"])
                .arg(certificate)
                .arg("-out")
                .arg(signer.path("der")),
        )?;
        Ok(signer)
    }

    fn path(&self, extension: &str) -> PathBuf {
        self.dir.join(format!("{}.{extension}", self.name))
    }

    /// Its certificate in DER, the anchor.
    pub fn certificate(&self) -> Result<Vec<u8>, Fault> {
        let path = self.path("der");
        fs::read(&path).map_err(Fault::host("read", &path))
    }

    /// A detached signature over an image.
    pub fn sign(&self, image: &[u8]) -> Result<Vec<u8>, Fault> {
        self.sign_with(image, &["-nocerts"])
    }

    /// The same, with further options of openssl's. Without `-nocerts` it brings the certificate along.
    pub fn sign_with(&self, image: &[u8], options: &[&str]) -> Result<Vec<u8>, Fault> {
        let (input, output) = (self.path("image"), self.path("cms"));
        fs::write(&input, image).map_err(Fault::host("write", &input))?;
        openssl(
            Command::new("openssl")
                .args([
                    "cms", "-sign", "-binary", "-noattr", "-md", "sha256", "-outform", "DER",
                ])
                .args(options)
                .arg("-in")
                .arg(&input)
                .arg("-signer")
                .arg(self.path("pem"))
                .arg("-inkey")
                .arg(self.path("key.pem"))
                .arg("-out")
                .arg(&output),
        )?;
        fs::read(&output).map_err(Fault::host("read", &output))
    }
}

fn openssl(command: &mut Command) -> Result<(), Fault> {
    let output = command
        .output()
        .map_err(|error| fault("openssl", format!("{error}; it is needed: make setup")))?;
    if output.status.success() {
        return Ok(());
    }
    Err(fault("openssl", String::from_utf8_lossy(&output.stderr)))
}

/// The cluster's UUID in suites without servers.
pub fn cluster_uuid() -> [u8; 16] {
    let digits = CLUSTER.as_bytes();
    std::array::from_fn(|i| {
        let nibble = |at: usize| char::from(digits[at]).to_digit(16).unwrap_or_default() as u8;
        nibble(2 * i) << 4 | nibble(2 * i + 1)
    })
}

/// The image of a policy of `qemu-tests/policies` for a cluster.
pub fn image_for(file: &str, version: u64, cluster_uuid: [u8; 16]) -> Result<Vec<u8>, Fault> {
    let path = repository().join("qemu-tests/policies").join(file);
    let source = fs::read(&path).map_err(Fault::host("read", &path))?;
    let policy = Policy::parse(file, &source)
        .map_err(|faults| fault(file, dsp_schema::diagnostics::render(&faults, false)))?;
    policy
        .compile(&CompileInput {
            cluster_uuid,
            version,
        })
        .map_err(|error| fault(file, error))
}

/// The same for the cluster of the suites without servers.
pub fn image(file: &str, version: u64) -> Result<Vec<u8>, Fault> {
    image_for(file, version, cluster_uuid())
}

/// A set of signers, as `docs/internals/signer-sets.md` lays it out. The image that it keeps stays believed.
pub fn signer_set(
    version: u64,
    needed: u8,
    signers: &[&Signer],
    keeps: &[u8],
) -> Result<Vec<u8>, Fault> {
    let path = signers
        .first()
        .map(|signer| signer.path("kept"))
        .unwrap_or_default();
    fs::write(&path, keeps).map_err(Fault::host("write", &path))?;
    let hash = Command::new("openssl")
        .args(["dgst", "-sha256", "-binary"])
        .arg(&path)
        .output()
        .map_err(|error| fault("openssl", error))?;
    let count = u8::try_from(signers.len()).map_err(|error| fault("signers", error))?;
    let mut set = b"DSISGN\0\x01".to_vec();
    set.extend(version.to_le_bytes());
    set.extend(cluster_uuid());
    set.extend(hash.stdout);
    set.extend([needed, count, 0, 0, 0, 0, 0, 0]);
    for signer in signers {
        let certificate = signer.certificate()?;
        for len in [signer.name.len(), certificate.len()] {
            let len = u16::try_from(len).map_err(|error| fault("signers", error))?;
            set.extend(len.to_le_bytes());
        }
        set.extend(signer.name.as_bytes());
        set.extend(certificate);
    }
    Ok(set)
}

/// The signatures of several signers.
pub fn sign_all(data: &[u8], signers: &[&Signer]) -> Result<Vec<u8>, Fault> {
    let signatures: Result<Vec<_>, _> = signers.iter().map(|signer| signer.sign(data)).collect();
    Ok(signatures?.concat())
}

/// The request that tells a kernel who signs from now on.
pub fn signers_request(set: &[u8], signature: &[u8]) -> Value {
    json!(["signers-set", {"data": hex(set), "signature": hex(signature)}])
}

/// The request that gives a kernel its anchor. It is taken once.
pub fn anchor_request(signer: &Signer) -> Result<Value, Fault> {
    Ok(json!(["config-set", {"anchor": hex(&signer.certificate()?)}]))
}

/// The requests that hand an image with its signature to a kernel by its own client; the last one commits.
pub fn install_requests(image: &[u8], signature: &[u8]) -> Vec<Value> {
    let mut requests = vec![json!(["policy-begin", {"size": image.len()}])];
    for (number, chunk) in image.chunks(CHUNK).enumerate() {
        requests.push(json!(["policy-data", {"offset": number * CHUNK, "data": hex(chunk)}]));
    }
    requests.push(json!(["policy-commit", {"signature": hex(signature)}]));
    requests
}

/// Hands an image with its signature to a node's kernel.
pub fn install(node: &Node, image: &[u8], signature: &[u8]) -> Result<Output, Failure> {
    let policy = json!({"data": hex(image), "signature": hex(signature)});
    tell(node, &[json!(["policy-install", policy])])
}
