//! Checks that each relative link in a Markdown file points to an existing file, and that the
//! link's anchor, if any, matches a heading.

use std::fs;
use std::path::{Path, PathBuf};

use super::repository;

/// Folders that the link check skips: build output, node data and project templates. A template's
/// links resolve only in a project generated from it.
const SKIPPED: [&str; 4] = ["target", "node_modules", "data", "templates"];

fn markdown_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).expect("the directory is readable") {
        let entry = entry.expect("the directory entry is readable");
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || SKIPPED.contains(&name.as_str()) {
            continue;
        }
        if entry
            .file_type()
            .expect("the file type is readable")
            .is_dir()
        {
            files.extend(markdown_files(&entry.path()));
        } else if name.ends_with(".md") {
            files.push(entry.path());
        }
    }
    files
}

/// The lines outside code blocks.
fn prose(markdown: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    markdown.lines().filter(move |line| {
        in_code ^= line.trim_start().starts_with("```");
        !in_code
    })
}

fn relative_links(markdown: &str) -> Vec<&str> {
    prose(markdown)
        .flat_map(|line| line.split("](").skip(1))
        .filter_map(|rest| rest.split_once(')'))
        .map(|(link, _)| link)
        .filter(|link| !link.contains("://"))
        .collect()
}

/// Returns the link anchors that GitHub generates for the headings in `markdown`.
fn anchors(markdown: &str) -> Vec<String> {
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = |c: &char| c.is_alphanumeric() || matches!(c, '-' | '_');
        title.replace(' ', "-").chars().filter(kept).collect()
    };
    let headings = prose(markdown).filter(|line| line.starts_with('#'));
    headings.map(anchor).collect()
}

fn resolves(page: &Path, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match path {
        "" => page.to_owned(),
        _ => page.with_file_name(path),
    };
    if anchor.is_empty() {
        return target.exists();
    }
    fs::read_to_string(target).is_ok_and(|text| anchors(&text).iter().any(|one| one == anchor))
}

#[test]
fn every_relative_link_resolves() {
    let (mut checked, mut broken) = (0, Vec::new());
    for page in markdown_files(&repository()) {
        let markdown = fs::read_to_string(&page).expect("the file is readable");
        for link in relative_links(&markdown) {
            checked += 1;
            if !resolves(&page, link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(checked > 0, "no links were found");
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn a_missing_file_or_heading_is_a_broken_link() {
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let page = folder.path().join("page.md");
    let markdown = "# Changing `n`\n\
        [a](page.md) [b](#changing-n) [c](gone.md) [d](page.md#comment) [e](https://rustup.rs)\n\
        ```sh\n# comment\n[f](code.md)\n```\n";
    fs::write(&page, markdown).expect("the file can be written");
    let mut broken = relative_links(markdown);
    broken.retain(|link| !resolves(&page, link));
    assert_eq!(broken, ["gone.md", "page.md#comment"]);
}
