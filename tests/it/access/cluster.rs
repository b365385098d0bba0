//! Access control in a multi-node cluster: joining it, and the caller identity that guests see.

use tests::resp::Reply;
use tests::{Cluster, Node, Starter, arg, guest, text};

use super::User;

#[test]
fn joining_a_cluster_requires_admin_credentials() {
    let first = Starter::new(&["--vnode", "kv"]).start();
    let admin = User::first(&first);
    let deployer = admin.add(&first, "ci", "--role deploy");
    let (seed, members) = (first.http.to_string(), || {
        let cluster = admin.http(&first, "GET /v1/cluster", "").json();
        cluster["members"].as_array().unwrap().len()
    });

    let second = Starter::new(&["--vnode", "kv"]).named("b@test").start();
    let join = format!("cluster join {seed}");
    User::ANONYMOUS.refused(&second, &join, "no credentials were given");
    deployer.refused(&second, &join, "has the deploy role");
    admin.refused(
        &first,
        &format!("cluster join {}", second.http),
        "the target cluster has none",
    );
    let joining = |name| Starter::new(&["--vnode", "kv", "--join", &seed]).named(name);
    let refused = joining("c@test").spawn().ended();
    assert!(
        refused.printed.contains("set VNODE_TOKEN"),
        "{}",
        refused.printed
    );
    assert_eq!(members(), 1);

    admin.must(&second, &join);
    let third = joining("c@test").env("VNODE_TOKEN", &admin.token).start();
    assert_eq!(members(), 3);
    assert!(third.client().run("GET k").is_error("NOAUTH"));
    tests::eventually("the joined node to require credentials", || {
        (second.get("/v1/status").0 == 401).then_some(())
    });
    let printed = third.terminate().printed;
    assert!(
        !printed.contains(&admin.token) && !printed.contains("VNODE_TOKEN"),
        "{printed}"
    );
}

fn names(reply: Reply) -> Vec<String> {
    reply.items().iter().map(Reply::text).collect()
}

#[test]
fn guests_on_every_node_see_the_calling_user_and_a_revocation_reaches_every_node() {
    let cluster = Cluster::of(3, &["--n", "1", "--ring-size", "8"]);
    let [first, second, third]: [&Node; 3] = [1, 2, 3].map(|number| cluster.node(number));
    first.must(&["service", "deploy", arg(&guest("badge"))]);
    assert_eq!(names(first.client().run("WHO k")), ["nobody"]);
    let admin = User::first(first);
    let ada = admin.add(second, "ada", "--role write");

    let (mut client, mut other) = (ada.resp(third), admin.resp(third));
    for key in 0..16 {
        assert_eq!(client.run(&format!("SIGN {key}")), "ada".into());
        assert_eq!(names(other.run(&format!("AWAIT {key}"))), ["ada", "root"]);
    }
    assert_eq!(names(client.run("WHO a b c d")), ["ada"; 4]);
    assert_eq!(names(client.run("WHO {t}a {t}b")), ["ada"; 2]);
    assert_eq!(names(client.run("EVERYWHERE")), ["ada"; 8]);
    client.run("MULTI");
    client.run("SIGN k");
    assert_eq!(names(client.run("EXEC")), ["ada"]);
    assert_eq!(client.run("VNODE.WITH ID once -- SIGN k"), "ada".into());
    assert!(
        other
            .run("VNODE.WITH ID once -- SIGN k")
            .is_error("IDREUSED")
    );
    client.run("LATER timed");
    assert_eq!(names(client.run("AWAIT timed")), ["nobody", "ada"]);
    let signed = ada.http(
        first,
        "POST /v1/services/badge/commands/sign",
        r#"{"args": ["k"]}"#,
    );
    assert_eq!(signed.json()["value"], "ada");

    let removed = admin.cli(first, "user remove ada", "");
    assert!(removed.status.success(), "{}", text(&removed));
    assert_eq!(client.try_reply(), None);
}
