//! Narrows a node's report on all services to the service that the command line names.

use anyhow::bail;
use serde_json::Value;
use vnode_api::routes;

use super::args::ServiceFilter;
use super::client::Client;
use super::report::Failure;

/// Keeps only the named service's rows in the array `list` of a reply. An unknown service is an
/// error, so that a misspelt name does not look like an idle service.
pub(super) fn narrow(
    client: &Client,
    mut body: Value,
    list: &str,
    only: &ServiceFilter,
) -> anyhow::Result<Value> {
    if let Some(name) = &only.service
        && let Some(Value::Array(rows)) = body.get_mut(list)
    {
        rows.retain(|row| {
            let service = row.get("service").and_then(Value::as_str);
            service.is_some_and(|service| service.eq_ignore_ascii_case(name))
        });
        if rows.is_empty() {
            known_name(client, name)?;
        }
    }
    Ok(body)
}

/// The name of a serving or removed service, as the node spells it.
pub(super) fn known_name(client: &Client, name: &str) -> anyhow::Result<String> {
    let all = client.fetch(routes::list_services())?;
    let mut known = all.services.into_iter().chain(all.removed);
    let Some(service) = known.find(|one| one.name.eq_ignore_ascii_case(name)) else {
        let failure = Failure::new(format!("there is no service {name}"));
        bail!(failure.next("`host service list` lists the services"));
    };
    Ok(service.name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::cli::render;
    use crate::cli::testing::FakeNode;

    #[test]
    fn reports_cover_all_services_or_only_the_named_one() {
        for (command, list) in [
            ("effects status", "services"),
            ("quota list", "services"),
            ("vnode list", "vnodes"),
            ("hot-keys", "keys"),
        ] {
            let report = json!({ list: [{"service": "shop"}, {"service": "auction"}] });
            let replies = [report, json!({"services": [{"name": "idle"}]})];
            for (rest, requests, shown) in [
                ("", 1, [true, true]),
                ("auction", 1, [false, true]),
                ("auction --format json", 1, [false, true]),
                ("idle", 2, [false, false]),
            ] {
                let line = format!("host {command} {rest}");
                let (exit, output, _) = FakeNode::with(&replies[..requests]).run(&line);
                assert!(exit.is_ok(), "{line}: {exit:?}");
                assert_eq!(
                    ["shop", "auction"].map(|name| output.contains(name)),
                    shown,
                    "{line}"
                );
            }
            let (exit, _, _) = FakeNode::with(&replies).run(&format!("host {command} typo"));
            assert!(render(&exit.unwrap_err()).contains("there is no service typo"));
        }
    }

    #[test]
    fn limit_of_hot_keys_counts_only_the_named_service() {
        let keys = ["shop", "auction", "auction"].map(|name| json!({ "service": name }));
        let node = FakeNode::with(&[json!({ "keys": keys })]);
        let (_, output, requests) = node.run("host hot-keys auction --limit 1");
        assert_eq!(output.matches("auction").count(), 1);
        assert_eq!(requests[0].0, "GET /v1/hot-keys?limit=1000");
    }
}
