//! A server that is killed while it writes: each operation takes effect completely or not at all, and can be repeated.
//!
//! strace sends SIGKILL as one of the server's threads enters a system call.

use std::error::Error;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use dsi_api::v1::{self, admin_client::AdminClient};
use dsi_enrolment::token::JoinToken;
use dsi_testing::{Cluster, Killed, effort};
use smd::membership::identity::join::{JoinOptions, join};
use smd::membership::identity::renewal;
use smd::store::directory::Directory;
use tokio_stream::StreamExt as _;
use tonic::transport::Channel;

use crate::SSD;

/// When to kill the server: in the middle of a transaction, at its end, before any write, and at the ends of later
/// transactions.
const MOMENTS: [&str; 5] = [
    "pwrite64:when=2",
    "fdatasync:when=1",
    "pwrite64:when=1",
    "fdatasync:when=2",
    "fdatasync:when=3",
];

fn aim(server: &Killed, moment: &str) -> Killed {
    let strace = Command::new("strace")
        .args([
            "-f",
            "-o/dev/null",
            &format!("--inject={moment}:signal=KILL"),
            &format!("-p{}", server.0.id()),
        ])
        .stderr(Stdio::piped())
        .spawn();
    let (mut strace, mut said) = (Killed(strace.unwrap()), String::new());
    BufReader::new(strace.0.stderr.as_mut().unwrap())
        .read_line(&mut said)
        .unwrap();
    assert!(said.contains(" attached"), "{said}");
    strace
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Join,
    Renewal,
    SetQuarantine,
    RotateKeys,
}

impl Step {
    async fn take(
        self,
        admin: &mut AdminClient<Channel>,
        node: &Directory,
        token: &JoinToken,
    ) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Join => {
                drop(join(node, token, &JoinOptions::at(&[[192, 0, 2, 1].into()])).await?)
            }
            Self::Renewal => {
                let renewed = renewal::renew(node, &token.servers, &node.credentials()?).await?;
                renewal::take_up(&token.servers, &renewed).await?;
            }
            Self::SetQuarantine => {
                let request = v1::SetQuarantineRequest {
                    name: token.name.clone(),
                    held: true,
                    reason: String::new(),
                };
                admin.set_quarantine(request).await?;
            }
            Self::RotateKeys => drop(
                admin
                    .rotate_keys(v1::RotateKeysRequest { force: true })
                    .await?,
            ),
        }
        Ok(())
    }

    /// Whether the interrupted operation took effect. The state and the journal must agree on that. A certificate
    /// renewal shows in neither.
    async fn is_done(self, admin: &mut AdminClient<Channel>) -> bool {
        let status = admin
            .get_status(v1::GetStatusRequest::default())
            .await
            .unwrap()
            .into_inner();
        let done = match self {
            Self::Join => !status.nodes.is_empty(),
            Self::Renewal => return true,
            Self::SetQuarantine => status.nodes[0].quarantine.is_some(),
            Self::RotateKeys => status.key_epoch.max(status.next_key_epoch) > 1,
        };
        let mut journal = admin
            .read_journal(v1::ReadJournalRequest { from: 1 })
            .await
            .unwrap()
            .into_inner();
        let written = journal
            .any(|entry| entry.unwrap().line.contains(&format!("\"{self:?}\"")))
            .await;
        assert_eq!(done, written, "{self:?}");
        done
    }
}

#[tokio::test]
async fn enrolment_renewal_quarantine_and_rotation_can_be_retried_after_a_server_crash() {
    for moment in MOMENTS.into_iter().take(effort(2, MOMENTS.len())) {
        let mut cluster = Cluster::spawn(SSD).await;
        let node = Directory::new(&cluster.directory.path().join("node"));
        let token = cluster.token("munster").await;
        let mut admin = cluster.admin().await;
        for step in [
            Step::Join,
            Step::Renewal,
            Step::SetQuarantine,
            Step::RotateKeys,
        ] {
            let strace = aim(cluster.first.process.as_ref().unwrap(), moment);
            let answered = step.take(&mut admin, &node, &token).await.is_ok();
            // strace counts system calls per thread, so the call that triggers the kill may never happen. The server is
            // then killed after its response.
            assert!(
                !answered || !moment.ends_with("=1"),
                "{step:?} was answered before {moment}"
            );
            drop(strace);
            cluster.first.kill();
            cluster.first.start().await;
            admin = cluster.admin().await;
            if !answered {
                let done = step.is_done(&mut admin).await;
                println!("{step:?}, killed at {moment}: done {done}");
                step.take(&mut admin, &node, &token).await.unwrap();
            }
            assert!(step.is_done(&mut admin).await, "{step:?} at {moment}");
        }
    }
}
