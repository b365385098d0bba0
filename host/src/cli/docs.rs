//! `host docs`: prints and searches the manual, which is embedded in the binary.

mod page;
mod search;

use serde_json::json;
use vnode_api::text::with_program_name;

use self::page::Page;
use super::args::Docs;
use super::output::Session;
use super::report::{Exit, Failure};

/// The page that lists all others.
const INDEX: &str = "index";
/// Where a name without a folder is looked up. A guide wins over its page in the reference.
const FOLDERS: [&str; 6] = [
    "",
    "guides/",
    "reference/",
    "tutorial/",
    "sdk/",
    "internals/",
];

pub(super) fn run(session: &mut Session<'_>, args: &Docs) -> anyhow::Result<Exit> {
    let page = args.page.as_deref();
    let Some(words) = &args.search else {
        let text = read(page)?;
        return session.print_either(&json!({ "markdown": text }), &text);
    };
    let pages = match page {
        Some(name) => vec![find(name)?],
        None => Page::all().collect(),
    };
    let hits = search::search(&pages, words)?;
    session.print_either(&json!({ "results": hits }), &search::text(&hits))
}

/// The Markdown of `PAGE` or `PAGE#SECTION`, or else of the index.
pub(super) fn read(name: Option<&str>) -> Result<String, Failure> {
    let Some(name) = name else {
        let usage = "\n`host docs PAGE` prints a page or a section; PAGE is the target of a link. \
                     `host docs --search WORDS` searches all pages.\n";
        return Ok(read(Some(INDEX))? + &with_program_name(usage));
    };
    let (name, anchor) = name.split_once('#').unwrap_or((name, ""));
    let page = find(name)?;
    if anchor.is_empty() {
        return Ok(page.with_named_links(page.text));
    }
    let text = page.section(anchor).ok_or_else(|| {
        let anchors = Vec::from_iter(page.sections().into_iter().map(|one| one.anchor));
        Failure::usage(format!("{} has no section {anchor:?}", page.name))
            .next(format!("its sections are {}", anchors.join(", ")))
    })?;
    Ok(page.with_named_links(&text))
}

/// The sections of the whole manual that match `words` best, as text.
pub(super) fn search_text(words: &str) -> Result<String, Failure> {
    let hits = search::search(&Vec::from_iter(Page::all()), words)?;
    Ok(search::text(&hits))
}

/// Finds a page by its name, or by its path in the repository, which the SDKs' comments give.
fn find(given: &str) -> Result<Page, Failure> {
    let short = given.trim_start_matches("host/docs/");
    let short = short.trim_end_matches(".md");
    let named = |folder: &&str| {
        Page::all().find(|page| page.path == given || page.name.strip_prefix(folder) == Some(short))
    };
    FOLDERS.iter().find_map(named).ok_or_else(|| {
        Failure::usage(format!("the manual has no page {given:?}")).next(
            "`host docs` lists the pages, and `host docs --search 'some words'` searches them",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::language::Language;
    use crate::cli::templates::{AGENTS, Template};

    #[test]
    fn a_page_is_found_by_its_name_its_short_name_or_its_path() {
        for (given, name) in [
            ("reference/tables", "reference/tables"),
            ("tables", "guides/tables"),
            ("limits.md", "reference/limits"),
            ("host/docs/guides/testing.md", "guides/testing"),
            ("guest-sdk/python/README.md", "sdk/python"),
            ("rust", "sdk/rust"),
        ] {
            assert_eq!(find(given).unwrap().name, name);
        }
        for given in ["", "../../Cargo.toml", "/etc/passwd", "guides"] {
            let error = read(Some(given)).unwrap_err().to_string();
            assert!(error.contains("has no page"), "{error}");
        }
        let error = read(Some("tables#nothing")).unwrap_err().to_string();
        assert!(error.contains("its sections are tables, "), "{error}");
    }

    #[test]
    fn the_index_links_to_every_page_by_a_name_that_can_be_read() {
        let index = read(None).unwrap();
        for page in Page::all().filter(|page| page.name != INDEX) {
            assert!(
                index.contains(&format!("]({})", page.name)),
                "{}",
                page.name
            );
            assert_eq!(find(&page.name).unwrap().path, page.path);
        }
    }

    #[test]
    fn the_pages_that_agents_md_names_exist() {
        for language in [Language::Rust, Language::Python, Language::Typescript] {
            let text = Template::Entity.files(language).unwrap()["AGENTS.md"].to_owned() + AGENTS;
            let names = text.split("`host docs ").skip(1);
            let names = Vec::from_iter(names.filter_map(|rest| rest.split('`').next()));
            assert!(names.len() > 3, "{names:?}");
            for name in names {
                match name.strip_prefix("--search ") {
                    Some(words) => drop(search_text(words).unwrap()),
                    None => drop(read(Some(name)).unwrap()),
                }
            }
        }
    }
}
