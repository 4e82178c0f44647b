// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the NetworkPolicy and Namespace objects among the documents of the input.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{
    File, Gap, Options, Remarks,
    error::{Budget, ImportError},
    labels::{self, is_namespace_name},
    some_of,
    spec::{self, Policy, Rule},
    yaml::{self, Field, quoted},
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

#[derive(Debug, Default)]
pub(super) struct Input {
    pub policies: Vec<Policy>,
    pub rules: Vec<Rule>,
    /// The labels of each Namespace object.
    pub namespaces: BTreeMap<String, BTreeMap<String, String>>,
}

pub(super) fn read(
    files: &[File],
    options: &Options,
    remarks: &mut Remarks,
    budget: &mut Budget,
) -> Result<Input, ImportError> {
    let documents: Vec<_> = files.iter().map(yaml::parse).collect::<Result<_, _>>()?;
    let mut reader = Reader {
        input: Input::default(),
        namespace: options.namespace.as_deref().unwrap_or("default"),
        seen: HashMap::new(),
        skipped: BTreeMap::new(),
        without_namespace: BTreeSet::new(),
        remarks,
        budget,
    };
    for (file, nodes) in files.iter().zip(&documents) {
        for node in nodes {
            reader.object(Field::document(file, node), None)?;
        }
    }
    if reader.input.policies.is_empty() {
        return Err(ImportError::NoPolicy);
    }
    if !reader.skipped.is_empty() {
        let kinds = reader.skipped.iter();
        let kinds = some_of(kinds.map(|(kind, count)| format!("{count} {}", quoted(kind))));
        let note = format!("skipped objects of other kinds: {kinds}");
        reader.remarks.notes.push(note);
    }
    if options.namespace.is_none() && !reader.without_namespace.is_empty() {
        reader.remarks.notes.push(format!(
            "assumed the namespace `default` for {}; --namespace sets another",
            some_of(&reader.without_namespace)
        ));
    }
    Ok(reader.input)
}

struct Reader<'a> {
    input: Input,
    namespace: &'a str,
    /// The objects read so far, by kind and name, each with the part that affects the import.
    seen: HashMap<String, (Field<'a>, Option<Field<'a>>)>,
    skipped: BTreeMap<&'a str, usize>,
    without_namespace: BTreeSet<&'a str>,
    remarks: &'a mut Remarks,
    budget: &'a mut Budget,
}

impl<'a> Reader<'a> {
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
        let group = version.split('/').next().unwrap_or_default();
        let has = |name| (object.get("spec")).is_some_and(|spec| spec.get(name).is_some());
        // Other API groups also have a kind `NetworkPolicy`, but only Kubernetes' own has `podSelector`.
        let is_misspelt = kind == "NetworkPolicy" && has("podSelector");
        let is_builtin = group == "networking.k8s.io" || !group.contains('.') || is_misspelt;
        let is_policy = kind.to_ascii_lowercase().contains("networkpolic")
            || is_builtin && spec::FIELDS.into_iter().any(has);
        match (version, kind) {
            ("networking.k8s.io/v1" | "extensions/v1beta1", "NetworkPolicy") => {
                self.policy(object)?
            }
            ("v1", "Namespace") => self.namespace(object)?,
            _ if is_policy && is_builtin => {
                return Err(object.error(format!(
                    "unknown kind {} of {}; expected `NetworkPolicy` of `networking.k8s.io/v1`",
                    quoted(kind),
                    quoted(version)
                )));
            }
            _ if is_policy => self.remarks.not_expressed.push(Gap {
                code: "other-policy",
                location: Some(object.location()),
                message: format!(
                    "{} of {} is not translated, so what it allows or denies is missing",
                    quoted(kind),
                    quoted(version)
                ),
                help: "write its rules as <allow> and <deny>",
            }),
            _ => *self.skipped.entry(kind).or_default() += 1,
        }
        Ok(())
    }

    fn policy(&mut self, object: Field<'a>) -> Result<(), ImportError> {
        let metadata = metadata(object)?;
        let field = metadata.require("name")?;
        let name = field.text()?;
        if !labels::is_domain(name) {
            return Err(field.error(format!(
                "{} is not a name: expected up to 253 lower-case letters, digits, `-` and `.`",
                quoted(name)
            )));
        }
        let namespace = match metadata.get("namespace") {
            Some(field) if !field.text()?.is_empty() => namespace_name(field)?,
            _ => {
                self.without_namespace.insert(name);
                self.namespace
            }
        };
        let mut policy = Policy {
            name: format!("{namespace}/{name}"),
            namespace: namespace.to_owned(),
            pods: Vec::new(),
            isolates: [true, false],
        };
        let spec = object.get("spec");
        if self.is_repeated(format!("NetworkPolicy {}", policy.name), object, spec)? {
            return Ok(());
        }
        if let Some(spec) = spec {
            let reader = spec::Reader {
                policy: &mut policy,
                index: self.input.policies.len(),
                remarks: self.remarks,
                budget: self.budget,
            };
            self.input.rules.extend(reader.read(spec)?);
        }
        self.input.policies.push(policy);
        Ok(())
    }

    fn namespace(&mut self, object: Field<'a>) -> Result<(), ImportError> {
        let metadata = metadata(object)?;
        let (name, labels) = (
            namespace_name(metadata.require("name")?)?,
            metadata.get("labels"),
        );
        if !self.is_repeated(format!("Namespace {name}"), object, labels)? {
            let labels = labels::labels(labels)?;
            self.input.namespaces.insert(name.to_owned(), labels);
        }
        Ok(())
    }

    /// Whether an object of this kind and name was already read. Kubernetes keeps only one of them, so importing both
    /// would allow more than either.
    fn is_repeated(
        &mut self,
        name: String,
        object: Field<'a>,
        content: Option<Field<'a>>,
    ) -> Result<bool, ImportError> {
        let node = |field: Option<Field<'a>>| field.map(|field| field.node);
        match self.seen.insert(name.clone(), (object, content)) {
            None => Ok(false),
            Some((_, earlier)) if node(earlier) == node(content) => Ok(true),
            Some((earlier, _)) => Err(object.error(format!(
                "{name} is defined differently at {}; remove or rename one of them",
                earlier.location()
            ))),
        }
    }
}

fn metadata(object: Field<'_>) -> Result<Field<'_>, ImportError> {
    object.only(&["apiVersion", "kind", "metadata", "spec", "status"])?;
    object.require("metadata")?.only(&METADATA)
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
