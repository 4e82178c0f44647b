//! The zones' PKCS #11 tokens, with Debian's p11-kit, pkcs11-provider, OpenSSL and GnuTLS (docs/integrations/pkcs11.md).
//!
//! The suite `installed` tests the manual's recipe for nginx.

use super::{BATCH, DB, DEFAULT, MAIL, SOCKET, WEB, Zone, apply, control, fetch, nodes};
use crate::support::policies::until;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{CommandOn, Node, Output, Process};
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

const MODULE: &str = "/usr/lib/x86_64-linux-gnu/pkcs11/p11-kit-client.so";
const PROVIDERS: &str = "-provider default -provider pkcs11";
const KEY: &str = "'pkcs11:token=dsi;object=identity;type=private'";
const LEAF: &str = "'pkcs11:token=dsi;object=identity;type=cert'";
const CA: &str = "'pkcs11:token=dsi;object=ca'";
const SEARCH: &str = "/root/key-search.py";

/// A shell command in a zone, with the environment that selects its token.
fn shell<'a>(zone: Zone, node: &'a Node, script: &str) -> CommandOn<'a> {
    zone.command(node, &["sh", "-ec", script])
        .env("P11_KIT_SERVER_ADDRESS", &format!("unix:path={SOCKET}"))
        .env("PKCS11_PROVIDER_MODULE", MODULE)
}

/// Starts one of web's TLS servers.
fn server(node: &Node, port: u16, options: &str) -> Result<Process, Failure> {
    let script = format!("exec openssl s_server -www -accept {port} {options}");
    let server = shell(WEB, node, &script).spawn(&format!("s_server-{port}"))?;
    server.wait_line("ACCEPT")?;
    Ok(server)
}

fn token_server(node: &Node, port: u16) -> Result<Process, Failure> {
    let options = format!("{PROVIDERS} -key {KEY} -cert {LEAF} -cert_chain {CA}");
    server(node, port, &options)
}

/// Connects from db on munster to web on colby, and trusts the bundle of one zone.
fn handshake(cluster: &Cluster, port: u16, trusted: Zone) -> Result<Output, Failure> {
    let [munster, colby] = nodes(cluster)?;
    let (address, name, bundle) = (colby.ip, WEB.dns(), trusted.dns());
    let client = format!(
        "openssl s_client -brief -connect {address}:{port} -CAfile {bundle}.pem -verify_return_error \
         -verify_hostname {name} </dev/null"
    );
    Ok(shell(DB, munster, &client).run()?)
}

/// The hexadecimal digits between two headings of what OpenSSL prints for a key.
fn field(text: &Output, from: &str, to: &str) -> Result<String, Failure> {
    let rest = text.stdout.split_once(from).map(|(_, rest)| rest);
    let field = rest.and_then(|rest| rest.split_once(to));
    let (field, _) = field.ok_or_else(|| Failure::new(text.describe()))?;
    Ok(field.replace([':', ' ', '\n'], ""))
}

/// The public key in the certificate of a zone's token.
fn public_key(zone: Zone, node: &Node) -> Result<String, Failure> {
    let read = format!("openssl x509 {PROVIDERS} -in {LEAF} -noout -text");
    let text = shell(zone, node, &read).run()?.ok()?.says(&zone.id())?;
    field(&text, "pub:", "ASN1 OID")
}

/// Runs `key-search.py` in the management zone, which may read any process's memory.
fn search(node: &Node, command: &str, process: &Process, key: &str) -> Result<String, Failure> {
    node.write(SEARCH, include_str!("../../../../guest/key-search.py"))?;
    let management = ["dsictl", "run", "--scid", "1", "--", "python3", SEARCH];
    let arguments = [command, &process.pid().to_string(), key];
    let output = node.run(&[&management[..], &arguments].concat())?.ok()?;
    Ok(output.stdout.trim().to_owned())
}

fn holds(node: &Node, process: &Process, key: &str) -> Result<bool, Failure> {
    Ok(search(node, "count", process, key)? != "0")
}

/// Colby's manager.
fn manager(cluster: &Cluster) -> Result<&Process, Failure> {
    Ok(&control(cluster)?.smd[1].1)
}

pub fn tls(cluster: &mut Cluster) -> TestResult {
    let ([munster, colby], smd) = (nodes(cluster)?, manager(cluster)?);
    fetch(munster, DB)?;
    let server = token_server(colby, 8441)?;
    handshake(cluster, 8441, WEB)?.says("Verification: OK")?;
    handshake(cluster, 8441, MAIL)?.says("certificate verify failed")?;

    let key = search(colby, "find", smd, &public_key(WEB, colby)?)?;
    check!(!holds(colby, &server, &key)?, "the server holds the key");
    server.stop()?;
    until("smd to wipe the key", || Ok(!holds(colby, smd, &key)?))
}

