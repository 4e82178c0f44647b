// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The elements and attributes that each released model can hold. Its parser refuses all others, so these lists never
//! change.

/// What a [`Dsp`](super::dsp::Dsp) can hold.
pub(super) fn fits_dsp(element: &str, attribute: Option<&str>) -> bool {
    let Some(attribute) = attribute else {
        return matches!(
            element,
            "includes"
                | "include"
                | "contexts"
                | "context"
                | "nodes"
                | "node"
                | "group"
                | "rules"
                | "zone"
                | "workload"
                | "program"
                | "allow"
                | "deny"
                | "grant"
                | "socket_label"
                | "socket_permission"
                | "network_permission"
                | "process_permission"
                | "system_permission"
                | "transition"
                | "hosting"
                | "ScID"
                | "SnID"
                | "source_ScID"
                | "source_SnID"
                | "target_ScID"
                | "target_SnID"
                | "parent_ScID"
                | "binary_ScID"
                | "new_ScID"
                | "address"
                | "port"
                | "protocol"
        );
    };
    let own = match element {
        "DSP" => {
            "version_label mode default refusal unload tcp_labels copied_key kernel_sockets encryption perimeter"
        }
        "include" => "href contexts reach name units cgroups users containers k8s_namespaces",
        "context" | "node" | "group" => "name ScID SnID",
        "zone" => "name ScID nodes programs",
        "workload" => "unit cgroup user path container image k8s_namespace k8s_labels",
        "program" => "sha256",
        "allow" | "deny" => "from to tcp udp icmp unix encryption",
        "transition" => "unit cgroup user",
        "network_permission" => "encryption",
        _ => "",
    };
    lists(own, attribute) || lists("id comment stage until phase", attribute)
}

/// What a [`Document`](super::document::Document) can hold.
pub(super) fn fits_document(element: &str, attribute: Option<&str>) -> bool {
    let Some(name) = attribute else {
        return fits_dsp(element, None) || lists("files addresses ports", element);
    };
    let own = match element {
        "DSP" => "files resolvers",
        "include" => "paths",
        "addresses" | "ports" => "name",
        "zone" => "files mode",
        "workload" => "nodes",
        "files" => "private read write",
        "allow" | "deny" => "protocols from_nodes to_nodes names",
        _ => "",
    };
    fits_dsp(element, attribute) || lists(own, name)
}

fn lists(words: &str, word: &str) -> bool {
    words.split(' ').any(|it| it == word)
}
