//! The assistant of guests/chat. `tests/dashboard/chat.js` has the assertions.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use tests::site::Site;

use crate::dashboard::scenario_at;
use crate::strong::in_memory;
use crate::web::{cluster_of, host, host_with_input, primary_of};

#[test]
fn an_answer_streams_to_two_windows_through_a_reload_and_the_loss_of_its_primary() {
    // The scenario counts the model's requests, so no stalled disk may cause a failover.
    let mut cluster = cluster_of(3, "chat", &in_memory());
    let [ada, bob] = [1, 3].map(|number| Site::of(cluster.node(number)).url);
    let Some(mut command) = scenario_at("chat", &ada) else {
        return;
    };
    let is_doomed = |key: String| primary_of(&cluster, "chat", &key) == 2;
    let room = (0..1000).find(|id| is_doomed(format!("room:{id}")) && is_doomed(format!("{id}/1")));
    command.args([bob, room.unwrap().to_string()]);
    let mut browser = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut done = browser.stdin.take().unwrap();
    for line in BufReader::new(browser.stdout.take().unwrap()).lines() {
        match line.unwrap().as_str() {
            "kill" => cluster.kill(2),
            url => {
                let node = cluster.node(2);
                host(
                    node,
                    &format!("service set chat --allow-http {url} --set model_url={url}"),
                );
                assert!(
                    host_with_input(node, "secret set chat MODEL_KEY", "s3cret")
                        .status
                        .success()
                );
            }
        }
        writeln!(done).unwrap();
    }
    assert!(browser.wait().unwrap().success());
}

#[test]
fn the_committed_client_is_the_generated_one() {
    // Unlike the CLI, a node need not compile the guest again.
    let cluster = cluster_of(1, "chat", &in_memory());
    Site::of(cluster.node(1));
    let endpoint = format!("http://{}", cluster.node(1).http);
    super::board::check_client(
        "chat",
        &["--endpoint", &endpoint, "client", "generate", "chat"],
    );
}
