// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the objects that matter among the documents of the input, and checks their metadata.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{
    File, ImportError, Remarks, Settings,
    labels::{self, is_namespace_name},
    some_of,
    workload::Workload,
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

/// What remains of the objects that are neither a policy nor of a known [`Kind`].
pub(super) struct Others<'a> {
    pub workloads: Vec<Workload>,
    /// The errors in the labels of the workloads that are left out.
    invalid: Vec<String>,
    /// The number of objects of each kind that are no workloads.
    counts: BTreeMap<String, usize>,
    /// The namespace of objects that name none.
    namespace: &'a str,
    on_pod: &'a mut dyn FnMut(Field<'_>) -> Result<(), ImportError>,
}

impl<'a> Others<'a> {
    pub(crate) fn new(
        settings: &'a Settings,
        on_pod: &'a mut dyn FnMut(Field<'_>) -> Result<(), ImportError>,
    ) -> Self {
        Self {
            workloads: Vec::new(),
            invalid: Vec::new(),
            counts: BTreeMap::new(),
            namespace: settings.default_namespace(),
            on_pod,
        }
    }

    /// Adds an object if it belongs here, and returns whether it did. [`find`] reports one without a type.
    pub(crate) fn take(
        &mut self,
        object: Field<'_>,
        list: Option<Field<'_>>,
    ) -> Result<bool, ImportError> {
        let implied = list.and_then(|list| Type::of(list, None).ok()?.of_items());
        match Type::of(object, implied) {
            Ok(own) if !own.is_list(object) && own.known().is_none() && !own.is_policy(object) => {
                self.add(object, own).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    fn add(
        &mut self,
        object: Field<'_>,
        Type { version, kind }: Type<'_>,
    ) -> Result<(), ImportError> {
        match Workload::of(object, kind, self.namespace) {
            Ok(pods) if pods.is_empty() => *self.counts.entry(kind.to_owned()).or_default() += 1,
            Ok(pods) => self.workloads.extend(pods),
            Err(error) => self.invalid.push(error.to_string()),
        }
        if (version, kind) == ("v1", "Pod") {
            (self.on_pod)(object)?;
        }
        Ok(())
    }
}

/// An object's `apiVersion` and `kind`.
#[derive(Clone, Copy)]
struct Type<'a> {
    version: &'a str,
    kind: &'a str,
}

impl<'a> Type<'a> {
    /// `implied` is the type of the items of a typed list, which the API server omits.
    fn of(object: Field<'a>, implied: Option<Self>) -> Result<Self, ImportError> {
        let text = |name, implied| match (object.get(name), implied) {
            (Some(field), _) => field.text(),
            (None, Some(implied)) => Ok(implied),
            (None, None) => Err(object.error(format!(
                "expected an object with `{name}`, as `kubectl get -o yaml` prints it"
            ))),
        };
        Ok(Self {
            kind: text("kind", implied.map(|implied| implied.kind))?,
            version: text("apiVersion", implied.map(|implied| implied.version))?,
        })
    }

    fn known(self) -> Option<(Kind, bool)> {
        Kind::of(self.version, self.kind)
    }

    /// The `items` of an empty list can be null.
    fn is_list(self, object: Field<'_>) -> bool {
        let mut fields = object.entries().into_iter().flatten();
        self.kind == "List"
            || self.kind.ends_with("List") && fields.any(|field| field.name == "items")
    }

    fn of_items(self) -> Option<Self> {
        let kind = self.kind.strip_suffix("List")?;
        (!kind.is_empty()).then_some(Self { kind, ..self })
    }

    fn group(self) -> &'a str {
        self.version.split('/').next().unwrap_or_default()
    }

    /// Whether an object of an unknown type is meant for Kubernetes' own API.
    fn is_builtin(self, object: Field<'_>) -> bool {
        // Other API groups also have a kind `NetworkPolicy`, but only Kubernetes' own has `podSelector`.
        let is_misspelt = self.kind == "NetworkPolicy" && has_in_spec(object, "podSelector");
        self.group() == "networking.k8s.io" || !self.group().contains('.') || is_misspelt
    }

    /// Whether an object of an unknown type is a network policy.
    fn is_policy(self, object: Field<'_>) -> bool {
        // Calico does not enforce a staged policy.
        let is_staged =
            self.group().ends_with("projectcalico.org") && self.kind.starts_with("Staged");
        self.kind.to_ascii_lowercase().contains("networkpolic") && !is_staged
            || self.is_builtin(object) && SPEC.iter().any(|name| has_in_spec(object, name))
    }
}

