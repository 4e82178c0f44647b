//! Reads whose jobs cron runs. Most jobs end too soon for a scan to see their processes.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The directories of the users' own crontabs, on Debian and on EL.
const SPOOLS: [&str; 2] = ["/var/spool/cron/crontabs", "/var/spool/cron"];

/// A job of a user other than root.
pub(super) struct Job {
    pub(crate) user: u32,
    pub(crate) crontab: String,
    /// `None` stands for all of a user's own crontab. That is not read, because the user chooses its size.
    pub(crate) command: Option<String>,
}

/// The jobs under a root directory. What cannot be read has none.
pub(super) fn jobs(root: &Path) -> Vec<Job> {
    let outer = |path: &str| root.join(path.trim_start_matches('/'));
    let names = |directory: &str| {
        let entries = fs::read_dir(outer(directory)).into_iter().flatten();
        entries.filter_map(|it| it.ok()?.file_name().into_string().ok())
    };
    let mut jobs = Vec::new();
    for spool in SPOOLS {
        jobs.extend(names(spool).filter_map(|name| {
            let crontab = format!("{spool}/{name}");
            let data = fs::symlink_metadata(outer(&crontab))
                .ok()
                .filter(fs::Metadata::is_file)?;
            // The owner saves a look-up for each account. cronie leaves root the owner of what root installs.
            let user = Some(data.uid())
                .filter(|it| *it != 0)
                .or_else(|| uid(&name))?;
            Some(Job {
                user,
                crontab,
                command: None,
            })
        }));
    }
    // cron ignores backups such as `php.dpkg-old`.
    let parts = names("/etc/cron.d").filter(|it| !it.contains(['.', '~']));
    let parts = parts.map(|name| format!("/etc/cron.d/{name}"));
    for crontab in parts.chain(["/etc/crontab".to_owned()]) {
        let text = fs::read(outer(&crontab)).unwrap_or_default();
        jobs.extend(String::from_utf8_lossy(&text).lines().filter_map(|line| {
            let times = match line.trim_start().chars().next()? {
                '@' => 1,
                '*' | '0'..='9' => 5,
                _ => return None,
            };
            let mut words = line.split_whitespace().skip(times);
            Some(Job {
                user: uid(words.next()?)?,
                crontab: crontab.clone(),
                command: Some(Vec::from_iter(words).join(" ")),
            })
        }));
    }
    jobs.sort_by(|a, b| a.crontab.cmp(&b.crontab));
    jobs
}

/// The uid of a user other than root.
fn uid(name: &str) -> Option<u32> {
    Some(uzers::get_user_by_name(name)?.uid()).filter(|it| *it != 0)
}
