// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A container as the advisor sees it, and the `<workload>` that keeps selecting it when it is recreated or upgraded.

use std::collections::BTreeMap;

use dsi_api::v1;
use dsi_engine::{
    Image, SnId,
    container::{self, Placement, Reference, Selector},
};
use dsp_schema::{analysis::Compiled, policy::Body};

/// The conventional Kubernetes labels that identify a pod's workload and do not change with its revision, in the order
/// used for the zone's name. A selector includes all of these that the pod has, so no other generated selector can tie
/// with it.
const WORKLOAD_LABELS: [&str; 9] = [
    "app.kubernetes.io/instance",
    "app.kubernetes.io/name",
    "app",
    "k8s-app",
    "name",
    "run",
    "app.kubernetes.io/component",
    "component",
    "tier",
];

/// The labels that name a container's Compose project and service. An image can set them too.
pub const COMPOSE_LABELS: [&str; 2] = ["com.docker.compose.project", "com.docker.compose.service"];

/// The words that Docker and podman put before the underscore of a generated container name.
const ADJECTIVES: &str = "admiring adoring affectionate agitated amazing angry awesome beautiful blissful bold boring brave \
    busy charming clever compassionate competent condescending confident cool cranky crazy dazzling determined distracted \
    dreamy eager ecstatic elastic elated elegant eloquent epic exciting fervent festive flamboyant focused friendly frosty \
    funny gallant gifted goofy gracious great happy hardcore heuristic hopeful hungry infallible inspiring intelligent \
    interesting jolly jovial keen kind laughing loving lucid magical modest musing mystifying naughty nervous nice nifty \
    nostalgic objective optimistic peaceful pedantic pensive practical priceless quirky quizzical recursing relaxed \
    reverent romantic sad serene sharp silly sleepy stoic strange stupefied suspicious sweet tender thirsty trusting \
    unruffled upbeat vibrant vigilant vigorous wizardly wonderful xenodochial youthful zealous zen";

/// What is known about a container. The strings are not trusted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Container {
    /// The container's names and image.
    pub names: v1::Container,
    /// The image's ID and digests. Audit events do not include them.
    pub digests: Vec<String>,
    /// The pod's labels, or else [`COMPOSE_LABELS`]. Audit events do not include them.
    pub labels: BTreeMap<String, String>,
    /// Whether the container is known to be in no Compose project, whatever its name suggests.
    pub is_standalone: bool,
}

/// A container selector, and a name for its zone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Workload {
    /// The proposed zone name, which may need escaping.
    pub(crate) name: String,
    /// The `<workload>` element. Its values need no escaping.
    pub(crate) element: String,
}

impl Container {
    pub(crate) fn is_pod(&self) -> bool {
        !self.names.namespace.is_empty()
    }

