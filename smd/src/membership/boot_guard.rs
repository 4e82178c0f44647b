//! The boot guard: keeps the zones' services from starting while the kernel has no policy. If it has no module
//! either, the guard also closes the ports that the stored policy closes.
//!
//! `smd` creates [`MARKER`] once the kernel has a policy. If it is missing after smd's start, `dsi-guard.service` runs `smd guard`,
//! which gives the zones' units a runtime drop-in that asserts the marker. A normal boot changes no unit, and since the assertion
//! is only checked at a unit's start, nothing that happens to smd later stops a service.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use dsi_engine::Image;
use dsi_netlink::{Mode, Netlink};
use dsi_node::config::MARKER;
use dsi_node::files::PersistError;
use dsi_node::processes::unit_of;
use rustix::process::{Pid, Signal, kill_process};

use crate::network::perimeter::fallback;
use crate::store::directory::Directory;
use crate::store::selectors::Selector;
use crate::system::distribution::Family;
use crate::system::file_label::label_of;
use crate::system::systemctl;
use crate::system::units::files::UnitFiles;
use crate::system::units::{is_within, stem, template_of};

const OWN_UNITS: [&str; 6] = [
    "smd.service",
    "ssd.service",
    "dsi-guard.service",
    "dsi-join.service",
    "dsi-join-late.service",
    "dsi-depart.service",
];
const MODULE: &str = "/sys/module/dsm";
const RUNTIME_UNITS: &str = "/run/systemd/system";
/// The name of the boot guard's systemd drop-ins. The package's `postrm` removes files of this name.
const DROP_IN: &str = "50-dsi-guard.conf";

/// Why the guard could not do its work.
#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    /// Neither the list of selectors nor the policy is readable.
    #[error("cannot determine the zones' services, so they start UNCONFINED: {0}")]
    Unknown(String),
    /// A drop-in cannot be written.
    #[error("{}: {source}", path.display())]
    DropIn {
        /// The drop-in's directory.
        path: PathBuf,
        /// The error of the write.
        source: io::Error,
    },
    /// systemd does not answer.
    #[error("systemctl {command}: {why}")]
    Systemctl {
        /// The `systemctl` subcommand.
        command: String,
        /// The error output of `systemctl`, or why it could not be run.
        why: String,
    },
    /// The nftables table cannot be loaded.
    #[error(
        "the kernel module dsm is not loaded, and all ports are OPEN, because they cannot be closed: {0}"
    )]
    Ports(io::Error),
    /// The boot guard has closed the ports, and no unit needs to be blocked.
    #[error("{0}")]
    Closed(String),
    /// The boot guard has done its work, and has blocked some units from starting.
    #[error("{advice} Not started: {}", .units.join(" "))]
    Held {
        /// The cause and the fix.
        advice: String,
        /// The units that were blocked.
        units: Vec<String>,
    },
}

impl Selector {
    /// The unit or template that the selector names, as systemd spells it.
    fn unit(&self) -> Option<String> {
        let unit = match self.name.starts_with('/') {
            true => unit_of(&self.name),
            false => &self.name,
        };
        (!unit.is_empty() && !unit.contains('/')).then(|| unit.replace("@*.", "@."))
    }

    /// The innermost slice of a cgroup that consists of slices.
    fn slice(&self) -> Option<&str> {
        let last = self.name.rsplit('/').next();
        last.filter(|last| last.ends_with(".slice") && self.unit().is_none())
    }

    fn selects(&self, service: &Service) -> bool {
        if let Some(unit) = self.unit() {
            return unit == service.name || Some(unit) == template_of(&service.name);
        }
        let file = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
        let is_program = |program: &PathBuf| {
            let wanted = Path::new(&self.path);
            // Programs are compared by path as well as by inode, because network file systems are not mounted yet.
            let is_same =
                wanted == program || file(wanted).is_some_and(|it| Some(it) == file(program));
            (self.path.is_empty() || is_same)
                && (self.label.is_none() || self.label == label_of(program).map(|it| it.0))
        };
        let in_slice = |slice| is_within(&service.slice, slice);
        let has_user = |first| {
            let users = first..=self.last_user.unwrap_or(first);
            service.user.is_some_and(|it| users.contains(&it))
        };
        (self.name.is_empty() || self.slice().is_some_and(in_slice))
            && self.user.is_none_or(has_user)
            && service.programs.iter().any(is_program)
    }
}

/// A service, as `systemctl show` describes it.
#[derive(Debug, Default)]
struct Service {
    name: String,
    slice: String,
    user: Option<u32>,
    programs: Vec<PathBuf>,
    sockets: Vec<String>,
}

impl Service {
    const PROPERTIES: &str = "--property=Id,Slice,User,ExecStart,TriggeredBy";

