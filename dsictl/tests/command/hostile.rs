// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows that files which are crafted to exhaust the parser are refused or read in bounded memory, with a readable
//! report. Anybody who may write a part of a policy could submit such a file.

use std::{
    io::Write,
    process::{Command, Stdio},
    thread,
};

use dsi_testing::effort;

use crate::common::{Run, command, example};

/// Kilobytes of address space that `dsictl` gets: enough for the largest policy, and far less than these files would
/// need without limits.
const MEMORY: u32 = 2 << 20;
const HEAD: &str = "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\">";

/// Runs `dsictl policy validate` on what `write` produces, with at most [`MEMORY`] kilobytes of address space.
fn validate(write: impl FnOnce(&mut dyn Write) -> std::io::Result<()> + Send + 'static) -> Run {
    read_by(&["policy", "validate", "/dev/stdin"], write)
}

fn read_by(
    arguments: &[&str],
    write: impl FnOnce(&mut dyn Write) -> std::io::Result<()> + Send + 'static,
) -> Run {
    let plain = command(arguments);
    let mut child = Command::new("sh")
        .arg("-c")
        .arg(format!("ulimit -v {MEMORY}; exec \"$0\" \"$@\""))
        .arg(plain.get_program())
        .args(plain.get_args())
        .envs(
            plain
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        )
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    // `dsictl` closes the pipe when it has read enough, so a write error is expected.
    let writer = thread::spawn(move || drop(write(&mut stdin)));
    let output = child.wait_with_output().unwrap();
    writer.join().unwrap();
    let run = Run::from(output);
    let said = run.stdout.len() + run.stderr.len();
    assert!(said < 200_000, "{said} bytes are said");
    run
}

fn text(text: String) -> impl FnOnce(&mut dyn Write) -> std::io::Result<()> + Send + 'static {
    move |to| to.write_all(text.as_bytes())
}

#[track_caller]
fn refused(run: Run, with: &str) {
    assert!(run.stderr.contains(with), "no {with}: {run:?}");
    run.ends(4);
}

#[test]
fn a_gigabyte_of_nesting_is_not_read_to_its_end() {
    let run = validate(|to| {
        let piece = "<a>".repeat(1 << 20);
        (0..342).try_for_each(|_| to.write_all(piece.as_bytes()))
    });
    refused(run, "[too-large]");
}

#[test]
fn unbounded_nesting_repetition_and_declarations_are_refused() {
    refused(validate(text("<a>".repeat(10_500_000))), "[too-many]");
    refused(validate(text("<".repeat(60 << 20))), "[too-many]");
    refused(
        validate(text("<a>".repeat(effort(200_000, 5_000_000)))),
        "[syntax]",
    );
    let attributes: String = (0..1_000_000).map(|n| format!(" a{n}=\"\"")).collect();
    refused(validate(text(format!("<DSP{attributes}/>"))), "[too-many]");
    let nested: String = (0..60_000)
        .map(|n| format!("<a xmlns:p{n}=\"u{n}\">"))
        .collect();
    refused(validate(text(nested)), "[too-many]");
}

#[test]
fn entities_and_binary_input_are_refused() {
    let mut bomb = "<!DOCTYPE DSP [<!ENTITY a0 \"aaaaaaaaaa\">".to_owned();
    for n in 1..30 {
        let inner = format!("&a{};", n - 1).repeat(10);
        bomb += &format!("<!ENTITY a{n} \"{inner}\">");
    }
    refused(
        validate(text(format!("{bomb}]>{HEAD}&a29;</DSP>"))),
        "[dtd]",
    );
    refused(validate(text(format!("{HEAD}\0</DSP>"))), "[nul-byte]");
    let latin = [HEAD.as_bytes(), b"\xe9</DSP>"].concat();
    refused(validate(move |to| to.write_all(&latin)), "[not-utf8]");
}

#[test]
fn a_million_errors_on_one_line_give_the_first_hundred_and_a_count() {
    let count = effort(50_000, 1_000_000);
    let faults = "<rule/>".repeat(count);
    let run = validate(text(format!("{HEAD}<rules>{faults}</rules></DSP>")));
    refused(run, &format!("{count} errors, the first 100 shown"));
    // A policy whose rules use an undeclared zone name among many declared ones.
    let zones: String = (3..effort(4_500, 90_000))
        .map(|n| format!("<context ScID=\"{n}\" name=\"zone-{n}\"/>"))
        .collect();
    let count = effort(10_000, 200_000);
    let rules = "<hosting><SnID>1</SnID><ScID>zonr-7</ScID></hosting>".repeat(count);
    let run = validate(text(format!(
        "{HEAD}<contexts>{zones}</contexts><rules>{rules}</rules></DSP>"
    )));
    refused(run, &format!("{count} errors, the first 100 shown"));
}

#[test]
fn a_valid_policy_on_one_enormous_line_is_read() {
    let count = effort(40_000, 200_000);
    let rules: String = (0..count)
        .map(|n| {
            format!(
                "<hosting><SnID>{}</SnID><ScID>{}</ScID></hosting>",
                n % 60_000 + 1,
                n / 60_000 + 3
            )
        })
        .collect();
    let run = validate(text(format!(
        "{HEAD}<contexts><context ScID=\"3-9\" name=\"z\"/></contexts><rules>{rules}</rules></DSP>"
    )));
    assert!(run.stdout.contains(&format!("{count} rules")), "{run:?}");
    run.ends(0);
}

#[test]
fn a_denial_after_any_number_of_other_lines_is_explained() {
    let policy = example("outside.xml");
    let run = read_by(&["explain", "--policy", &policy, "-"], |to| {
        let noise = "somebody wrote this into the log\n".repeat(1 << 15);
        (0..20).try_for_each(|_| to.write_all(noise.as_bytes()))?;
        let line = "x".repeat(3 << 20);
        writeln!(to, "{line}")?;
        writeln!(
            to,
            "kernel: dsm: denied sscid=10 ssnid=1 tscid=10 tsnid=1 perm=send reason=no-permission hook=socket_sendmsg \
             pid=7 comm=shop rule=0 policy=0 class=socket id=1-0badcafe-5"
        )
    });
    assert!(run.stdout.contains("1-0badcafe-5"), "{run:?}");
    run.ends(0);
}