    /// The zone in which a policy's container selectors place this container on a node, or on any node if that is none.
    pub(crate) fn placement(&self, policy: &Compiled, node: SnId) -> Placement {
        let place = |image: &Image<'_>| {
            Some(self.with_view(|view| image.place(view))).filter(|it| *it != Placement::Unselected)
        };
        policy.find_on(node, place).unwrap_or(Placement::Unselected)
    }

    /// The selector that decides the container's zone, if that selector is a catch-all such as `image="*"`.
    pub(crate) fn catch_all<'a>(&self, policy: &'a Compiled) -> Option<Selector<'a>> {
        let selectors = (policy.model().rules.iter()).filter_map(|rule| match &rule.body {
            Body::Container { selector, .. } => Some(selector.view()),
            _ => None,
        });
        let best = self.with_view(|view| {
            selectors
                .filter(|it| it.matches(view))
                .max_by_key(Selector::rank)
        })?;
        let texts = [best.name, best.image, best.namespace, best.labels];
        texts
            .iter()
            .all(|it| matches!(*it, "" | "*"))
            .then_some(best)
    }

    fn with_view<T>(&self, ask: impl FnOnce(&container::Container<'_>) -> T) -> T {
        let digests: Vec<_> = self.digests.iter().map(String::as_str).collect();
        let labels: Vec<_> = (self.labels.iter().map(|(key, it)| (&**key, &**it))).collect();
        ask(&container::Container {
            name: &self.names.name,
            image: &self.names.image,
            digests: &digests,
            pod: self.is_pod().then_some(container::Pod {
                namespace: &self.names.namespace,
                labels: &labels,
            }),
        })
    }

    /// The image name without a tag or digest; empty if the container has no image.
    pub(crate) fn image_name(&self) -> &str {
        Reference::split(self.names.short_image()).name
    }

    /// A selector for the container, from the first of these that is stable: its pod's workload, its Compose service,
    /// its name, its image.
    pub(crate) fn workload(&self) -> Option<Workload> {
        let made = |name: &str, attributes: String| Workload {
            name: name.to_owned(),
            element: format!("<workload {attributes}/>"),
        };
        let v1::Container {
            name, namespace, ..
        } = &self.names;
        if self.is_pod() {
            let (mut words, mut requirements) = (vec![&**namespace], Vec::new());
            for key in WORKLOAD_LABELS {
                if let Some(value) = self.labels.get(key).filter(|it| is_plain(it, "")) {
                    requirements.push(format!("{key}={value}"));
                    if !words.contains(&&**value) {
                        words.push(value);
                    }
                }
            }
            let mut attributes = format!("k8s_namespace=\"{namespace}\"");
            if !requirements.is_empty() {
                attributes += &format!(" k8s_labels=\"{}\"", requirements.join(","));
            }
            return is_plain(namespace, "").then(|| made(&words.join("-"), attributes));
        }
        if is_plain(name, "") && !self.has_generated_name() {
            return Some(match compose_prefix(name).filter(|_| !self.is_standalone) {
                Some(prefix) => {
                    let service = prefix.trim_end_matches(['-', '_']);
                    made(service, format!("container=\"{prefix}*\""))
                }
                None => made(name, format!("container=\"{name}\"")),
            });
        }
        let image = self.image_name();
        if is_plain(image, "/:") {
            let last = image.rsplit('/').next()?;
            return Some(made(last, format!("image=\"{image}\"")));
        }
        let id = self.digests.first()?.strip_prefix("sha256:")?;
        is_hex(id, 64).then(|| {
            let name = format!("image-{}", &id[..12]);
            made(&name, format!("image=\"sha256:{id}\""))
        })
    }

    /// How the names begin that `compose run` gives to the containers of this one's service, whatever its `container_name`.
    /// Older releases of Compose use underscores.
    pub(crate) fn one_off_prefixes(&self) -> Option<[String; 2]> {
        let label = |key| self.labels.get(key).filter(|it| is_plain(it, ""));
        let (project, service) = (label(COMPOSE_LABELS[0])?, label(COMPOSE_LABELS[1])?);
        let prefixes = ["-", "_"].map(|it| [project, service, "run", ""].join(it));
        (!self.is_pod() && is_plain(&prefixes[0], "")).then_some(prefixes)
    }

    /// Whether the runtime generated the container's name, which then differs each time the container is created.
    fn has_generated_name(&self) -> bool {
        let v1::Container { id, name, .. } = &self.names;
        let is_surname = |word: &str| {
            let letters = word.trim_end_matches(|c: char| c.is_ascii_digit());
            !letters.is_empty() && letters.bytes().all(|it| it.is_ascii_lowercase())
        };
        let is_two_words = name.split_once('_').is_some_and(|(first, second)| {
            ADJECTIVES.split(' ').any(|it| it == first) && is_surname(second)
        });
        // nerdctl generates a container name from the image's name and five digits of the container's ID. podman names
        // a pod's first container after the pod's ID.
        let ends_with_id = (name.rsplit_once('-'))
            .is_some_and(|(_, digits)| is_hex(digits, 5) && id.starts_with(digits));
        let is_infra = name.strip_suffix("-infra").is_some_and(|it| is_hex(it, 12));
        is_two_words || ends_with_id || is_infra || is_hex(name, 64)
    }
}