    fn parse(shown: &str) -> Self {
        let mut service = Self::default();
        for (property, value) in shown.lines().filter_map(|line| line.split_once('=')) {
            match property {
                "Id" => value.clone_into(&mut service.name),
                "Slice" => value.clone_into(&mut service.slice),
                "User" => service.user = uid(value),
                "ExecStart" => {
                    let path = value.strip_prefix("{ path=");
                    let path = path.and_then(|rest| rest.split(" ; ").next());
                    service.programs.extend(path.map(PathBuf::from));
                }
                "TriggeredBy" => {
                    let sockets = value.split(' ').filter(|unit| unit.ends_with(".socket"));
                    service.sockets = sockets.map(str::to_owned).collect();
                }
                _ => {}
            }
        }
        service
    }

    /// All installed services, as their files describe them.
    fn installed(files: &UnitFiles) -> Vec<Self> {
        let service = |name: &str| {
            let (settings, stem) = (files.settings(name), stem(name));
            let socket = Some(format!("{stem}.socket")).filter(|it| files.has(it));
            Self {
                name: name.to_owned(),
                slice: match (settings.slice.is_empty(), name.contains('@')) {
                    (false, _) => settings.slice,
                    (true, true) => format!("system-{}.slice", stem.replace('-', "\\x2d")),
                    (true, false) => "system.slice".to_owned(),
                },
                user: uid(&settings.user),
                programs: settings.programs.iter().map(PathBuf::from).collect(),
                sockets: socket.into_iter().collect(),
            }
        };
        let names = files.names().filter(|it| it.ends_with(".service"));
        names.map(service).collect()
    }
}

/// The user ID that a service's `User=` stands for.
fn uid(user: &str) -> Option<u32> {
    let by_name = || uzers::get_user_by_name(user).map(|user| user.uid());
    match user {
        "" => Some(0),
        _ => user.parse().ok().or_else(by_name),
    }
}

/// The units that must not start.
fn selected(selectors: &BTreeSet<Selector>, services: &[Service]) -> BTreeSet<String> {
    let mut units = BTreeSet::new();
    for selector in selectors {
        let is_whole = selector.user.is_none() && selector.path.is_empty();
        let slice = selector.slice();
        let slice = slice.filter(|_| is_whole && selector.label.is_none());
        units.extend(selector.unit().or(slice.map(str::to_owned)));
    }
    for service in services {
        if selectors.iter().any(|selector| selector.selects(service)) {
            units.insert(service.name.clone());
            units.extend(service.sockets.iter().cloned());
        }
    }
    // With Accept=yes, foo.socket starts instances of foo@.service that do not exist yet.
    let templates = units.iter().filter_map(|it| it.strip_suffix("@.service"));
    let sockets: Vec<_> = templates.map(|stem| format!("{stem}.socket")).collect();
    units.extend(sockets);
    // DSI's own units are never blocked, because recovery depends on them.
    units.retain(|unit| !OWN_UNITS.contains(&unit.as_str()));
    units
}

/// Keeps the zones' units from starting until [`MARKER`] exists. Without the module, it keeps the ports closed until then.
///
/// # Errors
/// [`GuardError::Held`] or [`GuardError::Closed`] if it has done either, so that the guard's own unit fails and shows the advice.
pub async fn guard(directory: &Directory) -> Result<(), GuardError> {
    if Path::new(MODULE).exists() {
        return hold(directory);
    }
    let closed = fallback::close(directory).await.map_err(GuardError::Ports);
    let held = hold(directory);
    match closed {
        Ok(true) => held.and(Err(GuardError::Closed(advice(false)))),
        Ok(false) => held,
        Err(error) => {
            if let Err(held) = held {
                tracing::error!("{held}");
            }
            Err(error)
        }
    }
}

fn hold(directory: &Directory) -> Result<(), GuardError> {
    let mut selectors = stored(directory)?;
    let status = Netlink::open().and_then(|mut module| module.status());
    if status.is_ok_and(|status| status.mode == Mode::Closed) {
        // In closed mode the module itself refuses to execute labelled programs, so the guard need not block them.
        // Under a boot policy they may be allowed.
        selectors.retain(|selector| selector.label.is_none());
    }
    if selectors.is_empty() {
        return Ok(());
    }
    let services = services().unwrap_or_else(|error| {
        tracing::error!(%error, "systemd does not list the services; reading their files instead");
        Service::installed(&UnitFiles::read(Path::new("/")))
    });
    let units = selected(&selectors, &services);
    if units.is_empty() {
        return Ok(());
    }
    let advice = advice(Path::new(MODULE).exists());
    let failures: BTreeMap<_, _> = units
        .iter()
        .map(|unit| Path::new(RUNTIME_UNITS).join(format!("{unit}.d")))
        .filter_map(|path| Some((path.clone(), write_drop_in(&path, &advice).err()?)))
        .collect();
    if let Err(error) = systemctl::systemctl(&["daemon-reload"]) {
        // A signal cannot time out, but neither does it confirm the reload.
        let signalled = match kill_process(Pid::INIT, Signal::HUP) {
            Ok(()) => "sent SIGHUP to systemd instead".to_owned(),
            Err(error) => format!("cannot send SIGHUP to systemd either: {error}"),
        };
        let units = Vec::from_iter(units).join(" ");
        return Err(GuardError::Systemctl {
            command: "daemon-reload".to_owned(),
            why: format!(
                "{error}; {signalled}. These units may start UNCONFINED; stop those that run: {units}. {advice}"
            ),
        });
    }
    if let Err(error) = log_for(&units, &advice) {
        tracing::warn!(%error, "cannot write to the units' journals");
    }
    Err(match failures.into_iter().next() {
        Some((path, source)) => GuardError::DropIn { path, source },
        None => GuardError::Held {
            advice,
            units: units.into_iter().collect(),
        },
    })
}

