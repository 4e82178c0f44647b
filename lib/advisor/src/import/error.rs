// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The errors of an import, and the bound on its work.

use super::Location;

/// Why nothing was imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The input is not YAML, or Kubernetes would reject it.
    #[error("{location}: {message}")]
    Invalid {
        /// The file and line of the error.
        location: Location,
        /// What is wrong with the input.
        message: String,
    },
    /// The input has no NetworkPolicy to translate. A policy that allows everything would be the wrong answer to a
    /// wrong file.
    #[error("the input has no NetworkPolicy")]
    NoPolicy,
    /// Policies of Calico may restrict hosts, which the import leaves open.
    #[error(
        "{location}: {} cannot be imported: its selector can match Calico's host endpoints, so it may be meant for hosts{}",
        policies[0],
        likewise(&policies[1..])
    )]
    MayBeForHosts {
        /// The selector of the first such policy.
        location: Location,
        /// The names of all such policies.
        policies: Vec<String>,
    },
    /// A selector tests the name of the cluster, which was not given.
    #[error(
        "{location}: {policy} cannot be imported: it selects pods by the name of their cluster"
    )]
    NeedsClusterName {
        /// The policy or rule with the selector.
        location: Location,
        /// The policy's name.
        policy: String,
    },
    /// The zones for all possible pods exceed a limit, for this reason.
    #[error("the input has no workloads, so every possible pod needs a zone, and {0}")]
    NeedsWorkloads(String),
    /// The selectors of a namespace test so many labels that `k8s_labels` cannot exclude them.
    #[error(
        "the policies select the pods of the namespace {namespace} by more labels than `k8s_labels` can hold: {labels}"
    )]
    TooManyLabels {
        /// The namespace, or `*` for all without zones of their own.
        namespace: String,
        /// Some of the labels' keys.
        labels: String,
    },
    /// The input exceeds another limit of the import.
    #[error("the policies need more than {limit} {what}")]
    TooLarge {
        /// The kind of item that exceeds the limit.
        what: &'static str,
        /// The maximum number of such items.
        limit: usize,
    },
    /// The translation exceeds a limit of the policy language.
    #[error("the translated policy does not compile: {0}")]
    DoesNotCompile(String),
}

fn likewise(policies: &[String]) -> String {
    match policies {
        [] => String::new(),
        _ => format!("; so may {}", policies.join(", ")),
    }
}

impl ImportError {
    /// How to fix the error, if the message does not say.
    pub fn help(&self) -> Option<&'static str> {
        Some(match self {
            Self::Invalid { .. } => return None,
            Self::NoPolicy => {
                "export a cluster's policies with `kubectl get networkpolicy,namespace,deploy,sts,ds,cronjob,pod -A -o yaml`"
            }
            Self::MayBeForHosts { .. } => {
                "if `kubectl get hostendpoints` lists none, pass --pods-only '*'; otherwise write the rules for hosts \
                 for the zone `default`, then name the policies for hosts alone in --skip, and the others in --pods-only"
            }
            Self::NeedsClusterName { .. } => {
                "pass --cluster-name; the name is `default` unless \
                 `kubectl -n kube-system get configmap cilium-config -o yaml` shows another `cluster-name`"
            }
            Self::NeedsWorkloads(_) => {
                "add the output of `kubectl get deploy,sts,ds,cronjob,pod -A -o yaml` as another file; \
                 then only the labels that exist get zones"
            }
            Self::TooManyLabels { .. } => {
                "select pods by the values of one label, instead of a label for each application"
            }
            Self::TooLarge { .. } | Self::DoesNotCompile(_) => {
                "import fewer policies, or simplify their selectors and ports"
            }
        })
    }
}

/// Counts the elementary steps of an import against a limit, because some inputs need the product of selectors,
/// namespaces and rules.
#[derive(Clone, Debug, Default)]
pub(super) struct Budget(usize);

impl Budget {
    const LIMIT: usize = 100_000_000;
    /// The cost of an import step that allocates memory, in elementary steps.
    pub(crate) const ALLOCATION: usize = 20;

    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), ImportError> {
        self.0 = self.0.saturating_add(steps);
        at_most(self.0, Self::LIMIT, "steps to translate")
    }
}

pub(super) fn at_most(count: usize, limit: usize, what: &'static str) -> Result<(), ImportError> {
    match count <= limit {
        true => Ok(()),
        false => Err(ImportError::TooLarge { what, limit }),
    }
}
