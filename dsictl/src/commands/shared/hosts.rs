// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The names that zones have looked up for the addresses in flows.

use std::{
    collections::{BTreeSet, HashMap},
    net::IpAddr,
};

use dsi_api::{v1, zones::MAX_HOSTS};
use dsi_engine::host::is_name;
use tonic::{Response, Status};

use crate::{client::session::Session, failure::Failure};

/// The names by the client's node and zone, and the server's address.
#[derive(Default)]
pub struct HostNames(HashMap<(u32, u32, IpAddr), Vec<String>>);

impl HostNames {
    /// Fetches the names for these flows from the leader.
    pub async fn fetch(session: &Session, flows: &[v1::Flow]) -> Result<Self, Failure> {
        Self::fetch_with(flows, async |hosts| {
            session.zones().get_host_names(hosts).await
        })
        .await
    }

    async fn fetch_with(
        flows: &[v1::Flow],
        get_host_names: impl AsyncFn(v1::Hosts) -> Result<Response<v1::Hosts>, Status>,
    ) -> Result<Self, Failure> {
        let servers = BTreeSet::from_iter(flows.iter().filter_map(v1::Flow::outside_server));
        let asked = Vec::from_iter(
            servers
                .into_iter()
                .map(|(snid, scid, address)| v1::Host::new(snid, scid, address, Vec::new())),
        );
        let mut found = HashMap::new();
        for hosts in asked.chunks(MAX_HOSTS).map(<[_]>::to_vec) {
            let answer = get_host_names(hosts.into()).await;
            let answer = answer.map_err(Failure::server("fetching the host names"))?;
            found.extend(answer.into_inner().hosts.into_iter().filter_map(|mut it| {
                it.names.retain(|name| is_name(name.as_bytes()));
                Some(((it.snid, it.scid, it.address.parse().ok()?), it.names))
            }));
        }
        Ok(Self(found))
    }

    /// The names of a flow's server, the newest first.
    pub fn of(&self, flow: &v1::Flow) -> &[String] {
        let names = flow.outside_server().and_then(|it| self.0.get(&it));
        names.map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use dsi_engine::ScId;
    use tonic::Code;

    use super::*;

    /// The names of a flow's server, if the leader answers with this name or error.
    async fn names(answer: Result<&str, Code>) -> Result<Vec<String>, Failure> {
        let flows = [v1::Flow {
            tscid: ScId::OUTSIDE.0,
            address: "192.0.2.1".into(),
            port: 443,
            ..v1::Flow::default()
        }];
        let leader = async |mut request: v1::Hosts| {
            let name = answer.map_err(|code| Status::new(code, "refused"))?;
            request.hosts[0].names.push(name.into());
            Ok(Response::new(request))
        };
        let found = HostNames::fetch_with(&flows, leader).await?;
        Ok(found.of(&flows[0]).to_vec())
    }

    #[tokio::test]
    async fn errors_are_reported() {
        assert_eq!(names(Ok("a.example")).await.unwrap(), ["a.example"]);
        for code in [Code::Unavailable, Code::PermissionDenied, Code::Internal] {
            let failure = names(Err(code)).await.unwrap_err();
            assert!(
                matches!(&failure, Failure::Server { status, .. } if status.code() == code),
                "{failure}"
            );
        }
    }
}
