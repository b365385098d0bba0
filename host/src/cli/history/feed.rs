//! `host history changes`: prints the change feed of a service.

use vnode_api::history::{Feed, FeedQuery};
use vnode_api::routes;

use super::text;
use crate::cli::args::Changes;
use crate::cli::backup::remote::Remote;
use crate::cli::output::Session;
use crate::cli::report::Exit;
use crate::text::warn;

const WAIT_MS: u64 = 5000;

pub(in crate::cli) fn run(session: &mut Session<'_>, options: &Changes) -> anyhow::Result<Exit> {
    let remote = Remote::new(session)?;
    let mut query = FeedQuery {
        cursor: options.cursor.clone(),
        limit: None,
        wait_ms: options.follow.then_some(WAIT_MS),
    };
    let mut all = Feed::default();
    loop {
        let page = remote.fetch(routes::read_changes(&options.service, &query));
        let page = page.inspect_err(|_| {
            let has_moved = query.cursor != options.cursor && !session.wants_json();
            if let Some(cursor) = query.cursor.as_ref().filter(|_| has_moved) {
                warn(&format!("the feed was read up to --cursor {cursor}"));
            }
        })?;
        query.cursor = Some(page.cursor.clone());
        let is_last = !page.more && !options.follow;
        match (session.wants_json(), options.follow) {
            (false, _) => {
                session.print(&String::from_iter(page.changes.iter().map(text::change)))?
            }
            (true, true) if page.changes.is_empty() => {}
            (true, true) => session.print(&format!("{}\n", serde_json::to_string(&page)?))?,
            (true, false) => all.changes.extend(page.changes),
        }
        session.out.flush()?;
        if is_last {
            all.cursor = page.cursor;
            break;
        }
    }
    session.print_either(&all, &format!("to continue: --cursor {}\n", all.cursor))
}
