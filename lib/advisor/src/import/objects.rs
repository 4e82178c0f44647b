// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the objects that matter among the documents of the input, and checks their metadata.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{
    File, Gap, ImportError, Remarks, Settings,
    labels::{self, is_namespace_name},
    named::Server,
    some_of,
    yaml::{Field, Node, quoted},
};

const METADATA: [&str; 16] = [
    "name",
    "namespace",
    "labels",
    "annotations",
    "clusterName",
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generateName",
    "generation",
    "managedFields",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// The fields of a NetworkPolicy's `spec`.
pub(super) const SPEC: [&str; 4] = ["podSelector", "policyTypes", "ingress", "egress"];

/// The API version under which Calico stores its objects, without filling in defaults.
pub(super) const CALICO_STORED: &str = "crd.projectcalico.org/v1";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Namespace,
    NetworkPolicy,
    AdminPolicy,
    BaselinePolicy,
    ClusterPolicy,
    CiliumPolicy,
    CidrGroup,
    CalicoPolicy,
    Tier,
    NetworkSet,
    HostEndpoint,
}

impl Kind {
    /// The kind of an object, and whether it is in a namespace.
    fn of(version: &str, kind: &str) -> Option<(Self, bool)> {
        let version = match version {
            "extensions/v1beta1" => "networking.k8s.io/v1",
            CALICO_STORED => "projectcalico.org/v3",
            other => other,
        };
        Some(match (version, kind) {
            ("v1", "Namespace") => (Self::Namespace, false),
            ("networking.k8s.io/v1", "NetworkPolicy") => (Self::NetworkPolicy, true),
            ("policy.networking.k8s.io/v1alpha1", "AdminNetworkPolicy") => {
                (Self::AdminPolicy, false)
            }
            ("policy.networking.k8s.io/v1alpha1", "BaselineAdminNetworkPolicy") => {
                (Self::BaselinePolicy, false)
            }
            ("policy.networking.k8s.io/v1alpha2", "ClusterNetworkPolicy") => {
                (Self::ClusterPolicy, false)
            }
            ("cilium.io/v2", "CiliumNetworkPolicy") => (Self::CiliumPolicy, true),
            ("cilium.io/v2", "CiliumClusterwideNetworkPolicy") => (Self::CiliumPolicy, false),
            ("cilium.io/v2" | "cilium.io/v2alpha1", "CiliumCIDRGroup") => (Self::CidrGroup, false),
            ("projectcalico.org/v3", "NetworkPolicy") => (Self::CalicoPolicy, true),
            ("projectcalico.org/v3", "GlobalNetworkPolicy") => (Self::CalicoPolicy, false),
            ("projectcalico.org/v3", "Tier") => (Self::Tier, false),
            ("projectcalico.org/v3", "NetworkSet") => (Self::NetworkSet, true),
            ("projectcalico.org/v3", "GlobalNetworkSet") => (Self::NetworkSet, false),
            ("projectcalico.org/v3", "HostEndpoint") => (Self::HostEndpoint, false),
            _ => return None,
        })
    }
}

#[derive(Clone, Copy)]
pub(super) struct Object<'a> {
    pub kind: Kind,
    pub version: &'a str,
    /// `None` for a kind that has no namespace.
    pub namespace: Option<&'a str>,
    pub name: &'a str,
    pub field: Field<'a>,
}

impl<'a> Object<'a> {
    /// The name in messages and comments.
    pub(crate) fn full_name(&self) -> String {
        match self.namespace {
            Some(namespace) => format!("{namespace}/{}", self.name),
            None => self.name.to_owned(),
        }
    }

    pub(crate) fn labels(&self) -> Option<Field<'a>> {
        self.field.get("metadata")?.get("labels")
    }

    /// The parts that affect the import.
    fn content(&self) -> [Option<&'a Node>; 2] {
        let parts = match self.kind {
            Kind::Namespace => [self.labels(), None],
            Kind::NetworkSet | Kind::CidrGroup => [self.labels(), self.field.get("spec")],
            _ => [self.field.get("spec"), self.field.get("specs")],
        };
        parts.map(|part| part.map(|it| it.node))
    }
}

