//! Containers of confined zones write their own files and volumes, and no others.

use super::{ENGINES, Engine, SHOP, attempt, logged, once, run};
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

/// The policy makes `/srv/north` private to the zone `north`.
pub fn volumes(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    run(node, "mkdir -p /srv/north /srv/unlisted")?;
    for Engine { name: engine, .. } in ENGINES {
        let in_container = |name: &str, script: &str| {
            let mounts = format!(
                "--volume {name}:/named --volume /anonymous --tmpfs /scratch --volume /srv/north:/north --volume /:/node"
            );
            let program = format!("sh -c '{script}'");
            attempt(node, &once(engine, &mounts, name, SHOP, &program))
        };
        let write = "for at in / /named /anonymous /scratch /dev/shm /north; do echo kept >$at/file || exit; done; echo >>/etc/hosts";
        in_container("north-files", write)?.ok()?;
        in_container("north-files", "busybox cat /named/file /north/file")?.says("kept\nkept")?;

        let inspect = format!("{engine} volume inspect --format '{{{{.Mountpoint}}}}' north-files");
        let volume = run(node, &inspect)?.stdout;
        let (volume, mark) = (volume.trim(), node.kernel_mark());
        let intrude = format!(
            "echo own >/named/file; busybox cat /named/file /north/file /node{volume}/file; echo >/node/srv/unlisted/file"
        );
        in_container("south-files", &intrude)?
            .says("own")?
            .says_not("kept")?;
        for path in ["/srv/north", volume, "/srv/unlisted"] {
            logged(
                node,
                mark,
                &[" sscid=20 ", &format!(" path={path}/file ")],
                1,
            )?;
        }
    }
    Ok(())
}
