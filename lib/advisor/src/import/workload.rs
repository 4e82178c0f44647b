// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the import keeps of a pod, or of an object that makes pods.

use std::fmt;

use super::{
    ImportError,
    labels::{self, Labels, UNTESTED},
    ports::{SCTP, TCP, UDP},
    yaml::{Field, quoted},
};

const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX: &str = "apps.kubernetes.io/pod-index";
const JOB_NAMES: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];
const JOB_LABELS: [&str; 4] = [
    JOB_NAMES[0],
    JOB_NAMES[1],
    "controller-uid",
    "batch.kubernetes.io/controller-uid",
];

/// The kinds of workloads, and the labels that their controllers add to the template's.
const GENERATED: [(&str, &[&str]); 8] = [
    ("Deployment", &["pod-template-hash"]),
    ("Rollout", &["rollouts-pod-template-hash"]),
    ("ReplicaSet", &[]),
    ("ReplicationController", &[]),
    (
        "DaemonSet",
        &["controller-revision-hash", "pod-template-generation"],
    ),
    (
        "StatefulSet",
        &["controller-revision-hash", POD_NAME, POD_INDEX],
    ),
    ("Job", &JOB_LABELS),
    ("CronJob", &JOB_LABELS),
];

/// The most pods of a StatefulSet that its template stands for.
const MAX_REPLICAS: i128 = 100;

/// Whether a controller gives this label another value for each revision, run or pod.
pub(super) fn is_generated(key: &str) -> bool {
    GENERATED.iter().any(|(_, keys)| keys.contains(&key))
}

/// A Pod object, or a pod that a template makes.
#[derive(Clone, Debug)]
pub(super) struct Workload {
    pub owner: Owner,
    pub is_template: bool,
    pub namespace: String,
    pub labels: Labels,
    /// The name, protocol and number of each port that has a name.
    pub ports: Vec<(String, usize, u16)>,
}

/// The object by which an operator knows a pod. Its kind and name are not checked.
#[derive(Clone, Debug)]
pub(super) struct Owner {
    pub kind: String,
    pub name: String,
}

impl Workload {
    /// The different pods that an object makes. Only invalid labels are an error, because nothing else selects a zone.
    pub(crate) fn of(
        object: Field<'_>,
        kind: &str,
        namespace: &str,
    ) -> Result<Vec<Self>, ImportError> {
        let pod = match kind {
            "Pod" => Some(object),
            "CronJob" => at(object, &["spec", "jobTemplate", "spec", "template"]),
            _ => at(object, &["spec", "template"]),
        };
        let (Some(pod), Some(metadata)) = (pod, object.get("metadata")) else {
            return Ok(Vec::new());
        };
        let labels = at(pod, &["metadata", "labels"]);
        let generated = GENERATED.iter().find(|(known, _)| *known == kind);
        // Objects of other kinds have templates too, and not only for pods.
        let is_known = kind == "Pod" || generated.is_some();
        if at(pod, &["spec", "containers"]).is_none() && !(is_known && labels.is_some()) {
            return Ok(Vec::new());
        }
        let labels = labels::labels(labels)?;
        let containers = |name| at(pod, &["spec", name]).and_then(|list| list.items().ok());
        let sidecars = containers("initContainers").into_iter().flatten();
        let sidecars = sidecars.filter(|init| text(*init, "restartPolicy") == Some("Always"));
        let ports = (containers("containers").into_iter().flatten())
            .chain(sidecars)
            .flat_map(|container| container.list("ports").unwrap_or_default());
        let given = text(metadata, "namespace").filter(|name| !name.is_empty());
        let mut workload = Self {
            owner: Owner::of(metadata, kind, &labels),
            is_template: kind != "Pod",
            namespace: given.unwrap_or(namespace).to_owned(),
            labels,
            ports: ports.filter_map(named_port).collect(),
        };
        let name = text(metadata, "name").filter(|name| labels::is_value(name));
        for key in generated.iter().flat_map(|(_, keys)| *keys) {
            let known = name.filter(|_| kind == "Job" && JOB_NAMES.contains(key));
            let value = workload.labels.entry((*key).to_owned());
            value.or_insert_with(|| known.unwrap_or(UNTESTED).to_owned());
        }
        Ok(match name {
            Some(name) if kind == "StatefulSet" => workload.replicas(object, name),
            _ => vec![workload],
        })
    }