#[derive(Default)]
pub(super) struct Objects<'a> {
    pub all: Vec<Object<'a>>,
    /// The Pod objects.
    pub pods: Vec<Field<'a>>,
    pub servers: Vec<Server>,
}

pub(super) fn find<'a>(
    files: &'a [File],
    documents: &'a [Vec<Node>],
    settings: &'a Settings,
    remarks: &mut Remarks,
) -> Result<Objects<'a>, ImportError> {
    let namespace = settings.namespace.as_deref();
    let mut finder = Finder {
        found: Objects::default(),
        namespace: namespace.unwrap_or("default"),
        left_out: &settings.skipped,
        seen: HashMap::new(),
        skipped: BTreeMap::new(),
        without_namespace: BTreeSet::new(),
        remarks,
    };
    for (file, nodes) in files.iter().zip(documents) {
        for document in nodes.iter().map(|node| Field::document(file, node)) {
            // calicoctl also reads a plain list of objects.
            for object in document.items().unwrap_or_else(|_| vec![document]) {
                finder.object(object, None)?;
            }
        }
    }
    if !finder.skipped.is_empty() {
        let kinds = finder.skipped.iter();
        let kinds = some_of(kinds.map(|(kind, count)| format!("{count} {}", quoted(kind))));
        let note = format!("skipped objects of other kinds: {kinds}");
        finder.remarks.notes.push(note);
    }
    if namespace.is_none() && !finder.without_namespace.is_empty() {
        finder.remarks.notes.push(format!(
            "assumed the namespace `default` for {}; --namespace sets another",
            some_of(&finder.without_namespace)
        ));
    }
    Ok(finder.found)
}

struct Finder<'a, 'r> {
    found: Objects<'a>,
    namespace: &'a str,
    left_out: &'a BTreeSet<String>,
    /// The objects found so far, by kind and name.
    seen: HashMap<String, Object<'a>>,
    skipped: BTreeMap<&'a str, usize>,
    without_namespace: BTreeSet<&'a str>,
    remarks: &'r mut Remarks,
}

