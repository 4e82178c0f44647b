//! How containers are named in messages and tables.

use std::fmt;

use crate::v1::Container;

/// The number of digits of a container ID that the runtimes' own commands show.
const SHORT_ID: usize = 12;

impl Container {
    /// The container's `NAME`, or `NAMESPACE/POD/NAME` in a pod. The short ID replaces a missing name. The text is not escaped.
    pub fn label(&self) -> String {
        match (self.namespace.is_empty(), self.name.is_empty()) {
            (true, true) => self.id.chars().take(SHORT_ID).collect(),
            (true, false) => self.name.clone(),
            (false, true) => format!("{}/{}", self.namespace, self.pod),
            (false, false) => format!("{}/{}/{}", self.namespace, self.pod, self.name),
        }
    }

    /// The image as people write it, without Docker Hub's prefix. The text is not escaped.
    pub fn short_image(&self) -> &str {
        let Some(path) = self.image.strip_prefix("docker.io/") else {
            return &self.image;
        };
        let official = path.strip_prefix("library/").filter(|it| !it.contains('/'));
        // Keep Docker Hub's prefix if the first path component would otherwise read as another registry's host name.
        let is_host = |first: &str| first.contains(['.', ':']) || first == "localhost";
        match path.split_once('/') {
            Some((first, _)) if is_host(first) => &self.image,
            _ => official.unwrap_or(path),
        }
    }

    /// All of the container's strings, so that their lengths can be limited.
    pub fn texts_mut(&mut self) -> [&mut String; 6] {
        [
            &mut self.runtime,
            &mut self.id,
            &mut self.name,
            &mut self.image,
            &mut self.namespace,
            &mut self.pod,
        ]
    }
}

/// `container web, image nginx:1.27`, or `pod shop/web-0, container nginx, image nginx:1.27`. It is not escaped.
impl fmt::Display for Container {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.namespace.is_empty(), self.name.is_empty()) {
            (true, _) => write!(f, "container {}", self.label())?,
            (false, true) => write!(f, "pod {}", self.label())?,
            (false, false) => write!(
                f,
                "pod {}/{}, container {}",
                self.namespace, self.pod, self.name
            )?,
        }
        match self.short_image() {
            "" => Ok(()),
            image => write!(f, ", image {image}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_is_named_by_what_is_known_of_it() {
        let texts = |name: &str, image: &str, namespace: &str| {
            let container = Container {
                id: "0123456789abcdef".into(),
                name: name.into(),
                image: image.into(),
                namespace: namespace.into(),
                pod: "web-0".into(),
                ..Container::default()
            };
            format!("{} | {container}", container.label())
        };
        let cases = [
            texts("a", "docker.io/library/nginx:1", ""),
            texts("", "", ""),
            texts("a", "docker.io/team/app:1", "shop"),
            texts("", "docker.io/quay.io/app:1", "shop"),
        ];
        let expected = [
            "a | container a, image nginx:1",
            "0123456789ab | container 0123456789ab",
            "shop/web-0/a | pod shop/web-0, container a, image team/app:1",
            "shop/web-0 | pod shop/web-0, image docker.io/quay.io/app:1",
        ];
        assert_eq!(cases, expected);
    }
}
