//! `host service set --dry-run`: compares the requested settings with the current ones.

use serde::Serialize;
use serde_json::{Value, json};
use vnode_api::routes;
use vnode_api::service::{Service, ServiceChange};

use super::args::SetService;
use super::output::Session;
use super::report::{Exit, Failure};
use super::table::Table;
use super::web;

#[derive(Serialize)]
struct Difference {
    setting: String,
    current: Value,
    requested: Value,
}

pub(super) fn settings(session: &mut Session<'_>, args: &SetService) -> anyhow::Result<Exit> {
    let client = session.client()?;
    let service = client.fetch(routes::show_service(&args.service))?;
    let name = &service.name;
    let mut changes = of_service(&service, args.settings.change())?;
    if let Some(change) = web::change(&args.web, args.settings.mount.clone())? {
        let sites = client.fetch(routes::show_web())?.services;
        let site = sites.iter().find(|one| one.service == *name);
        changes.extend(compare("", &[json!(site)], &json!(change)));
    }
    if let Some(change) = args.history.change() {
        let status = client.send(routes::show_history(name))?;
        changes.extend(compare("history ", &[status], &json!(change)));
    }
    changes.retain(|one| one.current != one.requested);
    let cell = |value: &Value| match value {
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    };
    let table = Table::of(&changes)
        .column("SETTING", |one| &one.setting)
        .column("CURRENT", |one| cell(&one.current))
        .column("REQUESTED", |one| cell(&one.requested));
    let text = table.or("the service already has these settings")
        + "nothing was changed; the node validates the values only when they are applied\n";
    session.print_either(
        &json!({ "name": name, "dry_run": true, "changes": changes }),
        &text,
    )
}

fn of_service(service: &Service, mut change: ServiceChange) -> Result<Vec<Difference>, Failure> {
    let config = |key: &str, value: Option<&str>| Difference {
        setting: format!("config {key}"),
        current: json!(service.config.get(key)),
        requested: json!(value),
    };
    let allowed = |url: String, requested: bool| Difference {
        setting: format!("allow_http {url}"),
        current: service.allow_http.contains(&url).into(),
        requested: requested.into(),
    };
    let mut changes = Vec::new();
    for pair in change.set.drain(..) {
        let Some((key, value)) = pair.split_once('=') else {
            return Err(Failure::usage(format!(
                "--set takes KEY=VALUE, not {pair:?}"
            )));
        };
        changes.push(config(key, Some(value)));
    }
    changes.extend(change.unset.drain(..).map(|key| config(&key, None)));
    changes.extend(change.allow_http.drain(..).map(|url| allowed(url, true)));
    changes.extend(change.deny_http.drain(..).map(|url| allowed(url, false)));
    let current = [
        json!(service),
        json!(service.demands),
        json!(service.limits),
    ];
    let others = compare("", &current, &json!(change)).into_iter();
    changes.extend(others.filter(|one| !one.requested.is_array()));
    Ok(changes)
}

/// Pairs each field that `change` sets with the field of the same name in one of `current`.
fn compare(prefix: &str, current: &[Value], change: &Value) -> Vec<Difference> {
    let fields = change.as_object().into_iter().flatten();
    fields
        .filter(|(_, value)| !value.is_null())
        .map(|(key, value)| Difference {
            setting: format!("{prefix}{key}"),
            current: json!(current.iter().find_map(|part| part.get(key))),
            requested: value.clone(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::testing::FakeNode;

    #[test]
    fn dry_run_only_reads_and_lists_the_settings_that_differ() {
        let shop = json!({"name": "shop", "n": 3, "r": 2, "config": {"a": "1"}});
        let web = json!({"services": [{"service": "shop", "mount": "/"}]});
        for (flags, reply, expected) in [
            ("--n 5 --r 2", None, "n 3 5"),
            ("--dw 1", None, "dw 0 1"),
            ("--set a=2", None, r#"config a "1" "2""#),
            ("--unset a", None, r#"config a "1" -"#),
            ("--mount /x", Some(web), r#"mount "/" "/x""#),
            (
                "--history 1s",
                Some(json!({})),
                "history retention_ms - 1000",
            ),
        ] {
            let replies = Vec::from_iter(std::iter::once(shop.clone()).chain(reply));
            let line = format!("host service set shop {flags} --dry-run");
            let (exit, output, requests) = FakeNode::with(&replies).run(&line);
            assert_eq!(exit.unwrap(), Exit::Ok);
            let words = Vec::from_iter(output.split_whitespace()).join(" ");
            assert!(
                words.contains(&format!("REQUESTED {expected} nothing")),
                "{output}"
            );
            assert!(requests.iter().all(|(head, _)| head.starts_with("GET ")));
        }
    }
}
