//! Tests that guests can send HTTP requests only to allowed endpoints, and that the responses are
//! delivered as commands.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use tests::resp::Reply;

use super::{MODES, await_dead_letters, await_note, couriers, ok};
use crate::overload::problem;
use crate::strong::{await_in_sync, deploy};

/// Starts a server that sends `answers` in order. Returns its URL and a channel of the requests, in
/// lower case.
fn endpoint(answers: &'static [&'static str]) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, (seen, requests)) = (
        format!("http://{}", listener.local_addr().unwrap()),
        channel(),
    );
    std::thread::spawn(move || {
        for (answer, stream) in answers.iter().zip(listener.incoming()) {
            let (mut stream, mut request) = (BufReader::new(stream.unwrap()), String::new());
            while !request.ends_with("\r\n\r\n") && stream.read_line(&mut request).unwrap() > 0 {}
            (&mut stream).take(4).read_to_string(&mut request).unwrap();
            seen.send(request.to_lowercase()).unwrap();
            write!(
                stream.get_mut(),
                "HTTP/1.1 {answer}\r\ncontent-length: 4\r\n\r\npong"
            )
            .unwrap();
        }
    });
    (url, requests)
}

fn idempotency_key(request: &str) -> &str {
    let mut lines = request.lines();
    lines
        .find_map(|line| line.strip_prefix("idempotency-key: "))
        .unwrap()
}

#[test]
fn an_http_effect_is_retried_with_the_same_idempotency_key_and_follows_no_redirect() {
    let (url, requests) = endpoint(&["503 Later", "201 Created", "307 Moved\r\nlocation: /other"]);
    let cluster = couriers(1, &["--allow-http", &format!("{url}/hooks")]);
    let node = cluster.node(1);
    ok(node, &format!("HOOK k {url}/hooks/a"));
    await_note(node, "k", "201 pong");
    ok(node, &format!("HOOK k {url}/hooks/a"));
    assert_eq!(await_note(node, "k", "307 pong"), "201 pong;307 pong;");

    let requests: Vec<String> = requests.try_iter().collect();
    for part in ["post /hooks/a ", "x-from: k\r\n", "\r\n\r\nping"] {
        assert!(
            requests.iter().all(|one| one.contains(part)),
            "{requests:?}"
        );
    }
    let keys: Vec<_> = requests
        .iter()
        .map(|request| idempotency_key(request))
        .collect();
    assert!(keys[0] == keys[1] && keys[1] != keys[2], "{keys:?}");

    node.refuses(
        &[
            "service",
            "set",
            "courier",
            "--allow-http",
            "http://127.0.0.1:99999",
        ],
        &["port"],
    );
    for prefix in ["http://a:xa", "http://a:0", "http://a/<x>"] {
        node.refuses(
            &["service", "set", "courier", "--allow-http", prefix],
            &[prefix],
        );
    }
    let refusal = node.client().run(&format!("HOOK k {url}/hooks/<x>"));
    assert!(matches!(refusal, Reply::Error(why) if why.contains("percent-encode")));
    for path in ["/", "/hooks2", "/hooks/../admin"] {
        let refusal = node.client().run(&format!("HOOK k {url}{path}"));
        assert!(matches!(refusal, Reply::Error(why) if why.contains("not an allowed endpoint")));
    }
}