    /// The pods of a StatefulSet, which policies can tell apart.
    fn replicas(&self, object: Field<'_>, name: &str) -> Vec<Self> {
        let number = |path: &[&str]| at(object, path)?.integer().ok();
        let first = number(&["spec", "ordinals", "start"]).unwrap_or(0).max(0);
        let count = number(&["spec", "replicas"]).unwrap_or(1);
        let replica = |ordinal: i128| {
            let mut pod = self.clone();
            (pod.labels).insert(POD_NAME.to_owned(), format!("{name}-{ordinal}"));
            (pod.labels).insert(POD_INDEX.to_owned(), ordinal.to_string());
            pod
        };
        (first..first + count.clamp(1, MAX_REPLICAS))
            .map(replica)
            .collect()
    }
}

impl Owner {
    fn of(metadata: Field<'_>, kind: &str, labels: &Labels) -> Self {
        let prefix = || Some(text(metadata, "generateName")?.trim_end_matches('-'));
        let own = text(metadata, "name").or_else(prefix).unwrap_or_default();
        let references = metadata.list("ownerReferences").unwrap_or_default();
        let controller = references.into_iter().find_map(|reference| {
            let is_controller = reference.get("controller")?.boolean().ok()?;
            is_controller.then_some((text(reference, "kind")?, text(reference, "name")?))
        });
        // Controllers generate the names of these kinds.
        let has_generated_name = ["Pod", "ReplicaSet", "Job"].contains(&kind);
        let (kind, name) = match controller.filter(|_| has_generated_name) {
            // A static pod is named after its manifest and its node.
            Some(("Node", node)) => (kind, without_suffix(own, node).unwrap_or(own)),
            Some(controller) => controller,
            None => (kind, own),
        };
        let revision_of = |parent, key| Some((parent, without_suffix(name, labels.get(key)?)?));
        let parent = match kind {
            "ReplicaSet" => revision_of("Deployment", "pod-template-hash")
                .or_else(|| revision_of("Rollout", "rollouts-pod-template-hash")),
            // A CronJob appends the minutes since 1970.
            "Job" => (name.rsplit_once('-'))
                .filter(|(_, time)| time.len() == 8 && time.parse::<u32>().is_ok())
                .map(|(name, _)| ("CronJob", name)),
            _ => None,
        };
        let (kind, name) = parent.unwrap_or((kind, name));
        Self {
            kind: kind.to_owned(),
            name: name.to_owned(),
        }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&quoted(&format!("{}/{}", self.kind, self.name)))
    }
}

fn without_suffix<'a>(name: &'a str, suffix: &str) -> Option<&'a str> {
    name.strip_suffix(suffix)?.strip_suffix('-')
}

fn at<'a>(field: Field<'a>, path: &[&str]) -> Option<Field<'a>> {
    path.iter().try_fold(field, |field, name| field.get(name))
}

fn named_port(port: Field<'_>) -> Option<(String, usize, u16)> {
    let protocol = match text(port, "protocol") {
        None | Some("TCP") => TCP,
        Some("UDP") => UDP,
        Some("SCTP") => SCTP,
        _ => return None,
    };
    let number = u16::try_from(port.get("containerPort")?.integer().ok()?).ok()?;
    (number > 0).then_some((text(port, "name")?.to_owned(), protocol, number))
}

fn text<'a>(field: Field<'a>, name: &str) -> Option<&'a str> {
    field.get(name)?.text().ok()
}
