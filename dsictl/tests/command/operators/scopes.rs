// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! An administrator who is limited to zones sees nothing of the other operator, through any RPC or command.

use std::collections::BTreeMap;

use dsi_api::v1::{self, zone_reports_client::ZoneReportsClient};
use dsi_testing::DEADLINE;
use dsi_transport::profile::Profile;
use prost::{
    Message,
    bytes::{Buf as _, BufMut as _},
};
use prost_types::FileDescriptorSet;
use tonic::{
    Code, Status, Streaming,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    transport::Channel,
};

use super::{MARKED_ADDRESS, MARKER, OTHER, OWN_ADDRESS, Provider, SHOP, assert_unmarked, words};
use crate::{admin::Administrator, common::shows};

/// The administrators' methods that know no scopes.
const REFUSED: &str = "AcknowledgeAlarms AddRoot ApplyPolicy ApproveNode BackUp Capture ChangeAddresses ChangeNetwork ChangeSigners \
    CheckPaths CreateAdministratorToken CreateJoinToken CreatePool CreatePoolToken CreateServerToken GetAuditLevels \
    GetKubernetes GetNetwork GetSigners ListAddresses ListAdministrators ListIdentities ListLogins ListProviders \
    ListRoots ListRuleUses ListServers PrunePool ReadEnforcement ReadJournal RemoveAdministrator RemoveNode \
    RemovePool RemoveProvider RemoveServer RestartUnits RestoreZones RetireRoot RevokeLogins RevokePoolToken \
    RotateIdentities RotateKeys SetAuditLevel SetKubernetes SetNodeId SetPhase SetPool SetProvider SetQuarantine \
    SetRecoveryKey SetRetention SetRoles SubmitAlarm TakePolicyBack UnblockPoolInstance";

/// The methods for nodes, and for those who have no certificate yet.
const NOT_FOR_ADMINISTRATORS: &str = "BeginCloudJoin BeginLogin CertifySecondary CertifyZones CheckMembership ConfirmRestore Depart FetchPolicy \
    FindLeader FinishCloudJoin FinishLogin GetRoots HoldSnapshot Join JoinAdministrator JoinServer Recover Renew \
    ReportHosts ReportKnown ReportZones Sync SyncPods UseCertificate";

/// Passes messages on as their bytes, so that no field escapes the search.
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining()).to_vec()))
    }
}

async fn call(
    channel: &Channel,
    path: &str,
    request: Vec<u8>,
) -> Result<Streaming<Vec<u8>>, Status> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    client.ready().await.unwrap();
    let answer = client
        .server_streaming(tonic::Request::new(request), path.parse().unwrap(), Raw)
        .await;
    Ok(answer?.into_inner())
}

/// All of an answer, or of one that never ends as much as contains `until`.
async fn read(
    answer: Result<Streaming<Vec<u8>>, Status>,
    until: Option<&str>,
) -> Result<String, Status> {
    let (mut messages, mut text) = (answer?, String::new());
    while !until.is_some_and(|last| text.contains(last)) {
        match tokio::time::timeout(DEADLINE, messages.message())
            .await
            .expect("a message")?
        {
            Some(message) => text += &String::from_utf8_lossy(&message),
            None => break,
        }
    }
    Ok(text)
}

/// The path of each method of the API, by its name.
fn methods() -> Vec<(String, String)> {
    let mut methods = Vec::new();
    for file in FileDescriptorSet::decode(dsi_api::DESCRIPTORS)
        .unwrap()
        .file
    {
        for service in file.service.iter().filter(|_| file.package() == "dsi.v1") {
            let path = |name: &str| {
                (
                    name.to_owned(),
                    format!("/dsi.v1.{}/{name}", service.name()),
                )
            };
            methods.extend(service.method.iter().map(|method| path(method.name())));
        }
    }
    methods
}

fn hosts(names: [&[&str]; 2]) -> v1::Hosts {
    let hosts = [(OTHER, MARKED_ADDRESS), (SHOP, OWN_ADDRESS)]
        .into_iter()
        .zip(names);
    let hosts = hosts.map(|((scid, address), names)| v1::Host {
        snid: 1,
        scid,
        address: address.to_owned(),
        names: names.iter().map(|&name| name.to_owned()).collect(),
    });
    v1::Hosts {
        hosts: hosts.collect(),
    }
}