/// The search that finds no key in a server with a token finds one that was loaded from a file.
pub fn key_file(cluster: &mut Cluster) -> TestResult {
    let [_, colby] = nodes(cluster)?;
    fetch(colby, WEB)?;
    let server = server(colby, 8442, "-key key.pem -cert svid.pem")?;
    let text = shell(WEB, colby, "openssl pkey -in key.pem -noout -text").run()?;
    let key = field(&text.ok()?, "priv:", "pub:")?;
    check!(holds(colby, &server, &key)?, "the search misses the key");
    server.stop().map(drop)
}

pub fn own_key(cluster: &mut Cluster) -> TestResult {
    let [_, colby] = nodes(cluster)?;
    let p11tool = |zone, options: &str| {
        let script = format!("p11tool --provider {MODULE} {options}");
        shell(zone, colby, &script).run()
    };
    fetch(colby, MAIL)?;
    let web = public_key(WEB, colby)?;
    check!(public_key(MAIL, colby)? != web, "two zones have one key");
    let list = p11tool(MAIL, "--list-all")?.ok()?;
    check_eq!(list.stdout.matches("Private key").count(), 1, "keys");
    list.says("CKA_NEVER_EXTRACTABLE; CKA_SENSITIVE")?;
    let sign = |zone, owner: Zone| {
        let key = format!(
            "'pkcs11:serial={};object=identity;type=private'",
            owner.scid
        );
        p11tool(zone, &format!("--test-sign {key}"))
    };
    sign(MAIL, MAIL)?.ok()?.says("in the token... ok")?;
    for (zone, owner) in [(MAIL, WEB), (BATCH, BATCH), (DEFAULT, DEFAULT)] {
        sign(zone, owner)?
            .exits_with(1)?
            .says("Cannot import private key")?;
    }
    Ok(())
}

pub fn denial(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = nodes(cluster)?;
    fetch(munster, DB)?;
    let server = token_server(colby, 8443)?;
    handshake(cluster, 8443, WEB)?.says("Verification: OK")?;
    let rule = format!("<deny from='web' to='default' unix='{SOCKET}'/>");
    apply(cluster, &rule)?;
    let refused = until("the handshake to fail", || {
        Ok(handshake(cluster, 8443, WEB)?.code == Some(1))
    });
    // The server is still running, and has failed to sign.
    let refused = refused.and_then(|()| server.wait_line("tls_construct_cert_verify"));
    server.stop()?;
    apply(cluster, "")?;
    for node in cluster.nodes() {
        fetch(node, WEB)?;
    }
    refused.map(drop)
}

/// Opens the token and signs, and then executes its argument with the connection still open.
const HOLDER: &str = r#"
import ctypes, os, subprocess, sys
module, functions = ctypes.CDLL(os.environ["PKCS11_PROVIDER_MODULE"]), ctypes.POINTER(ctypes.c_void_p)()
assert module.C_GetFunctionList(ctypes.byref(functions)) == 0
initialize = ctypes.CFUNCTYPE(ctypes.c_ulong, ctypes.c_void_p)(functions[1])
assert initialize(None) == 0
subprocess.run(["p11tool", "--provider", module._name, "--test-sign", "pkcs11:object=identity"], check=True)
os.execv("/bin/sh", ["sh", "-c", "trap 'exec $0 infinity' USR1; echo holding; while sleep 1; do :; done", sys.argv[1]])
"#;

pub fn zone_change(cluster: &mut Cluster) -> TestResult {
    let ([_, colby], smd) = (nodes(cluster)?, manager(cluster)?);
    let (program, from, to) = ("/usr/local/bin/sleep-in-mail", DB.scid, MAIL.scid);
    let label = format!("cp /usr/bin/sleep {program} && dsictl label set --scid {to} {program}");
    colby.sh(&label)?.ok()?;
    let transition = format!(
        "<transition><parent_ScID>{from}</parent_ScID><binary_ScID>{to}</binary_ScID><new_ScID>{to}</new_ScID></transition>"
    );
    apply(cluster, &format!("<rules>{transition}</rules>"))?;
    fetch(colby, DB)?;
    colby.write("/home/db/holder.py", HOLDER)?;
    let holder = format!("exec python3 holder.py {program}");
    let holder = shell(DB, colby, &holder).spawn("holder")?;
    holder.wait_line("holding")?;
    // The key has signed, and has outlasted an exec within the zone.
    let key = search(colby, "find", smd, &public_key(DB, colby)?)?;
    check!(holds(colby, smd, &key)?, "the search misses the key");
    colby.sh(&format!("kill -USR1 {}", holder.pid()))?.ok()?;
    until("smd to wipe the key", || Ok(!holds(colby, smd, &key)?))?;
    check!(holder.is_running()?, "the holder has exited");
    holder.stop()?;
    apply(cluster, "")
}
