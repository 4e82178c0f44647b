// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Each relative link and image of the manual leads to a file, and to a heading if it names one. So does each page of
//! the manual that a message, a comment or a script names.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::REPOSITORY;

/// The text of these example policies is hashed into their images, so their comments cannot follow a page that moves.
const FROZEN: [&str; 2] = [
    "dsp-schema/examples/boot.xml",
    "dsp-schema/examples/boot-diskless.xml",
];

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "md")
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for path in entries(directory) {
        if path.is_dir() {
            files.extend(files_below(&path));
        } else {
            files.push(path);
        }
    }
    files
}

fn pages() -> Vec<PathBuf> {
    let repository = Path::new(REPOSITORY);
    let mut pages = files_below(&repository.join("docs"));
    for directory in ["", "qemu-tests", "LICENSES"] {
        pages.extend(entries(&repository.join(directory)));
    }
    pages.retain(|path| is_page(path));
    pages
}

/// The paths of the files that git tracks, relative to the repository.
fn tracked_files() -> Vec<String> {
    let output = Command::new("git")
        .args(["-C", REPOSITORY, "ls-files", "-z"])
        .output()
        .unwrap();
    assert!(output.status.success(), "git ls-files: {output:?}");
    let names = String::from_utf8(output.stdout).unwrap();
    names.split_terminator('\0').map(str::to_owned).collect()
}

/// The pages of the manual that a text names, relative to the repository and with their anchors.
fn named_pages(text: &str) -> Vec<&str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"/-_.#".contains(c))
        // Skip URLs, which name other projects' pages. The split at the colon leaves them starting with `//`.
        .filter(|word| !word.starts_with("//"))
        .filter_map(|word| word.get(word.find("docs/")?..))
        .map(|name| name.trim_end_matches('.'))
        .filter(|name| is_page(Path::new(name.split('#').next().unwrap_or_default())))
        .collect()
}

/// The anchors of a page's headings, as GitHub makes them.
fn anchors(page: &str) -> Vec<String> {
    let (mut anchors, mut heading) = (Vec::new(), String::new());
    for event in Parser::new(page) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.push_str(&text),
            Event::End(TagEnd::Heading(_)) => {
                heading.retain(|c| c.is_alphanumeric() || " -_".contains(c));
                anchors.push(heading.to_lowercase().replace(' ', "-"));
            }
            _ => {}
        }
    }
    anchors
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() {
        page.to_owned()
    } else {
        page.with_file_name(file)
    };
    target.exists()
        && (anchor.is_empty()
            || anchors(&fs::read_to_string(target).unwrap())
                .iter()
                .any(|it| it == anchor))
}

#[test]
fn links_of_the_manual_resolve() {
    let (mut checked, mut broken) = (0, Vec::new());
    for page in pages() {
        for event in Parser::new_ext(&fs::read_to_string(&page).unwrap(), Options::ENABLE_TABLES) {
            if let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event
                && !dest_url.contains("://")
            {
                checked += 1;
                if !resolves(&page, &dest_url) {
                    broken.push(format!("{}: {dest_url}", page.display()));
                }
            }
        }
    }
    assert!(checked > 100, "only {checked} links");
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn pages_that_the_source_names_exist() {
    let repository = Path::new(REPOSITORY);
    let readme = repository.join("README.md");
    let (mut checked, mut broken) = (0, Vec::new());
    for file in tracked_files() {
        if FROZEN.contains(&file.as_str()) {
            continue;
        }
        // A binary or deleted file names no page.
        let text = fs::read_to_string(repository.join(&file)).unwrap_or_default();
        for name in named_pages(&text) {
            checked += 1;
            if !resolves(&readme, name) {
                broken.push(format!("{file}: {name}"));
            }
        }
    }
    assert!(checked > 100, "only {checked} names");
    assert!(broken.is_empty(), "{broken:#?}");
}