/// The stored selectors or, failing that, those of the stored policy.
fn stored(directory: &Directory) -> Result<BTreeSet<Selector>, GuardError> {
    let unknown = |error: PersistError| GuardError::Unknown(error.to_string());
    let listed = directory.selectors();
    if let Ok(Some(selectors)) = listed {
        return Ok(selectors);
    }
    let Some(policy) = directory.policy().map_err(unknown)? else {
        // If neither the selectors nor a policy are stored, the node has never had a policy.
        return listed.map(Option::unwrap_or_default).map_err(unknown);
    };
    let image = Image::validate(&policy.image);
    let image = image.map_err(|error| GuardError::Unknown(error.to_string()))?;
    Ok(Selector::all(&image))
}

fn advice(has_module: bool) -> String {
    let cause = match has_module {
        true => "the kernel has no DSI policy of the cluster, because smd has failed or could not install the stored one. See `journalctl -b -u smd`; \
                 a running smd fetches the policy from a server."
            .to_owned(),
        false => {
            let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").ok();
            let release = release.as_deref().map_or("RELEASE", str::trim);
            format!(
                "the kernel module dsm is not loaded, so only the ports that the policy opens from outside to default are open. \
                 Install the packages {}; or boot a kernel that has the module.",
                Family::local().module_packages(release)
            )
        }
    };
    format!(
        "DSI does not start the services of its zones: {cause} Then run `systemctl start sockets.target multi-user.target`. To start them \
         unconfined instead, first run `touch {MARKER}`."
    )
}

fn write_drop_in(directory: &Path, advice: &str) -> io::Result<()> {
    std::fs::create_dir_all(directory)?;
    let text = format!("# {advice}\n[Unit]\nAssertPathExists={MARKER}\n");
    std::fs::write(directory.join(DROP_IN), text)
}

/// Logs the advice so that `systemctl status` shows it for each of the units.
fn log_for(units: &BTreeSet<String>, advice: &str) -> io::Result<()> {
    for unit in units {
        let mut logger = Command::new("logger");
        let mut logger = logger.arg("--journald").stdin(Stdio::piped()).spawn()?;
        let entry = format!(
            "MESSAGE={unit}: {advice}\nPRIORITY=3\nSYSLOG_IDENTIFIER=dsi-guard\nOBJECT_SYSTEMD_UNIT={unit}\n"
        );
        let stdin = logger.stdin.take();
        let written = stdin.map_or(Ok(()), |mut stdin| stdin.write_all(entry.as_bytes()));
        logger.wait()?;
        written?;
    }
    Ok(())
}

/// All services that are loaded or installed.
fn services() -> Result<Vec<Service>, GuardError> {
    let files = systemctl(&["list-unit-files", "--type=service", "--no-legend", "--full"])?;
    let installed = files.lines().filter_map(|line| line.split(' ').next());
    let mut arguments = vec!["show", "--all", Service::PROPERTIES, "--", "*.service"];
    arguments.extend(installed.filter(|name| !name.ends_with("@.service")));
    let shown = systemctl(&arguments)?;
    Ok(shown.split("\n\n").map(Service::parse).collect())
}

