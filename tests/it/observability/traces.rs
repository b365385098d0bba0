//! Traces, as a collector gets them, and the stages in the slow log.

use std::collections::BTreeMap;

use serde_json::json;
use tests::endpoint::Endpoint;
use tests::eventually;
use tests::site::Site;

use crate::strong::{SMALL, retry};
use crate::web::{assert_has, cluster_of, host};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER: &str = "00f067aa0ba902b7";

fn varint(input: &mut &[u8]) -> usize {
    let length = input.iter().position(|byte| *byte < 0x80).unwrap() + 1;
    let bytes = input.split_off(..length).unwrap().iter().rev();
    bytes.fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f))
}

/// The values of a field of a protobuf message. This shares no code with the exporter.
fn fields(mut message: &[u8], number: usize) -> Vec<&[u8]> {
    let mut found = Vec::new();
    while !message.is_empty() {
        let key = varint(&mut message);
        let length = match key & 7 {
            0 => {
                varint(&mut message);
                0
            }
            1 => 8,
            2 => varint(&mut message),
            5 => 4,
            other => panic!("wire type {other}"),
        };
        found.extend(message.split_off(..length).filter(|_| key >> 3 == number));
    }
    found
}

/// The name and the parent of each span of [`TRACE`], by its id.
fn spans(collector: &Endpoint) -> BTreeMap<String, (String, String)> {
    let mut all = BTreeMap::new();
    for request in collector.requests() {
        assert_eq!(request.path, "/v1/traces");
        let scopes = fields(&request.bytes, 1)
            .into_iter()
            .flat_map(|one| fields(one, 2));
        for span in scopes.flat_map(|scope| fields(scope, 2)) {
            let field = |number| fields(span, number).concat();
            let hex =
                |number| String::from_iter(field(number).iter().map(|one| format!("{one:02x}")));
            let time = |number| u64::from_le_bytes(field(number).try_into().unwrap());
            assert!(1_700_000_000_000_000_000 < time(7) && time(7) <= time(8));
            if hex(1) == TRACE {
                all.insert(hex(2), (String::from_utf8(field(5)).unwrap(), hex(4)));
            }
        }
    }
    all
}

#[test]
fn one_trace_follows_a_request_through_every_stage() {
    let [collector, provider] = [(); 2].map(|()| Endpoint::start(|_, _| 200));
    let flags = [
        "--otlp-endpoint",
        &collector.url,
        "--slowlog-threshold",
        "1us",
    ];
    let cluster = cluster_of(2, "parity-rust", &[SMALL, &flags].concat());
    let node = cluster.node(1);
    crate::strong::deploy(node, "courier", &[]);
    crate::strong::await_in_sync(&cluster);
    host(
        node,
        &format!("service set courier --allow-http {}", provider.url),
    );
    retry(node, "courier.NOTES a");
    let header = format!("00-{TRACE}-{CALLER}-01");
    let site = Site::of(node).with("traceparent", &header);
    assert_eq!(site.call("parity/STOCKS", &json!([["tea"]])).status, 200);
    let admin = Site::at(&format!("http://{}", node.http)).with("traceparent", &header);
    let args = json!({"args": ["a", "courier", "HOOK", "b", provider.url]});
    let told = admin.send("POST /v1/services/courier/commands/TELL", &args.to_string());
    assert_eq!(told.status, 200);

    let (tell, hook) = (
        "courier.TELL/vnode courier.TELL",
        "message courier.HOOK/vnode courier.HOOK",
    );
    let wanted = [
        "parity.STOCKS/procedure".into(),
        "vnode parity.LEFT/guest".into(),
        format!("{tell}/queue"),
        format!("{tell}/guest"),
        format!("{tell}/sync"),
        format!("{tell}/replication"),
        format!("{tell}/{hook}/HTTP POST"),
    ];
    let all = eventually("every stage to be exported", || {
        let all = spans(&collector);
        let path = |id: &String| {
            let lineage = std::iter::successors(Some(id), |id| Some(&all.get(*id)?.1));
            let names = lineage.map(|id| all.get(id).map_or(id.as_str(), |span| &span.0));
            names.fold(String::new(), |path, name| format!("/{name}{path}"))
        };
        let paths = Vec::from_iter(all.keys().map(path));
        let is_seen = |end: &String| {
            (paths.iter())
                .any(|path| path.starts_with(&format!("/{CALLER}/")) && path.ends_with(end))
        };
        println!("{paths:#?}");
        wanted.iter().all(is_seen).then_some(all)
    });
    let outbound = all
        .iter()
        .find(|(_, span)| span.0 == "HTTP POST")
        .unwrap()
        .0;
    assert_eq!(
        provider.requests()[0].traceparent,
        format!("00-{TRACE}-{outbound}-01")
    );

    let log = node.json("/v1/slowlog");
    let mut entries = log["entries"].as_array().unwrap().iter();
    let tell = entries
        .find(|one| one["arguments"].to_string().contains("TELL"))
        .unwrap();
    for stage in ["guest_us", "sync_us", "replication_us"] {
        assert!(tell["stages"][stage].as_u64().unwrap() > 0, "{tell}");
    }
    assert_has(&host(node, "node slowlog"), "replication");
}

#[test]
fn web_clients_cannot_sample_more_traces_than_the_nodes_rate() {
    let [collector, provider] = [(); 2].map(|()| Endpoint::start(|_, _| 200));
    let flags = [
        "--otlp-endpoint",
        &collector.url,
        "--otlp-traces-per-second",
        "1",
    ];
    let cluster = cluster_of(1, "relay", &[SMALL, &flags].concat());
    host(
        cluster.node(1),
        &format!("service set relay --allow-http {}", provider.url),
    );
    let site = Site::of(cluster.node(1)).with("traceparent", &format!("00-{TRACE}-{CALLER}-01"));
    let begun = std::time::Instant::now();
    for _ in 0..40 {
        assert_eq!(site.call("relay/LOAD", &json!([provider.url])).status, 200);
    }
    let requests = provider.requests();
    assert!(requests.iter().all(|one| one.traceparent.contains(TRACE)));
    let sampled = requests
        .iter()
        .filter(|one| one.traceparent.ends_with("-01"))
        .count();
    assert!(
        (1..=2 + begun.elapsed().as_secs()).contains(&(sampled as u64)),
        "{sampled}"
    );
}