/// A provider that has every kind of record about both customers. Returns the ids of [`Provider::plant`] too.
pub(super) fn provider_with_records() -> (Provider, [String; 3]) {
    let provider = Provider::start();
    let ids = provider.plant();
    provider.raise_alarm(OTHER, "zqx-is-hacked");
    provider.raise_alarm(SHOP, "zqx-attacks-the-shop");
    provider.run("pool create zqx-pool --snids 100-120").ends(0);
    provider
        .run("zone quarantine zqx --reason zqx-is-hacked")
        .ends(0);
    provider
        .run("zone quarantine shop-idle --reason hacked-by-zqx")
        .ends(0);
    let mut reports = ZoneReportsClient::new(provider.munster.channel.clone());
    let report = reports.report_hosts(hosts([&["pay.zqx.example"], &["api.shop.example"]]));
    provider.world.runtime.block_on(report).unwrap();
    (provider, ids)
}

#[test]
fn no_rpc_gives_a_limited_administrator_anything_of_another_operator() {
    let (provider, _) = provider_with_records();
    let dora = provider.dora();
    let runtime = &provider.world.runtime;
    let connect = |profile: Profile| runtime.block_on(profile.connect()).unwrap();
    let limited = connect(Profile::load(&dora.profile()).unwrap());
    let unlimited = connect(provider.world.cluster.profile());

    let munster = v1::InspectRequest {
        node: "munster".to_owned(),
    }
    .encode_to_vec();
    let replay = v1::TailAuditRequest {
        replay: 100,
        ..Default::default()
    }
    .encode_to_vec();
    let findings = v1::GetZoneFindingsRequest {
        policy_version: 1,
        permissive_zones: true,
    }
    .encode_to_vec();
    let quarantine = v1::ZoneQuarantineRequest {
        zones: "shop-db".to_owned(),
        nodes: Vec::new(),
        reason: "test".to_owned(),
    };
    // The request, a part of the limited answer, and whether the unlimited answer has the marker.
    let mut scoped = BTreeMap::from([
        ("FollowFlows", (Vec::new(), OWN_ADDRESS, true)),
        (
            "GetHostNames",
            (hosts([&[], &[]]).encode_to_vec(), "api.shop.example", true),
        ),
        ("GetPolicy", (Vec::new(), "orders", true)),
        ("GetStatus", (Vec::new(), "shop-idle", true)),
        ("GetZoneFindings", (findings, "", false)),
        ("ListAlarms", (Vec::new(), "a detector", true)),
        ("ListNodes", (Vec::new(), "munster", false)),
        ("ListPolicies", (Vec::new(), "enforcing", true)),
        ("ListPools", (Vec::new(), "", true)),
        ("ListProcesses", (munster.clone(), "/usr/bin/php", true)),
        // The simulated manager lists no sockets, and only a login can log out. Their errors are searched.
        ("ListSockets", (munster, "munster", false)),
        ("LogOut", (Vec::new(), "", false)),
        (
            "QuarantineZones",
            (quarantine.encode_to_vec(), "shop-db", false),
        ),
        ("QueryFlows", (Vec::new(), OWN_ADDRESS, true)),
        ("ReadAudit", (Vec::new(), "/etc/shop.conf", true)),
        ("RenewCertificate", (Vec::new(), "dora", false)),
        ("TailAudit", (replay, "/etc/shop.conf", true)),
    ]);
    for (name, path) in methods() {
        let Some((request, own, is_marked)) = scoped.remove(name.as_str()) else {
            let answer = runtime
                .block_on(async { read(call(&limited, &path, Vec::new()).await, None).await });
            assert_unmarked(&path, &format!("{answer:?}"));
            if words(REFUSED).contains(&name.as_str()) {
                assert_eq!(
                    answer.map_err(|status| status.code()),
                    Err(Code::PermissionDenied),
                    "{path}"
                );
            } else {
                assert!(
                    words(NOT_FOR_ADMINISTRATORS).contains(&name.as_str()),
                    "classify {path} in this test"
                );
            }
            continue;
        };
        let answers = [&limited, &unlimited]
            .map(|channel| runtime.block_on(call(channel, &path, request.clone())));
        if name == "FollowFlows" {
            provider.plant();
        }
        let until = ["FollowFlows", "TailAudit"]
            .contains(&name.as_str())
            .then_some(own);
        let [seen, all] =
            answers.map(|answer| format!("{:?}", runtime.block_on(read(answer, until))));
        assert_unmarked(&path, &seen);
        assert!(
            seen.contains(own) && !seen.contains("PermissionDenied"),
            "{path}: {seen}"
        );
        assert!(
            !is_marked || all.contains(MARKER) || all.contains(MARKED_ADDRESS),
            "{path}: {all}"
        );
    }
    assert!(scoped.is_empty(), "{:?}", scoped.keys());
}

