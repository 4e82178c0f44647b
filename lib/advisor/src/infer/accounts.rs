// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Notices a machine that hosts customers, and proposes an `<accounts>` whose range has no other local user in it.

use std::{collections::BTreeSet, ops::RangeInclusive, path::Path};

use dsi_engine::text::escape_unprintable;

use super::{
    error::InferError, existing::Existing, files::FileProposal, propose::Proposal, root::Root,
};
use crate::text::xml_comment;

/// The uids that `useradd` gives to people.
const PEOPLE: RangeInclusive<u32> = 1000..=59_999;
/// The groups whose members may become root.
const ADMIN_GROUPS: [&str; 4] = ["admin", "root", "sudo", "wheel"];
/// The directories that have one for each site.
const SITES: [&str; 2] = ["/srv/www", "/var/www"];
/// An account's ScID is its uid plus a multiple of this, so that the uid is easy to read from it.
const STEP: u32 = 100_000;

struct User<'a> {
    name: &'a str,
    uid: u32,
    gid: &'a str,
    home: &'a str,
}

impl<'a> User<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let [name, _, uid, gid, _, home, _] = Vec::from_iter(line.split(':'))[..] else {
            return None;
        };
        let uid = uid.parse().ok().filter(|it| PEOPLE.contains(it))?;
        Some(Self {
            name,
            uid,
            gid,
            home,
        })
    }

    /// The directory that has the home, if that is a usual place for customers.
    fn homes(&self) -> Option<&'a str> {
        let (parent, _) = self.home.trim_end_matches('/').rsplit_once('/')?;
        let is_plain = |it: &str| {
            !it.is_empty()
                && it
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        };
        let is_usual = ["/home", "/srv/", "/var/www"]
            .iter()
            .any(|it| parent.starts_with(it));
        (is_usual && parent.split('/').skip(1).all(is_plain)).then_some(parent)
    }
}

/// The lines of an `<accounts>`; `None` unless the machine has two customers, or one with a pool of PHP-FPM.
pub(crate) fn propose(
    root: &Root,
    (proposal, files): (&Proposal, &FileProposal),
    existing: Option<&Existing<'_>>,
    notes: &mut Vec<String>,
) -> Result<Option<String>, InferError> {
    let policy = existing.map(|it| it.compiled().policy());
    if policy.is_some_and(|it| !it.meta().accounts().is_empty()) {
        return Ok(None);
    }
    let passwd = root.read(Path::new("/etc/passwd"))?.unwrap_or_default();
    let mut users = Vec::from_iter(passwd.lines().filter_map(User::parse));
    users.sort_by_key(|it| it.uid);
    let (admins, pools) = (administrators(root, &users)?, pool_users(root));
    let has_pool = |it: &User<'_>| pools.contains(it.name);
    let is_customer =
        |it: &User<'_>| !admins.contains(&it.uid) && (it.homes().is_some() || has_pool(it));
    let (customers, others): (Vec<_>, Vec<_>) = users.iter().partition(|it| is_customer(it));
    // The administrator who runs this may be in a directory service, and so not among the users.
    let others: BTreeSet<u32> = others
        .iter()
        .map(|it| it.uid)
        .chain(admins.iter().copied())
        .collect();
    let runs = customers.chunk_by(|a, b| others.range(a.uid..=b.uid).next().is_none());
    let run = runs.max_by_key(|it| it.len()).unwrap_or_default();
    let has_pools = run.iter().any(|it| has_pool(it));
    let Some((first, last)) = run
        .first()
        .zip(run.last())
        .filter(|_| run.len() > 1 || has_pools)
    else {
        return Ok(None);
    };
    // The range leaves room for later customers.
    let (first, round) = (first.uid, last.uid / 10_000 * 10_000 + 9999);
    let last = others
        .range(first..)
        .next()
        .map_or(round, |next| round.min(next.saturating_sub(1).max(first)));

    let mut taken = existing.map_or(Vec::new(), |policy| policy.taken_scids().to_vec());
    taken.extend(proposal.zones.iter().map(|it| (it.scid, it.scid)));
    let is_free = |base: &u32| {
        taken
            .iter()
            .all(|it| it.1 < base + first || base + last < it.0)
    };
    let Some(base) = (1..20_000).map(|it| it * STEP).find(is_free) else {
        return Ok(None);
    };
    let mut name = "customers".to_owned();
    while existing.is_some_and(|it| it.has_name(&name))
        || proposal.zones.iter().any(|it| it.name == name)
    {
        name.push('_');
    }

    let mut homes: BTreeSet<&str> = run.iter().filter_map(|it| it.homes()).collect();
    let has_site = |top: &&str| {
        let names = root.names(Path::new(top)).unwrap_or_default();
        run.iter().any(|user| {
            names
                .binary_search_by(|it| it.as_str().cmp(user.name))
                .is_ok()
        })
    };
    homes.extend(SITES.into_iter().filter(has_site));
    // A path cannot be private twice.
    let proposed = files.additions.iter().flat_map(|it| &it.paths);
    let mut closed = Vec::from_iter(
        proposed
            .filter(|(_, role)| role.closes())
            .map(|(it, _)| it.as_bytes()),
    );
    closed.extend(
        policy
            .iter()
            .flat_map(|it| it.files())
            .filter(|it| it.role.closes())
            .map(|it| it.path),
    );
    let list = |more: Option<&str>| {
        let paths = homes.iter().copied().chain(more);
        Vec::from_iter(paths.filter(|it| !closed.contains(&it.as_bytes()))).join(" ")
    };
    let lists = [("own", list(Some("/run/user"))), ("execute", list(None))];
    let attributes = lists.iter().filter(|(_, it)| !it.is_empty());
    let attributes: String = attributes
        .map(|(role, it)| format!(" {role}=\"{it}\""))
        .collect();

    notes.push(format!(
        "review <accounts>: it confines every user with a uid from {first} to {last}, even under sudo, so give later \
         administrators other uids"
    ));
    let left = customers
        .iter()
        .filter(|it| !(first..=last).contains(&it.uid));
    let left = Vec::from_iter(left.map(|it| it.name)).join(" ");
    if !left.is_empty() {
        let note = format!(
            "these users need a further <accounts>, because other users' uids lie between: {left}"
        );
        notes.push(escape_unprintable(&note));
    }
    if has_pools {
        notes.push(
            "a PHP-FPM master with a zone keeps all its pools in that zone; run one master for each customer, in a unit \
             with User= that no workload selects"
                .to_owned(),
        );
    }
    Ok(Some(format!(
        "\n{}  <accounts name=\"{name}\" users=\"{first}-{last}\" ScID=\"{}\">\n    <files{attributes}/>\n  </accounts>\n",
        xml_comment(
            "REVIEW: each of these uids is a zone of its own. No administrator may have one."
        ),
        base + first,
    )))
}

