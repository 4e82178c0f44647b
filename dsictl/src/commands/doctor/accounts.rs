// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Looks for the files and processes of deleted accounts. The next user with the same uid would inherit them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::PathBuf,
    sync::mpsc,
    thread,
    time::Duration,
};

use dsi_advisor::file_scan::path_of;
use dsi_engine::{Accounts, Image, ScId, image::FileRole};
use dsi_netlink::Netlink;
use dsi_node::files::NodeFiles;

use super::findings::Findings;

const SCOPE: &str = "deleted accounts";

/// Homes may be on a file server, and users in a directory service. Neither has to answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The most files and processes that are named for one uid.
const NAMED: usize = 5;

/// Checks the accounts of the policy that the node's manager has stored.
pub fn check(directory: &NodeFiles, found: &mut Findings) {
    let Ok(Some(bundle)) = directory.policy() else {
        return;
    };
    let Ok(image) = Image::validate(&bundle.image) else {
        return;
    };
    let accounts = *image.meta().accounts();
    if accounts.is_empty() {
        return;
    }
    let policy = image.policy();
    let own = policy.files().filter(|it| it.role == FileRole::Own);
    let own: BTreeSet<PathBuf> = own.map(|it| path_of(it.path)).collect();
    // Another check reports a module that does not answer.
    let tasks = Netlink::open()
        .and_then(|mut it| it.task_list())
        .unwrap_or_default();
    let tasks = Vec::from_iter(tasks.iter().map(|it| (it.pid, ScId(it.scid))));
    let (sender, result) = mpsc::channel();
    thread::spawn(move || {
        let exists = |user| uzers::get_user_by_uid(user).is_some();
        let mut found = Findings::default();
        report(&accounts, &own, &tasks, exists, &mut found);
        // The send fails only after the timeout.
        let _ = sender.send(found);
    });
    match result.recv_timeout(TIMEOUT) {
        Ok(more) => found.append(more),
        Err(_) => found.skip(SCOPE, "the own paths or the user database do not answer"),
    }
}

/// `tasks` has the PID and the zone of each process.
fn report(
    accounts: &Accounts,
    own: &BTreeSet<PathBuf>,
    tasks: &[(u32, ScId)],
    exists: impl Fn(u32) -> bool,
    found: &mut Findings,
) {
    let mut held = BTreeMap::<u32, Vec<String>>::new();
    for path in own {
        match fs::read_dir(path) {
            Ok(entries) => {
                let owned = entries
                    .flatten()
                    .filter_map(|it| Some((it.metadata().ok()?.uid(), it.path())));
                for (user, file) in owned.filter(|(user, _)| accounts.zone_of(*user).is_some()) {
                    held.entry(user)
                        .or_default()
                        .push(file.display().to_string());
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => found.skip(SCOPE, format!("{}: {error}", path.display())),
        }
    }
    for (pid, zone) in tasks {
        if let Some(user) = accounts.user_of(*zone) {
            held.entry(user).or_default().push(format!("process {pid}"));
        }
    }
    for (user, things) in held.into_iter().filter(|(user, _)| !exists(*user)) {
        let mut named = things[..things.len().min(NAMED)].join(", ");
        if things.len() > NAMED {
            named += &format!(" and {} more", things.len() - NAMED);
        }
        found.about("this node").warning(
            "deleted-account",
            format!("uid {user} has no user, and the next one with this uid would inherit {named}"),
            format!("if the user is deleted on all nodes, end the processes, and remove the files that `find PATH -uid {user}` lists in each own path"),
        );
    }
}

#[cfg(test)]
mod tests {
    use dsi_engine::image::AccountRange;

    use super::*;
    use crate::output::Report as _;

    #[test]
    fn only_what_a_missing_user_of_the_range_holds_is_reported() {
        let top = tempfile::tempdir().unwrap();
        fs::create_dir_all(top.path().join("anna/www")).unwrap();
        let user = top.path().metadata().unwrap().uid();
        let text = |first_user, exists: bool| {
            let accounts = Accounts::new([AccountRange {
                first_user,
                first_zone: ScId(100),
                count: 2,
                rule: 1,
            }]);
            let own = [top.path().to_owned(), top.path().join("missing")].into();
            let tasks = [(7, ScId(100)), (8, ScId(102))];
            let (mut found, mut text) = (Findings::default(), Vec::new());
            report(&accounts, &own, &tasks, |_| exists, &mut found);
            found.text(&mut text).unwrap();
            String::from_utf8(text).unwrap()
        };
        let both = format!("would inherit {}/anna, process 7\n", top.path().display());
        assert!(text(user, false).contains(&both), "{}", text(user, false));
        assert!(text(user, true).contains("warnings: 0"));
        let others = text(user + 1, false);
        assert!(
            others.contains("would inherit process 7\n") && others.contains("warnings: 1"),
            "{others}"
        );
    }
}
