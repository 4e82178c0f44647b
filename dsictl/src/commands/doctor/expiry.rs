// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What runs out on a node that reaches no server, and so cannot be seen from the leader.

use dsi_advisor::time::{self, moment_ms};
use dsi_node::files::NodeFiles;
use dsi_pki::Lifetime;

use super::findings::{Severity, Subject};

const WEEK: i64 = 7 * 24 * 3600;
const RECONNECT: &str = "see `journalctl -u smd` for why it has no server";

pub fn check(directory: &NodeFiles, name: &str, this: &mut Subject<'_>) {
    let now = i64::try_from(time::now()).unwrap_or(i64::MAX);
    let own = directory.credentials().ok().and_then(|it| it.own);
    if let Some(life) = own.and_then(|it| Lifetime::of_certificate(&it.certificate_der).ok()) {
        check_certificate([life.made, life.ends], now, name, this);
    }
    if let Some(ends) = directory.lease_ends() {
        check_lease(ends, now, this);
    }
}

fn check_certificate([made, ends]: [i64; 2], now: i64, name: &str, this: &mut Subject<'_>) {
    let at = moment_ms(ends.saturating_mul(1000));
    if ends <= now {
        this.problem(
            "node-certificate",
            format!("its certificate expired at {at}, so it keeps its policy and gets no other"),
            format!("re-enrol it with `dsictl node join-token {name} --again`; reboot a pool's member with a token instead"),
        );
    } else if ends - now < (ends - made) / 4 {
        let message = format!("its certificate is overdue for renewal, and expires at {at}");
        this.problem("node-certificate", message, RECONNECT);
    }
}

fn check_lease(ends: i64, now: i64, this: &mut Subject<'_>) {
    let at = moment_ms(ends.saturating_mul(1000));
    let (severity, verb) = match ends.saturating_sub(now) {
        ..=0 => (Severity::Problem, "has rejected all other nodes since"),
        1..WEEK => (Severity::Problem, "will reject all other nodes at"),
        _ => (Severity::Warning, "will reject all other nodes at"),
    };
    let message = format!("it has no server, and {verb} {at}");
    this.add(severity, "key-lease", message, RECONNECT);
}

#[cfg(test)]
mod tests {
    use super::{
        super::findings::{Findings, Severity::*},
        *,
    };

    #[test]
    fn certificate_and_lease_are_reported_before_they_run_out() {
        let codes = |week| {
            let mut found = Findings::default();
            let this = &mut found.about("node");
            check_certificate([0, 12 * WEEK], week * WEEK + 1, "a", this);
            check_lease(10 * WEEK, week * WEEK + 1, this);
            found.codes()
        };
        assert_eq!(codes(8), [(Warning, "key-lease")]);
        let both = [(Problem, "node-certificate"), (Problem, "key-lease")];
        assert_eq!([codes(9), codes(12)], [both; 2]);
    }
}