#[test]
fn a_request_for_a_denied_url_waits_and_fails_only_after_a_second_denial() {
    let (url, requests) = endpoint(&["500 Broken", "200 OK"]);
    let cluster = couriers(1, &["--allow-http", &url, "--delivery-attempts", "1"]);
    let (node, retry) = (
        cluster.node(1),
        ["service", "dead-letters", "courier", "--retry", "all"],
    );
    ok(node, &format!("HOOK k {url}/"));
    assert_eq!(
        await_dead_letters(node, 1)[0]["error"],
        "the endpoint returned HTTP 500"
    );

    node.must(&["service", "set", "courier", "--deny-http", &url]);
    node.must(&retry);
    tests::eventually("a report", || problem(node, "requests_blocked"));
    await_dead_letters(node, 0);
    node.must(&["service", "set", "courier", "--deny-http", &url]);
    assert_eq!(
        await_dead_letters(node, 1)[0]["error"],
        "the URL is not on the service's HTTP allowlist; see `host service set --allow-http`"
    );

    node.must(&["service", "set", "courier", "--allow-http", &url]);
    node.must(&retry);
    await_note(node, "k", "200 pong");
    let requests: Vec<String> = requests.try_iter().collect();
    assert_eq!(idempotency_key(&requests[0]), idempotency_key(&requests[1]));
}

#[test]
fn an_outgoing_http_request_is_retried_on_status_409_except_on_its_first_attempt() {
    let (url, requests) = endpoint(&[
        "409 First",
        "504 Unknown",
        "409 Running",
        "200 OK",
        "504 Unknown",
        "409 Lasting",
        "409 Lasting",
    ]);
    let cluster = couriers(1, &["--allow-http", &url, "--delivery-attempts", "3"]);
    let node = cluster.node(1);
    // Wait until the node is the range's primary. An HTTP request queued before then would be
    // treated as a retry on its first attempt.
    ok(node, "TIMER k t 0 0 NOTE k led");
    await_note(node, "k", "led");
    (0..3).for_each(|_| ok(node, &format!("HOOK k {url}/")));
    await_note(node, "k", "led;409 pong;200 pong;409 pong");
    assert_eq!(requests.try_iter().count(), 7);
}

#[test]
fn an_http_effect_is_retried_according_to_the_retry_after_header() {
    let (url, _requests) = endpoint(&["429 Slower\r\nretry-after: 1", "200 OK"]);
    let cluster = couriers(1, &["--allow-http", &url]);
    let begun = Instant::now();
    ok(cluster.node(1), &format!("HOOK k {url}/"));
    await_note(cluster.node(1), "k", "200 pong");
    assert!(begun.elapsed() >= Duration::from_millis(990));
}

#[test]
fn restored_effects_can_start_paused_and_keep_their_idempotency_keys() {
    for mode in MODES {
        let (url, requests) = endpoint(&["200 OK"; 6]);
        let live = couriers(1, &["--consistency", mode, "--allow-http", &url]);
        let (drill, backup) = (couriers(1, &[]), tempfile::tempdir().unwrap());
        let backup = backup.path().to_str().unwrap();
        live.node(1).must(&["effects", "pause", "courier"]);
        ok(live.node(1), &format!("HOOK a {url}/"));
        ok(live.node(1), &format!("TIMER b t 0 0 HOOK b {url}/"));
        let chain = format!("TELL k courier TIMER c t 0 0 TIMER c t 0 0 HOOK c {url}/");
        ok(live.node(1), &chain);
        live.node(1).must(&["backup", "create", backup]);
        let restore = ["backup", "restore", backup, "--yes", "--pause-effects"];
        let said = drill.node(1).must(&restore);
        assert!(
            said.contains("paused; pending: 1 timer, 1 message and 1 request"),
            "{said}"
        );

        let [first, second] = [&live, &drill].map(|cluster| {
            assert!(requests.try_recv().is_err());
            cluster.node(1).must(&["effects", "resume", "courier"]);
            for key in ["a", "b", "c"] {
                await_note(cluster.node(1), key, "200 pong");
            }
            let keys = requests.try_iter();
            BTreeSet::from_iter(keys.map(|request| idempotency_key(&request).to_owned()))
        });
        assert_eq!((first.len(), &first), (3, &second), "{mode}");
    }
}