/// The text of the files in a directory. A user other than root cannot read all of them.
fn texts(root: &Root, directory: &Path) -> Vec<String> {
    let names = root.names(directory).unwrap_or_default();
    names
        .iter()
        .filter_map(|it| root.read(&directory.join(it)).ok()?)
        .collect()
}

/// The uids of those who may use sudo, and of the user who runs this.
fn administrators(root: &Root, users: &[User<'_>]) -> Result<BTreeSet<u32>, InferError> {
    let mut sudoers = texts(root, Path::new("/etc/sudoers.d"));
    sudoers.extend(root.read(Path::new("/etc/sudoers")).ok().flatten());
    // A user who may run only some commands can be a customer. An alias counts whatever it may run.
    let lines = sudoers.iter().flat_map(|it| it.lines()).map(str::trim);
    let lines = lines
        .filter(|it| !it.starts_with('#') && (it.ends_with("ALL") || it.starts_with("User_Alias")));
    let mut names: BTreeSet<&str> = lines
        .flat_map(|it| it.split('(').next())
        .flat_map(|it| it.split([' ', '\t', ',', '=']))
        .collect();
    let (groups, mut gids) = (
        root.read(Path::new("/etc/group"))?.unwrap_or_default(),
        Vec::new(),
    );
    for line in groups.lines() {
        if let [group, _, gid, members] = Vec::from_iter(line.split(':'))[..]
            && (ADMIN_GROUPS.contains(&group) || names.contains(format!("%{group}").as_str()))
        {
            names.extend(members.split(','));
            gids.push(gid);
        }
    }
    let admins = users
        .iter()
        .filter(|it| names.contains(it.name) || gids.contains(&it.gid));
    // The login uid survives su and sudo.
    let login = root.read(Path::new("/proc/self/loginuid")).ok().flatten();
    let sudo = std::env::var("SUDO_UID")
        .ok()
        .filter(|_| root.path() == Path::new("/"));
    let callers = login.into_iter().chain(sudo);
    let callers = callers.filter_map(|it| it.trim().parse().ok());
    let status = root
        .read(Path::new("/proc/self/status"))
        .ok()
        .flatten()
        .unwrap_or_default();
    let own = status.lines().find_map(|it| {
        it.strip_prefix("Uid:")?
            .split_whitespace()
            .next()?
            .parse::<u32>()
            .ok()
    });
    Ok(admins.map(|it| it.uid).chain(callers).chain(own).collect())
}

/// The names of the users that pools of PHP-FPM run as.
fn pool_users(root: &Root) -> BTreeSet<String> {
    let versions = root.names(Path::new("/etc/php")).unwrap_or_default();
    let directories = versions
        .iter()
        .map(|it| format!("/etc/php/{it}/fpm/pool.d"));
    let directories = directories.chain(["/etc/php-fpm.d".to_owned()]);
    let pools = Vec::from_iter(directories.flat_map(|it| texts(root, Path::new(&it))));
    let mut users = BTreeSet::new();
    let mut pool = "";
    for line in pools.iter().flat_map(|it| it.lines()).map(str::trim) {
        match line.split_once('=') {
            Some((key, user)) if key.trim() == "user" => {
                users.insert(user.trim_matches([' ', '\t', '"']).replace("$pool", pool));
            }
            None if line.starts_with('[') => pool = line.trim_matches(['[', ']']),
            _ => {}
        }
    }
    users
}
