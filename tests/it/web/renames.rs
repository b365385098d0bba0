//! A renamed field keeps its value wherever one version reads what another has sent or stored.

use serde_json::{Value, json};
use tests::site::Site;
use tests::{Node, arg, eventually, guest, text};

use super::deploys::project;
use super::{assert_has, cluster_of, host};
use crate::strong::in_memory;

fn call(site: &Site, name: &str, args: Value) -> Value {
    let mut reply = site.call(&format!("garden/{name}"), &args).json();
    assert!(reply.get("error").is_none(), "{name}: {reply}");
    reply["value"].take()
}

fn plants(site: &Site, bed: &str) -> Value {
    call(site, "plants", json!([format!("bed:{bed}")]))
}

/// This many plants, each with 100 in its `field`.
fn watered(count: u64, field: &str) -> Value {
    Value::from_iter((1..=count).map(|id| json!({"id": id, field: 100})))
}

fn upgrade(node: &Node, terms: &str) {
    let new = guest("garden-other");
    host(node, &format!("guest upgrade garden {} {terms}", arg(&new)));
}

/// Starts a workflow, and sends it the first of its two events.
fn begin_season(node: &Node, bed: &str, field: &str) {
    let plant = json!({"id": 0, field: 100});
    call(&Site::of(node), "season", json!([bed, plant]));
    node.client()
        .call(&["garden.WORKFLOW.SIGNAL", bed, "gift", &plant.to_string()]);
}

/// Leaves work behind whose stored values have the names of the serving version.
fn leave_work(node: &Node, bed: &str, field: &str) {
    let site = Site::of(node);
    begin_season(node, bed, field);
    eventually("the workflow to wait for its event", || {
        let workflow = node.json(&format!("/v1/services/garden/workflows/{bed}"));
        (workflow["steps"].as_array()?.len() == 4).then_some(())
    });
    host(node, "effects pause garden");
    call(&site, "defer", json!([format!("bed:{bed}"), 100]));
}

/// Lets that work finish, and calls as a client that still uses the name `former`.
fn finish_work(node: &Node, bed: &str, [former, field]: [&str; 2]) {
    let site = Site::of(node);
    eventually("the version to change", || {
        plants(&site, bed)[0].get(field).map(drop)
    });
    host(node, "effects resume garden");
    node.client()
        .run(&format!("garden.WORKFLOW.SIGNAL {bed} go on"));
    call(
        &site,
        "sow",
        json!([format!("bed:{bed}"), {"id": 9, former: 100}]),
    );
    let body = json!({former: 100}).to_string();
    assert_eq!(site.send("POST /measure", &body).json(), 100);
    let all = eventually("the work to finish", || {
        Some(plants(&site, bed)).filter(|all| all.get(8).is_some())
    });
    assert_eq!(all, watered(9, field));
}

#[test]
fn stored_work_and_old_clients_survive_a_rename_and_its_rollback() {
    let cluster = cluster_of(3, "garden", &in_memory());
    let node = cluster.node(1);
    leave_work(node, "before", "ml");
    upgrade(cluster.node(2), "--all-at-once --soak 0s --wait");
    finish_work(node, "before", ["ml", "amount"]);

    let harvest = || call(&Site::of(node), "harvest", json!(["before"])).as_u64();
    assert_eq!(eventually("the workflow to complete", harvest), 100);

    leave_work(node, "after", "amount");
    host(node, "guest rollback garden");
    finish_work(node, "after", ["amount", "ml"]);
    assert_eq!(harvest(), Some(100));
}

#[test]
fn a_running_procedure_and_the_result_of_a_queue_survive_a_rename() {
    let cluster = cluster_of(1, "garden", &in_memory());
    let (node, site) = (cluster.node(1), Site::of(cluster.node(1)));
    let item = json!([call(&site, "order", json!([100]))]);
    let delivered = || call(&site, "delivered", item.clone()).as_u64();
    eventually("the item to complete", delivered);
    std::thread::scope(|scope| {
        scope.spawn(|| call(&site, "propagate", json!(["a"])));
        eventually("the procedure to begin", || {
            plants(&site, "a").get(0).map(drop)
        });
        upgrade(node, "--all-at-once --soak 0s --wait --unguarded");
        eventually("the version to change", || {
            plants(&site, "a")[0].get("amount").map(drop)
        });
        call(&site, "sow", json!(["bed:a", {"id": 2, "amount": 100}]));
    });
    assert_eq!(plants(&site, "a"), watered(3, "amount"));
    assert_eq!(delivered(), Some(100));
}