/// The prefix `shop-web-` of Compose's names `shop-web-1` and `shop-web-run-HEX`. Older releases and podman-compose
/// use underscores.
fn compose_prefix(name: &str) -> Option<&str> {
    let (rest, last) = name.rsplit_once(['-', '_'])?;
    let separator = &name[rest.len()..=rest.len()];
    let service = match rest.rsplit_once(separator) {
        Some((service, "run")) if is_hex(last, 12) => service,
        _ if last.parse::<u8>().is_ok() => rest,
        _ => return None,
    };
    (service.contains(separator)).then(|| &name[..=service.len()])
}

/// Whether a string can be used in a selector without escaping.
fn is_plain(text: &str, more: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c) || more.contains(c);
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.len() < 254
        && text.chars().all(is_allowed)
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|it| it.is_ascii_hexdigit())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn container(name: &str, image: &str) -> Container {
        Container {
            names: v1::Container {
                runtime: "docker".into(),
                id: format!("3fa9c{name}"),
                name: name.into(),
                image: container::normalise_image(image),
                ..v1::Container::default()
            },
            ..Container::default()
        }
    }

    pub(crate) fn pod(namespace: &str, labels: &str) -> Container {
        let mut pod = container("main", "nginx");
        (pod.names.namespace, pod.names.pod) = (namespace.into(), "web-5d8f-x2k".into());
        pod.names.id = format!("{namespace} {labels}");
        let labels = labels.split(',').filter_map(|it| it.split_once('='));
        pod.labels = labels.map(|(key, it)| (key.into(), it.into())).collect();
        pod
    }

    fn selector(container: &Container) -> String {
        let Workload { name, element } = container.workload().unwrap();
        let attributes = element.trim_start_matches("<workload ");
        format!("{name} {}", attributes.trim_end_matches("/>"))
    }

    #[test]
    fn selector_has_nothing_that_changes_with_a_restart_or_upgrade() {
        let by_image = r#"nginx image="nginx""#;
        for (name, expected) in [
            ("web", r#"web container="web""#),
            ("alice_db", r#"alice_db container="alice_db""#),
            ("tenant-2", r#"tenant-2 container="tenant-2""#),
            ("shop-web-12", r#"shop-web container="shop-web-*""#),
            ("shop_web_1", r#"shop_web container="shop_web_*""#),
            (
                "shop-web-run-0123456789ab",
                r#"shop-web container="shop-web-*""#,
            ),
            ("vigorous_hopper", by_image),
            ("nginx-3fa9c", by_image),
            (&"0".repeat(64), by_image),
            ("a\"/><x", by_image),
            ("*", by_image),
        ] {
            assert_eq!(selector(&container(name, "nginx:1.27")), expected);
        }
        let mut numbered = container("shop-tenant-2", "nginx");
        numbered.is_standalone = true;
        assert!(selector(&numbered).ends_with("\"shop-tenant-2\""));
        let private = container("", "registry.example:5000/team/app:2");
        let expected = r#"app image="registry.example:5000/team/app""#;
        assert_eq!(selector(&private), expected);
        let mut by_id = container("", "");
        assert_eq!(by_id.workload(), None);
        by_id.digests.push(format!("sha256:{}", "a".repeat(64)));
        assert!(selector(&by_id).starts_with("image-aaaaaaaaaaaa image=\"sha256:aaa"));
    }

    #[test]
    fn pod_is_selected_by_its_lasting_labels() {
        let labels = "app=web,tier=web,pod-template-hash=5d8f,name=a\"b";
        let expected = r#"shop-web k8s_namespace="shop" k8s_labels="app=web,tier=web""#;
        assert_eq!(selector(&pod("shop", labels)), expected);
        let expected = r#"shop k8s_namespace="shop""#;
        assert_eq!(selector(&pod("shop", "job-name=backup-291")), expected);
        assert_eq!(pod("*", "").workload(), None);
    }
}
