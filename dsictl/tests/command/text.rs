// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Control characters in a policy never reach the terminal, and `-` is standard input.

use std::{fs, path::Path};

use crate::common::{Run, command, dsictl, example, world::World};

const HOSTILE: &str = "one\nFORGED\r\u{9b}31m\u{202e}\u{2028}two";
const HOSTILE_XML: &str = "one&#10;FORGED&#13;&#x9b;31m&#x202e;&#x2028;two";

fn write(directory: &Path, name: &str, text: &str) -> String {
    let path = directory.join(name);
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

#[track_caller]
fn assert_harmless(run: &Run) {
    for text in [&run.stdout, &run.stderr] {
        assert!(
            !text.contains(['\r', '\u{9b}', '\u{202e}', '\u{2028}']) && !text.contains("\nFORGED"),
            "{run:?}"
        );
    }
}

#[test]
fn labels_and_comments_are_shown_without_control_characters() {
    let world = World::start();
    let directory = tempfile::tempdir().unwrap();
    let text = format!(
        "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"permissive\" version_label=\"{HOSTILE_XML}\">\r\n\
         <!-- \u{9b}\u{202e} --><contexts><context ScID=\"10\" name=\"unused\"/></contexts><rules/></DSP>\r\n"
    );
    let file = write(directory.path(), "policy.xml", &text);
    let apply = ["policy", "apply", &file, "--comment", "a\u{202e}b"];
    assert_harmless(&world.dsictl(&apply).ends(0));
    for arguments in [
        &["policy", "validate", &file][..],
        &["policy", "show"],
        &["policy", "history"],
        &["status"],
        &["journal", "ls"],
    ] {
        assert_harmless(&world.dsictl(arguments).ends(0));
        assert_harmless(&world.dsictl(&[&["--json"], arguments].concat()).ends(0));
    }

    // Filtering loses nothing: text output keeps the printable characters, JSON has the original string, and the XML
    // keeps its bytes.
    let shown = world.dsictl(&["policy", "show"]).stdout;
    assert!(
        shown.contains(r"one\nFORGED\r\u{9b}31m\u{202e}\u{2028}two"),
        "{shown}"
    );
    let json = world.dsictl(&["--json", "policy", "show"]).json();
    assert_eq!(json["version_label"], HOSTILE);
    assert_eq!(json["comment"], "a\u{202e}b");
    assert_eq!(world.dsictl(&["policy", "show", "--xml"]).stdout, text);

    // An exported journal verifies with or without the escapes, and with no other change.
    let exported = world.dsictl(&["--json", "journal", "ls"]).stdout;
    assert!(exported.contains(r#""comment":"a\u202eb""#), "{exported}");
    let status = world.dsictl(&["--json", "status"]).json();
    let head = status["journal"].as_str().unwrap();
    for (comment_end, code) in [
        (r"\u202eb", 0),
        ("\u{202e}b", 0),
        (r"\u202db", 1),
        (r#"\u202eb","comment":"a\u202eb"#, 1),
    ] {
        let copy = exported.replace(r"\u202eb", comment_end);
        let file = write(directory.path(), "journal.jsonl", &copy);
        let verify = ["journal", "verify", &file, "--head", head];
        world.dsictl(&verify).ends(code);
    }
}

#[test]
fn errors_quote_a_document_without_control_characters() {
    let directory = tempfile::tempdir().unwrap();
    let text = "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"a\u{9b}31m\u{202e}b\"><rules/></DSP>";
    let file = write(directory.path(), "policy.xml", text);
    let run = dsictl(&["policy", "validate", &file]).ends(4);
    assert_harmless(&run);
    assert!(run.stderr.contains("31m"), "{run:?}");
    assert_harmless(&dsictl(&["--json", "policy", "validate", &file]).ends(4));
}

/// Runs `dsictl` in the directory of a file, with that file as its standard input.
fn piped(file: &str, arguments: &[&str]) -> Run {
    let mut dsictl = command(arguments);
    dsictl.current_dir(Path::new(file).parent().unwrap());
    let output = dsictl.stdin(fs::File::open(file).unwrap()).output();
    output.unwrap().into()
}

#[test]
fn a_dash_is_standard_input_and_its_includes_are_in_the_current_directory() {
    let main = example("three-operators/main.xml");
    let validate = ["--json", "policy", "validate"];
    let from_file = dsictl(&[&validate[..], &[&main]].concat()).ends(0).json();
    let from_stdin = piped(&main, &[&validate[..], &["-"]].concat());
    let from_stdin = from_stdin.ends(0).json();
    assert_eq!(from_stdin["file"], "<stdin>");
    assert_eq!(from_stdin["rules"], from_file["rules"]);
    piped(&main, &["policy", "diff", "-", &main]).ends(0);

    let twice = piped(&main, &["policy", "diff", "-", "-"]).ends(2);
    assert!(twice.stderr.contains("standard input"), "{twice:?}");
}

#[test]
fn explain_reads_each_line_and_reports_a_damaged_denial() {
    let denial = "dsm: denied sscid=10 ssnid=1 tscid=10 tsnid=1 perm=send reason=no-permission hook=socket_sendmsg \
                  pid=7 comm=shop rule=0 policy=0 class=socket id=1-0badcafe-";
    let text = format!("\u{feff}{denial}1\rother\r{}\r{denial}2\r", &denial[..40]);
    let directory = tempfile::tempdir().unwrap();
    let file = write(directory.path(), "kernel.log", &text);
    let run = piped(
        &file,
        &["explain", "--policy", &example("outside.xml"), "-"],
    )
    .ends(0);
    for id in ["1-0badcafe-1", "1-0badcafe-2"] {
        assert!(run.stdout.contains(id), "{run:?}");
    }
    assert!(run.stderr.contains("skipped line 3: "), "{run:?}");
    assert!(!run.stderr.contains("line 2"), "{run:?}");
}