#[test]
fn the_guard_finds_no_difference_while_procedures_call_the_other_version() {
    let cluster = cluster_of(1, "garden", &in_memory());
    let (node, site) = (cluster.node(1), Site::of(cluster.node(1)));
    // The long soak keeps the rollout at its first wave.
    upgrade(node, "--soak 1h");

    let mut beds = 0..;
    eventually("the guard to compare every command", || {
        let bed = beds.next()?.to_string();
        call(&site, "defer", json!([format!("bed:{bed}"), 100]));
        assert_eq!(call(&site, "relay", json!([bed, 100])), 100);
        // A workflow stores its argument as it was sent, which may be with the new name.
        for field in ["ml", "amount"] {
            let args = json!([format!("{field}{bed}"), {"id": 0, field: 100}]);
            call(&site, "season", args.clone());
            call(&site, "donate", args.clone());
            let harvest = || call(&site, "harvest", json!([args[0]])).as_u64();
            assert_eq!(eventually("the workflow to complete", harvest), 100);
        }
        let all = plants(&site, &bed);
        assert!(
            all == watered(5, "ml") || all == watered(5, "amount"),
            "{all}"
        );

        let found = node.json("/v1/services/garden/rollouts/current/differences");
        let commands = found["commands"].as_array()?;
        assert!(
            commands.iter().all(|one| one["example"].is_null()),
            "{found}"
        );
        let is_compared = |name| commands.iter().any(|one| one["command"] == name);
        [
            "PUT",
            "PLANTS",
            "DEFER",
            "RELAY",
            "NURSERY",
            "SEASON",
            "DONATE",
            "WORKFLOW.STEP",
        ]
        .into_iter()
        .all(is_compared)
        .then_some(())
    });
}

#[test]
fn a_deploy_needs_force_for_public_replies_and_passes_every_wave_under_traffic() {
    let cluster = cluster_of(3, "garden", &in_memory());
    let (node, site) = (cluster.node(1), Site::of(cluster.node(2)));
    let project = project("garden-other", "");
    let deploy = |flags: &[&str]| node.cli(&[&["deploy", arg(&project.path())], flags].concat());
    let refused = deploy(&[]);
    assert!(!refused.status.success());
    assert_has(&text(&refused), "its clients must read the new name");

    let deployed = std::thread::scope(|scope| {
        let deploying = scope.spawn(|| deploy(&["--force", "--soak=1s"]));
        for bed in (0..).take_while(|_| !deploying.is_finished()) {
            let bed = format!("{bed}");
            assert_eq!(call(&site, "relay", json!([bed, 100])), 100);
            let args = json!([bed, {"id": 0, "ml": 100}]);
            call(&site, "season", args.clone());
            call(&site, "donate", args);
            let harvest = || call(&site, "harvest", json!([bed])).as_u64();
            assert_eq!(eventually("the workflow to complete", harvest), 100);
        }
        deploying.join().unwrap()
    });
    assert!(deployed.status.success(), "{}", text(&deployed));
    assert_eq!(plants(&site, "0"), watered(8, "amount"));
}

#[test]
fn an_old_procedure_loses_no_value_in_the_commands_of_the_new_version() {
    let cluster = cluster_of(1, "garden", &in_memory());
    let (node, site) = (cluster.node(1), Site::of(cluster.node(1)));
    // At the first wave, the old version runs procedures, and the new one serves some beds.
    upgrade(node, "--soak 1h --expect-divergence=*");

    let mut beds = 0..;
    let all = eventually("the new version to serve a bed", || {
        let bed = beds.next()?.to_string();
        assert_eq!(call(&site, "relay", json!([bed, 100])), 100);
        plants(&site, &bed)[0].get("amount")?;
        // The bed may have changed its version only after the first call.
        assert_eq!(call(&site, "relay", json!([bed, 100])), 100);
        Some(plants(&site, &bed))
    });
    assert_eq!(all, watered(5, "amount"));
}