fn systemctl(arguments: &[&str]) -> Result<String, GuardError> {
    systemctl::systemctl(arguments).map_err(|error| GuardError::Systemctl {
        command: arguments.first().copied().unwrap_or_default().to_owned(),
        why: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(name: &str, user: Option<u32>, path: &str) -> String {
        let services = [
            ("ssh.service", "system.slice", "", "/bin/sh", "ssh.socket"),
            ("db@main.service", "system-db.slice", "70", "/bin/cat", ""),
            (
                "web.service",
                "shop-eu.slice",
                "33",
                "/bin/ls",
                "http.socket web.timer",
            ),
            ("late.service", "late.slice", "80", "/not/mounted", ""),
            ("smd.service", "system.slice", "", "/bin/cat", ""),
            ("mall.service", "shops.slice", "root", "/bin/cat", ""),
        ];
        let services = services.map(|(id, slice, user, program, triggers)| {
            Service::parse(&format!(
                "ExecStart={{ path={program} ; argv[]={program} -a=b ; ignore_errors=no }}\nSlice={slice}\nUser={user}\n\
                 Id={id}\nTriggeredBy={triggers}"
            ))
        });
        let selector = Selector {
            name: name.to_owned(),
            user,
            path: path.to_owned(),
            label: None,
            last_user: None,
        };
        Vec::from_iter(selected(&[selector].into(), &services)).join(" ")
    }

    #[test]
    fn units_are_held_by_name_with_their_sockets() {
        assert_eq!(held("web.service", None, ""), "http.socket web.service");
        assert_eq!(held("absent.service", None, ""), "absent.service");
        assert_eq!(
            held("db@*.service", None, ""),
            "db.socket db@.service db@main.service"
        );
        assert_eq!(
            held("/shops.slice/mall.service/a", None, ""),
            "mall.service"
        );
    }

    #[test]
    fn container_selectors_hold_the_engines_and_roots_podman_services() {
        let services = [("web", ""), ("rootless", "1000")].map(|(name, user)| {
            Service::parse(&format!(
                "Id={name}.service\nUser={user}\nExecStart={{ path=/usr/bin/podman ; }}"
            ))
        });
        let held = |selector: &str| {
            let source = format!(
                r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing"><zone name="a" ScID="10"><workload {selector}/></zone></DSP>"#
            );
            let document = dsp_schema::Policy::parse("policy.xml", source.as_bytes()).unwrap();
            let input = dsp_schema::CompileInput {
                cluster_uuid: [7; 16],
                version: 1,
            };
            let image = document.compile(&input).unwrap();
            let selectors = Selector::all(&Image::validate(&image).unwrap());
            Vec::from_iter(selected(&selectors, &services)).join(" ")
        };
        let engines = "containerd.service docker.service web.service";
        assert_eq!(held(r#"image="nginx""#), engines);
        assert_eq!(held(r#"unit="a.service""#), "a.service");
    }

    #[test]
    fn accounts_hold_the_services_of_their_users() {
        let services = [1999, 2000, 9999, 10000].map(|user| {
            Service::parse(&format!(
                "Id=u{user}.service\nUser={user}\nExecStart={{ path=/bin/a ; }}"
            ))
        });
        let source = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
            <accounts name="customers" users="2000-9999" ScID="102000"/></DSP>"#;
        let document = dsp_schema::Policy::parse("policy.xml", source.as_bytes()).unwrap();
        let compiled = dsp_schema::analysis::Compiled::of(document).unwrap();
        let selectors = Selector::all(&Image::validate(compiled.image()).unwrap());
        let held = Vec::from_iter(selected(&selectors, &services));
        assert_eq!(held, ["u2000.service", "u9999.service"]);
    }

    #[test]
    fn without_systemctl_the_unit_files_show_which_services_to_hold() {
        let root = crate::system::units::files::machine(&[
            ("web.service", "User=33\nExecStart=/opt/web"),
            ("web.socket", ""),
            ("db@.service", "ExecStart=/opt/db"),
            ("ssh.service", "ExecStart=/opt/sshd"),
        ]);
        let services = Service::installed(&UnitFiles::read(root.path()));
        let held = |name: &str, user, path: &str| {
            let selector = Selector {
                name: name.to_owned(),
                user,
                path: path.to_owned(),
                label: None,
                last_user: None,
            };
            Vec::from_iter(selected(&[selector].into(), &services)).join(" ")
        };
        assert_eq!(held("", Some(33), ""), "web.service web.socket");
        assert_eq!(held("", None, "/opt/db"), "db.socket db@.service");
        assert_eq!(
            held("/system.slice/system-db.slice", Some(0), ""),
            "db.socket db@.service"
        );
        assert_eq!(held("", Some(34), ""), "");
    }

    #[test]
    fn units_are_held_by_slice_user_and_program() {
        assert_eq!(
            held("/shop.slice", None, ""),
            "http.socket shop.slice web.service"
        );
        assert_eq!(held("/system.slice", Some(70), ""), "db@main.service");
        assert_eq!(held("", None, "/bin/cat"), "db@main.service mall.service");
        assert_eq!(held("", Some(0), "/bin/cat"), "mall.service");
        assert_eq!(held("", None, "/nowhere/cat"), "");
        assert_eq!(held("", None, "/not/mounted"), "late.service");
        assert_eq!(held("/docker", None, ""), "");
    }
}
