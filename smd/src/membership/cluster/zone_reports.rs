//! Sends the scan's zone reports and the names of hosts to the server, and passes its orders to restart units to the scan.

use std::time::Duration;

use dsi_api::v1::Hosts;
use dsi_api::v1::zone_reports_client::ZoneReportsClient;
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::network::hosts::Reported;
use crate::zones::scan::ZoneLink;

/// The pause before a failed report is sent again.
const RETRY: Duration = Duration::from_secs(5);

/// Sends the current report and every later one. `channel` must be that of the manager's stream.
pub(super) async fn send(channel: Channel, mut link: ZoneLink) {
    let mut client = ZoneReportsClient::new(channel);
    for sequence in 1.. {
        let mut report = link.reports.borrow_and_update().clone();
        report.sequence = sequence;
        let orders = &link.orders;
        let exchange = async {
            match client.report_zones(report).await {
                Ok(order) => orders.send(order.into_inner()),
                Err(status) => {
                    tracing::debug!(%status, "cannot send the zone report");
                    tokio::time::sleep(RETRY).await;
                    return;
                }
            }
            std::future::pending().await
        };
        tokio::select! {
            () = exchange => {}
            changed = link.reports.changed() => if changed.is_err() {
                break;
            },
        }
    }
}

/// Sends the names of the addresses in this node's flows, and then their changes.
pub(super) async fn send_hosts(channel: Channel, mut reported: watch::Receiver<Reported>) {
    let (mut client, mut sent) = (ZoneReportsClient::new(channel), 0);
    loop {
        let (hosts, last) = reported.borrow_and_update().since(sent);
        if hosts.is_empty() {
            match reported.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }
        match client.report_hosts(Hosts::from(hosts)).await {
            Ok(_) => sent = last,
            Err(status) => {
                tracing::debug!(%status, "cannot send the names of hosts");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}