#[test]
fn commands_show_a_limited_administrator_their_own_zones_only() {
    let (provider, [foreign, between, own]) = provider_with_records();
    let dora = provider.dora();
    let commands: [(&str, i32, &[&str]); 21] = [
        ("status", 0, &["shop-idle", "munster"]),
        ("node list", 0, &["colby"]),
        (
            "flows",
            0,
            &["shop-web", "shop-db", "another zone", "api.shop.example"],
        ),
        ("flows --zone shop", 0, &["shop-db"]),
        ("flows --zone 300", 0, &[]),
        ("audit ls", 0, &["/etc/shop.conf", "another zone"]),
        (
            "audit ls --zone shop --class file --since 1h --node munster",
            0,
            &["/etc/shop.conf"],
        ),
        ("audit tail --replay 9 --count 2", 0, &["/etc/shop.conf"]),
        ("alarms", 0, &["shop-web"]),
        ("ps --node munster", 0, &["/usr/bin/php"]),
        (
            "policy show",
            0,
            &["shop-db", "orders", "/srv/shop", "another zone"],
        ),
        ("policy history", 0, &["enforcing"]),
        ("zone list", 0, &["shop-idle"]),
        (
            &format!("explain {between}"),
            0,
            &["another zone", "shop-web"],
        ),
        (
            &format!("explain {own}"),
            0,
            &["shop-web", "/etc/shop.conf"],
        ),
        (&format!("explain {foreign}"), 1, &[]),
        ("zone quarantine 300 --reason spite", 1, &[]),
        ("zone restore shop-idle", 5, &[]),
        ("policy reach shop proxy", 5, &[]),
        ("journal ls", 5, &[]),
        ("admin list", 5, &[]),
    ];
    for (line, code, parts) in commands {
        let run = dora.dsictl(&words(line));
        assert_unmarked(
            line,
            &format!(
                "{run:?} {:?}",
                dora.dsictl(&words(&format!("--json {line}")))
            ),
        );
        assert_eq!(run.code, code, "{line}: {run:?}");
        assert!(
            !format!("{run:?}").contains("weaker defaults"),
            "{line}: {run:?}"
        );
        shows(&run.stdout, parts);
    }
    assert!(
        !dora
            .dsictl(&words("flows --zone 300"))
            .stdout
            .contains("shop-web")
    );

    provider
        .run("admin set dora --role operate --all-zones")
        .ends(0);
    shows(&dora.dsictl(&["flows"]).ends(0).stdout, &["zqx-app"]);
}

#[test]
fn limit_names_zones_of_the_policy_and_only_the_smaller_roles() {
    let provider = Provider::start();
    for (options, says) in [
        ("read --zones shpo", "`shpo`"),
        ("read --zones 200", "is not the name of a zone"),
        ("policy --zones shop", "cannot be limited"),
    ] {
        let run = provider.run(&format!("admin add eve --role {options}"));
        assert_ne!(run.code, 0, "{run:?}");
        shows(&run.stderr, &[says]);
    }
    let reader = Administrator::join(&provider.world, "rita", "read --zones shop-db");
    reader
        .dsictl(&words("zone quarantine shop-db --reason test"))
        .ends(5);
    shows(&provider.run("admin list").stdout, &["read in shop-db"]);
}

#[test]
fn next_holder_of_a_name_sees_no_record_of_the_former_one() {
    let provider = Provider::start();
    provider.plant();
    let dora = provider.dora();
    let sees_flows = || dora.dsictl(&["flows"]).ends(0).stdout.contains(OWN_ADDRESS);
    provider
        .apply(|text| text.replace("5432", "5433"), "")
        .ends(0);
    assert!(sees_flows());

    provider
        .apply(|text| text.replace("\"shop\"", "\"vacant\""), "")
        .ends(0);
    provider.apply(str::to_owned, "").ends(0);
    assert!(!sees_flows());
    shows(
        &dora.dsictl(&["policy", "show"]).ends(0).stdout,
        &["shop-db"],
    );
}
