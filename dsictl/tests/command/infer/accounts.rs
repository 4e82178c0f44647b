// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy infer` proposes `<accounts>` for a machine's customers, and never for an administrator.

use super::{Document, System};

fn with_users(users: &[(&str, u32)]) -> System {
    let system = System::new();
    system.write("etc/group", "sudo:x:27:ops\nstaff:x:50:anna\n");
    for (name, uid) in [("ops", 1000)].iter().chain(users) {
        system.append(
            "etc/passwd",
            &format!("{name}:x:{uid}:{uid}::/home/{name}:/bin/sh\n"),
        );
    }
    system
}

/// The range of the proposed accounts.
fn range(system: &System) -> Option<String> {
    let text = system.document().text;
    let (_, rest) = text.split_once("<accounts name=\"customers\" users=\"")?;
    Some(rest.split_once('"')?.0.to_owned())
}

#[test]
fn homes_become_accounts_once_and_their_services_get_no_zone() {
    let system = with_users(&[("anna", 2001), ("bob", 2002)]);
    system.write("srv/www/bob/index.php", "");
    let document = system.document();
    let expected = "<accounts name=\"customers\" users=\"2001-9999\" ScID=\"102001\">\n    \
                    <files own=\"/home /srv/www /run/user\" execute=\"/home /srv/www\"/>";
    assert!(document.text.contains(expected), "{}", document.text);

    system.service("blog", "User=anna\nStateDirectory=blog\n");
    let again = |base| {
        system
            .infer(&["--existing", document.arg(), "--base", base])
            .ends(0)
            .stdout
    };
    assert_eq!(again("1000"), document.text);
    system.service("webd", "");
    let extended = Document::of(again("102005")).text;
    assert!(
        extended.contains("<zone name=\"webd\" ScID=\"110000\">"),
        "{extended}"
    );
    assert!(
        !system
            .infer(&["--unit", "webd"])
            .ends(0)
            .stdout
            .contains("<accounts")
    );
}

#[test]
fn one_user_is_a_customer_only_with_a_pool() {
    let system = with_users(&[("anna", 2001)]);
    system.write(
        "etc/php/8.4/fpm/pool.d/www.conf",
        "[www]\nuser = www-data\n;user = anna\n",
    );
    assert_eq!(range(&system), None);
    system.write("etc/php/8.4/fpm/pool.d/anna.conf", "[anna]\nuser = $pool\n");
    assert_eq!(range(&system).unwrap(), "2001-9999");
    assert!(
        system
            .infer(&[])
            .stderr
            .contains("run one master for each customer")
    );
}

#[test]
fn range_of_accounts_ends_before_an_administrator() {
    for (file, text, expected) in [
        (
            "etc/sudoers",
            "eve ALL=(root) /bin/ls\n# eve ALL=(ALL) ALL\n",
            "2001-9999",
        ),
        ("etc/group", "wheel:x:10:root,eve\n", "2001-2004"),
        ("etc/group", "wheel:x:2005:\n", "2001-2004"),
        (
            "etc/sudoers.d/cloud",
            "eve ALL=(ALL) NOPASSWD:ALL\n",
            "2001-2004",
        ),
        ("etc/sudoers", "%staff ALL=(ALL) ALL\n", "2002-9999"),
        ("proc/self/loginuid", "2005", "2001-2004"),
        ("proc/self/status", "Uid:\t3000\t3000\n", "2001-2999"),
    ] {
        let system = with_users(&[("anna", 2001), ("bob", 2002), ("eve", 2005), ("zoe", 2006)]);
        system.append(file, text);
        assert_eq!(range(&system).unwrap(), expected, "{file}: {text}");
    }
}
