// SPDX-License-Identifier: GPL-2.0

//! Tests `check-object` with small objects that have one fault each.
#![cfg(not(miri))]

use std::process::Command;

/// What `check-object` says against an object with this code, if anything.
fn objection(code: &str) -> Option<String> {
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new("sh")
        .args(["-c", r#"echo "$1" | as -o test.o && "$0" test.o"#])
        .args([concat!(env!("CARGO_MANIFEST_DIR"), "/check-object"), code])
        .current_dir(&directory)
        .output()
        .unwrap();
    (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
}

#[test]
fn an_object_that_a_kernel_must_not_run_fails_the_build() {
    assert_eq!(objection("mov %rax, %rbx; call memcpy; call dsm_x"), None);
    for (code, fault) in [
        ("call *memcpy@GOTPCREL(%rip)", "GOT relocations"),
        ("movaps %xmm0, (%rax)", "vector registers"),
        ("fadd %st(1), %st", "vector registers"),
        ("call __udivti3", "undefined symbols:\n__udivti3"),
    ] {
        let objection = objection(code).unwrap_or_default();
        assert!(objection.contains(fault), "{code}: {objection}");
    }
}
