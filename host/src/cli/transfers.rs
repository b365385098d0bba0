//! `host transfers`: lists and controls partition transfers. The list shows why a transfer is
//! delayed.

use std::time::Duration;

use vnode_api::routes;
use vnode_api::text::count;
use vnode_api::transfers::{
    LimitRequest, Limits, LimitsChanged, PauseRequest, RepairRequest, TransferState, Transfers,
};

use super::args;
use super::output::Session;
use super::report::{Exit, Failure};
use super::table::{Table, optional, size};

/// How often `--watch` polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn run(
    session: &mut Session<'_>,
    watch: bool,
    command: Option<&args::Transfers>,
) -> anyhow::Result<Exit> {
    match command {
        None => list(session, watch),
        Some(_) if watch => Err(Failure::usage(
            "--watch lists transfers and cannot be used with a subcommand",
        )
        .into()),
        Some(command) => control(session, command),
    }
}

/// Formats limits, such as `limit 2 in, 2 out, 20.0 MiB/s`.
fn limits_text(limits: &Limits) -> String {
    let rate = match limits.bytes_per_second {
        0 => String::new(),
        bytes => format!(", {}/s", size(bytes)),
    };
    format!("limit {} in, {} out{rate}", limits.r#in, limits.out)
}

/// Lists the transfers. With `watch`, prints the list again on every change until no transfer is
/// left.
fn list(session: &mut Session<'_>, watch: bool) -> anyhow::Result<Exit> {
    let client = session.client()?;
    let mut shown = None;
    loop {
        let (list, body) = client.call(routes::list_transfers())?;
        // Count unresponsive nodes as unfinished, because they may still have transfers.
        let left = list.transfers.len() + list.silent.len();
        if shown.as_ref() != Some(&body) {
            if session.wants_json() {
                session.print_json(&body)?;
            } else {
                if watch && session.is_live() {
                    session.clear_screen()?;
                } else if shown.is_some() {
                    session.print("\n")?;
                }
                session.print(&text(&list))?;
            }
            session.out.flush()?;
            shown = Some(body);
        }
        if left == 0 || !watch {
            return Ok(Exit::Ok);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Runs `host transfers limit`, `pause`, `resume` or `repair`.
fn control(session: &mut Session<'_>, command: &args::Transfers) -> anyhow::Result<Exit> {
    let changed = |_: &Session<'_>, LimitsChanged { limits }| match limits.paused {
        true => "transfers are paused\n".into(),
        false => format!("transfers go on, {}\n", limits_text(&limits)),
    };
    match *command {
        args::Transfers::Limit {
            n,
            inbound,
            out,
            rate,
            here,
        } => {
            let request = LimitRequest {
                out: out.or(n),
                r#in: inbound.or(n),
                bytes_per_second: rate.map(|rate| rate.as_u64()),
                here,
            };
            session.show(routes::limit_transfers(&request), changed)
        }
        args::Transfers::Pause { here } => {
            session.show(routes::pause_transfers(&PauseRequest { here }), changed)
        }
        args::Transfers::Resume { here } => {
            session.show(routes::resume_transfers(&PauseRequest { here }), changed)
        }
        args::Transfers::Repair { partition } => {
            let partition = partition.into();
            let request = RepairRequest { partition };
            session.show(routes::repair_partition(&request), |_, started| {
                format!(
                    "{} is repairing partition {partition}; `host transfers --watch` shows the \
                     progress\n",
                    started.node
                )
            })
        }
    }
}

fn text(list: &Transfers) -> String {
    let silent = match list.silent.as_slice() {
        [] => String::new(),
        silent => format!(
            "no response from {}, so this list of transfers may be incomplete\n",
            silent.join(", ")
        ),
    };
    if list.transfers.is_empty() {
        return format!("no transfers\n{silent}");
    }
    let table = Table::of(&list.transfers)
        .column("KIND", |one| &one.kind)
        .column("SERVICE", |one| one.service.as_deref().unwrap_or("all"))
        .column(">PARTITION", |one| optional(one.partition))
        .column("FROM -> TO", |one| format!("{} -> {}", one.from, one.to))
        .column("STATE", |one| match one.state {
            TransferState::Running => one.phase.as_str(),
            _ => one.state.as_str(),
        })
        .column(">DONE", |one| format!("{:.0}%", one.done_ratio * 100.0))
        .column(">OBJECTS", |one| optional(one.objects))
        .column(">RATE", |one| match whole(one.rate_bytes_per_second) {
            0 => String::new(),
            bytes => format!("{}/s", size(bytes)),
        })
        .column(">ETA", |one| {
            optional(one.eta_seconds.map(|eta| format!("{eta:.0}s")))
        })
        .column("SINCE", |one| {
            optional(one.since.as_deref().map(time_of_day))
        })
        .column("REASON", |one| match (&one.reason, &one.next_try) {
            (Some(why), Some(next)) => format!("{why}; next attempt at {}", time_of_day(next)),
            (why, _) => optional(why.as_ref()),
        });
    let mut head = vec![
        count(list.transfers.len(), "transfer"),
        format!("{} running", list.running),
    ];
    if list.limits.paused {
        head.push("paused".into());
    }
    head.push(limits_text(&list.limits));
    format!("{}\n{table}{silent}", head.join(", "))
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the rate is positive and only displayed, so truncating it is harmless"
)]
fn whole(rate: f64) -> u64 {
    rate as u64
}

/// Extracts `HH:MM:SS` from an RFC 3339 timestamp.
fn time_of_day(time: &str) -> String {
    let day = time.split_once('T').map_or(time, |(_, day)| day);
    day.split(['.', 'Z']).next().unwrap_or(day).to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::testing::FakeNode;
    use super::*;

    fn three() -> Value {
        json!({"running": 1, "limits": {"in": 2, "out": 2, "bytes_per_second": 1 << 20, "paused": false}, "transfers": [
            {"id": 118, "kind": "ownership", "service": null, "partition": 17, "from": "a", "to": "b", "state": "running",
             "phase": "copying", "done_ratio": 0.61, "objects": 1204, "rate_bytes_per_second": 9_542_042.0, "eta_seconds": 4.2,
             "since": "2026-11-22T18:36:56.120Z", "next_try": null, "reason": null},
            {"id": 7, "kind": "ownership", "partition": 3, "from": "a", "to": "c", "state": "waiting", "phase": "waiting",
             "done_ratio": 0.0, "objects": null, "reason": "c: it receives 2 of 2 at once", "since": "2026-11-22T18:36:58.000Z",
             "next_try": "2026-11-22T18:37:00.500Z"},
            {"id": 8, "kind": "hinted", "service": "kv", "partition": 5, "from": "a", "to": "d", "state": "waiting",
             "done_ratio": 0.0, "objects": 12, "bytes": 400, "reason": "d is not up"},
        ]})
    }

    const THREE: &str = "\
3 transfers, 1 running, limit 2 in, 2 out, 1.0 MiB/s
KIND       SERVICE  PARTITION  FROM -> TO  STATE    DONE  OBJECTS       RATE  ETA  SINCE     REASON
ownership  all             17  a -> b      copying   61%     1204  9.1 MiB/s   4s  18:36:56  -
ownership  all              3  a -> c      waiting    0%        -          -    -  18:36:58  c: it receives 2 of 2 at once; next attempt at 18:37:00
hinted     kv               5  a -> d      waiting    0%       12          -    -  -         d is not up
";

    #[test]
    fn transfer_control_commands_are_sent_to_the_node_and_their_result_is_printed() {
        let limits = json!({"limits": {"in": 4, "out": 2, "bytes_per_second": 0, "paused": false}});
        let node = FakeNode::with(std::slice::from_ref(&limits));
        let (exit, output, requests) = node.run("host transfers limit --in 4 --rate 0 --here");
        assert_eq!(exit.unwrap(), Exit::Ok);
        assert_eq!(output, "transfers go on, limit 4 in, 2 out\n");
        assert_eq!(requests[0].0, "POST /v1/transfers/limit");
        let sent: Value = serde_json::from_str(&requests[0].1).unwrap();
        assert_eq!(
            sent,
            json!({"in": 4, "out": null, "bytes_per_second": 0, "here": true})
        );
        let paused = json!({"limits": {"paused": true}});
        let (_, output, requests) = FakeNode::with(&[paused]).run("host transfers pause");
        assert_eq!(output, "transfers are paused\n");
        assert_eq!(requests[0].0, "POST /v1/transfers/pause");
        let (_, output, _) =
            FakeNode::with(&[json!({"node": "b"})]).run("host transfers repair 17");
        assert!(
            output.starts_with("b is repairing partition 17"),
            "{output}"
        );
    }

    #[test]
    fn host_transfers_without_watch_prints_the_list_once() {
        let (exit, output, requests) = FakeNode::with(&[three()]).run("host transfers");
        assert_eq!(exit.unwrap(), Exit::Ok);
        assert_eq!(output, THREE);
        assert_eq!(requests, [("GET /v1/transfers".into(), String::new())]);
        let (_, output, _) = FakeNode::with(&[three()]).run("host transfers --format json");
        assert_eq!(serde_json::from_str::<Value>(&output).unwrap(), three());
    }

    #[test]
    fn host_transfers_with_watch_exits_when_no_transfer_is_left() {
        let none = json!({"running": 0, "transfers": [], "limits": {}});
        let node = FakeNode::with(&[three(), three(), none.clone()]);
        let (exit, output, _) = node.run("host transfers --watch");
        assert_eq!(exit.unwrap(), Exit::Ok);
        assert_eq!(output, format!("{THREE}\nno transfers\n"));
        let silent = json!({"running": 0, "transfers": [], "silent": ["b"], "limits": {}});
        let node = FakeNode::with(&[silent, none.clone()]);
        let (_, output, _) = node.run("host transfers --watch");
        let silent =
            "no transfers\nno response from b, so this list of transfers may be incomplete\n";
        assert_eq!(output, format!("{silent}\nno transfers\n"));
        let (_, output, _) = FakeNode::with(&[none]).run("host transfers --watch");
        assert_eq!(output, "no transfers\n");
    }
}