#[test]
fn effects_stay_paused_after_a_restore_and_keep_their_idempotency_keys_when_resumed() {
    let (url, requests) = endpoint(&["200 OK"; 2]);
    let (live, drill) = (couriers(1, &["--allow-http", &url]), couriers(1, &[]));
    let (node, backup) = (live.node(1), tempfile::tempdir().unwrap());
    let folder = backup.path();
    deploy(
        node,
        "courier",
        &["--as", "relay", "--consistency", "causal"],
    );
    node.must(&["effects", "pause", "relay"]);
    let timer = format!("TIMER a t 0 0 TELL a courier HOOK b {url}/");
    ok(node, &format!("RELAY.TELL k courier {timer}"));
    node.must(&["backup", "create", tests::arg(&folder)]);
    let restore = ["backup", "restore", tests::arg(&folder), "--yes"];
    let said = drill.node(1).must(&restore);
    assert!(said.contains("relay are paused"), "{said}");

    // Resume only `relay`. The chain of effects then completes only if the restore has not paused
    // `courier`.
    let [first, second] = [&live, &drill].map(|cluster| {
        assert!(requests.try_recv().is_err());
        cluster.node(1).must(&["effects", "resume", "relay"]);
        await_note(cluster.node(1), "b", "200 pong");
        idempotency_key(&requests.try_recv().unwrap()).to_owned()
    });
    assert_eq!(first, second);
}

#[test]
fn pending_timers_messages_and_requests_survive_a_ring_resize() {
    const TAGS: usize = 8;
    for mode in MODES {
        let (url, requests) = endpoint(&["200 OK"; 4 * TAGS]);
        let cluster = couriers(3, &["--consistency", mode, "--allow-http", &url]);
        let node = cluster.node(1);
        node.must(&["effects", "pause", "courier"]);
        for n in 0..TAGS {
            ok(node, &format!("TIMER t{n} t 0 0 NOTE t{n} timer"));
            ok(node, &format!("TELL s{n} courier NOTE m{n} message"));
            ok(node, &format!("HOOK h{n} {url}/"));
        }
        for size in ["32", "16"] {
            node.must(&["cluster", "resize", size]);
            cluster.commit();
            await_in_sync(&cluster);
        }

        assert!(requests.try_recv().is_err());
        node.must(&["effects", "resume", "courier"]);
        for n in 0..TAGS {
            for (tag, note) in [("t", "timer"), ("m", "message"), ("h", "200 pong")] {
                let notes = await_note(node, &format!("{tag}{n}"), note);
                // Assert that the task ran exactly once, but only in strong mode: a causal service
                // may run a task more than once.
                assert!(mode == "causal" || notes == format!("{note};"), "{notes}");
            }
        }
        let keys = requests
            .try_iter()
            .map(|request| idempotency_key(&request).to_owned());
        assert_eq!(BTreeSet::from_iter(keys).len(), TAGS, "{mode}");
    }
}

#[test]
fn an_endpoint_that_hangs_delays_only_its_own_requests() {
    const HUNG: usize = 100;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let hung = format!("http://{}", listener.local_addr().unwrap());
    let (healthy, _requests) = endpoint(&["200 OK"]);
    let cluster = couriers(1, &["--allow-http", &hung, "--allow-http", &healthy]);
    let node = cluster.node(1);
    (0..HUNG).for_each(|nth| ok(node, &format!("HOOK k{nth} {hung}/")));
    ok(node, &format!("HOOK other {healthy}/"));
    await_note(node, "other", "200 pong");
    // No request has timed out yet, so the request to the healthy endpoint did not have to wait for
    // the requests to the hung endpoint.
    let failures = r#"vnode_task_attempts_total{service="courier",kind="http",outcome="rejected"}"#;
    assert_eq!(node.metric(failures), Some(0.0));

    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (mut stream, mut request) = (BufReader::new(stream.unwrap()), Vec::new());
            while !request.ends_with(b"ping") && stream.read_until(b'g', &mut request).unwrap() > 0
            {
            }
            drop(write!(
                stream.get_mut(),
                "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\npong"
            ));
        }
    });
    for nth in 0..HUNG {
        assert_eq!(
            await_note(node, &format!("k{nth}"), "200 pong"),
            "200 pong;"
        );
    }
}