fn has_in_spec(object: Field<'_>, name: &str) -> bool {
    (object.get("spec")).is_some_and(|spec| spec.get(name).is_some())
}

/// The objects of known kinds.
pub(super) fn find<'a>(
    files: &'a [File],
    documents: &'a [Vec<Node>],
    others: &mut Others<'_>,
    settings: &'a Settings,
    remarks: &mut Remarks,
) -> Result<Vec<Object<'a>>, ImportError> {
    let mut finder = Finder {
        found: Vec::new(),
        others,
        namespace: settings.default_namespace(),
        left_out: &settings.skipped,
        seen: HashMap::new(),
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
    if !finder.others.counts.is_empty() {
        let kinds = finder.others.counts.iter();
        let kinds = some_of(kinds.map(|(kind, count)| format!("{count} {}", quoted(kind))));
        let note = format!("skipped objects of other kinds: {kinds}");
        finder.remarks.notes.push(note);
    }
    if !finder.others.invalid.is_empty() {
        let errors = some_of(&finder.others.invalid);
        let note = format!("skipped workloads that Kubernetes would reject: {errors}");
        finder.remarks.notes.push(note);
    }
    if settings.namespace.is_none() && !finder.without_namespace.is_empty() {
        finder.remarks.notes.push(format!(
            "assumed the namespace `default` for {}; --namespace sets another",
            some_of(&finder.without_namespace)
        ));
    }
    Ok(finder.found)
}

struct Finder<'a, 'r, 'o> {
    found: Vec<Object<'a>>,
    others: &'r mut Others<'o>,
    namespace: &'a str,
    left_out: &'a BTreeSet<String>,
    /// The objects found so far, by kind and name.
    seen: HashMap<String, Object<'a>>,
    without_namespace: BTreeSet<&'a str>,
    remarks: &'r mut Remarks,
}

impl<'a> Finder<'a, '_, '_> {
    fn object(&mut self, object: Field<'a>, implied: Option<Type<'a>>) -> Result<(), ImportError> {
        let own = Type::of(object, implied)?;
        if own.is_list(object) {
            object.only(&["apiVersion", "kind", "metadata", "items"])?;
            let mut items = object.list("items")?.into_iter();
            return items.try_for_each(|item| self.object(item, own.of_items()));
        }
        match own.known() {
            Some((known, has_namespace)) => {
                let object = self.checked(object, known, own.version, has_namespace)?;
                self.add(object, own.kind)
            }
            None if own.is_policy(object) => self.unknown_policy(object, own),
            // Its list names the type only after the items.
            None => self.others.add(object, own),
        }
    }

    fn unknown_policy(&mut self, object: Field<'a>, own: Type<'a>) -> Result<(), ImportError> {
        let kind_text = quoted(own.kind);
        let version_text = quoted(own.version);
        if own.is_builtin(object) {
            return Err(object.error(format!(
                "unknown kind {kind_text} of {version_text}; expected `NetworkPolicy` of `networking.k8s.io/v1`"
            )));
        }
        let metadata = object.require("metadata")?;
        let mut name = metadata.require("name")?.text()?.to_owned();
        if let Some(namespace) = metadata.get("namespace") {
            name = format!("{}/{name}", namespace.text()?);
        }
        if !self.left_out.contains(&name) {
            return Err(object.error(format!(
                "{} cannot be imported: {kind_text} of {version_text} is not supported; write its rules as <allow> and \
                 <deny>, and leave it out with {}",
                quoted(&name),
                quoted(&format!("--skip {name}"))
            )));
        }
        self.leave_out(object, &kind_text, &name);
        Ok(())
    }

    fn leave_out(&mut self, object: Field<'_>, kind: &str, name: &str) {
        let at = object.location();
        let widened = format!("{at}: {kind} {name} is left out, including its denies");
        self.remarks.widened.push(widened);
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
            self.leave_out(object.field, kind, &name);
            return Ok(());
        }
        // Calico's two API groups show one policy with different defaults.
        let key = match object.kind {
            Kind::CalicoPolicy => format!("{kind} {name} of {}", object.version),
            _ => format!("{kind} {name}"),
        };
        match self.seen.insert(key.clone(), object) {
            None => self.found.push(object),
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