impl<'a> Finder<'a, '_> {
    /// `implied` is the API version and kind of the items of a typed list, which the API server omits.
    fn object(
        &mut self,
        object: Field<'a>,
        implied: Option<(&'a str, &'a str)>,
    ) -> Result<(), ImportError> {
        let text = |name, implied| match (object.get(name), implied) {
            (None, Some(implied)) => Ok(implied),
            _ => object.require(name)?.text(),
        };
        let kind = text("kind", implied.map(|implied| implied.1))?;
        let version = text("apiVersion", implied.map(|implied| implied.0))?;
        if let Some(item) = kind.strip_suffix("List")
            && (item.is_empty() || object.get("items").is_some())
        {
            object.only(&["apiVersion", "kind", "metadata", "items"])?;
            let implied = (!item.is_empty()).then_some((version, item));
            let mut items = object.list("items")?.into_iter();
            return items.try_for_each(|item| self.object(item, implied));
        }
        match Kind::of(version, kind) {
            Some((known, has_namespace)) => {
                let object = self.checked(object, known, version, has_namespace)?;
                self.add(object, kind)
            }
            None => self.other(object, version, kind),
        }
    }

    fn other(
        &mut self,
        object: Field<'a>,
        version: &str,
        kind: &'a str,
    ) -> Result<(), ImportError> {
        let group = version.split('/').next().unwrap_or_default();
        let has = |name| (object.get("spec")).is_some_and(|spec| spec.get(name).is_some());
        // Other API groups also have a kind `NetworkPolicy`, but only Kubernetes' own has `podSelector`.
        let is_misspelt = kind == "NetworkPolicy" && has("podSelector");
        let is_builtin = group == "networking.k8s.io" || !group.contains('.') || is_misspelt;
        // Calico does not enforce a staged policy.
        let is_staged = group.ends_with("projectcalico.org") && kind.starts_with("Staged");
        let is_policy = kind.to_ascii_lowercase().contains("networkpolic") && !is_staged
            || is_builtin && SPEC.into_iter().any(has);
        let (kind_text, version_text) = (quoted(kind), quoted(version));
        if is_policy && is_builtin {
            return Err(object.error(format!(
                "unknown kind {kind_text} of {version_text}; expected `NetworkPolicy` of `networking.k8s.io/v1`"
            )));
        } else if is_policy {
            self.remarks.not_expressed.push(Gap {
                code: "other-policy",
                location: Some(object.location()),
                message: format!(
                    "{kind_text} of {version_text} is not translated, so what it allows or denies is missing"
                ),
                help: "write its rules as <allow> and <deny>",
            });
        } else {
            *self.skipped.entry(kind).or_default() += 1;
            (self.found.servers).extend(Server::of(object, kind, self.namespace));
            let is_pod = (version, kind) == ("v1", "Pod");
            self.found.pods.extend(is_pod.then_some(object));
        }
        Ok(())
    }

    fn checked(
        &mut self,
        field: Field<'a>,
        kind: Kind,
        version: &'a str,
        has_namespace: bool,
    ) -> Result<Object<'a>, ImportError> {
        let fields = ["apiVersion", "kind", "metadata", "spec", "status", "specs"];
        field.only(&fields[..5 + usize::from(kind == Kind::CiliumPolicy)])?;
        let metadata = field.require("metadata")?.only(&METADATA)?;
        let given = metadata.require("name")?;
        let name = match kind {
            Kind::Namespace => namespace_name(given)?,
            _ => given.text()?,
        };
        if !labels::is_domain(name) {
            return Err(given.error(format!(
                "{} is not a name: expected up to 253 lower-case letters, digits, `-` and `.`",
                quoted(name)
            )));
        }
        let namespace = match metadata.get("namespace") {
            _ if !has_namespace => None,
            Some(field) if !field.text()?.is_empty() => Some(namespace_name(field)?),
            _ => {
                self.without_namespace.insert(name);
                Some(self.namespace)
            }
        };
        Ok(Object {
            kind,
            version,
            namespace,
            name,
            field,
        })
    }

    /// Kubernetes keeps only one object of a kind and name, so importing two would allow more than either.
    fn add(&mut self, object: Object<'a>, kind: &str) -> Result<(), ImportError> {
        let name = object.full_name();
        let is_data = matches!(
            object.kind,
            Kind::Namespace | Kind::CidrGroup | Kind::Tier | Kind::NetworkSet
        );
        if !is_data && self.left_out.contains(&name) {
            let at = object.field.location();
            let widened = format!("{at}: {kind} {name} is left out, including its denies");
            self.remarks.widened.push(widened);
            return Ok(());
        }
        // Calico's two API groups show one policy with different defaults.
        let key = match object.kind {
            Kind::CalicoPolicy => format!("{kind} {name} of {}", object.version),
            _ => format!("{kind} {name}"),
        };
        match self.seen.insert(key.clone(), object) {
            None => self.found.all.push(object),
            Some(earlier) if earlier.content() == object.content() => {}
            Some(earlier) => {
                return Err(object.field.error(format!(
                    "{key} is defined differently at {}; remove or rename one of them",
                    earlier.field.location()
                )));
            }
        }
        Ok(())
    }
}

fn namespace_name(field: Field<'_>) -> Result<&str, ImportError> {
    match field.text()? {
        name if is_namespace_name(name) => Ok(name),
        name => Err(field.error(format!(
            "{} is not a namespace: expected up to 63 lower-case letters, digits and `-`",
            quoted(name)
        ))),
    }
}
