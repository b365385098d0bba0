//! A rollout that renames a field, in which procedures call the commands of the other version.

use serde_json::json;
use tests::site::Site;
use tests::{arg, eventually, guest};

use super::{cluster_of, host};
use crate::strong::in_memory;

#[test]
fn an_old_procedure_loses_no_value_in_the_commands_of_the_new_version() {
    let cluster = cluster_of(1, "garden", &in_memory());
    let (node, new) = (cluster.node(1), guest("garden-other"));
    let site = Site::of(node);
    // The long soak keeps the rollout at its first wave, where the old version runs procedures.
    let terms = "--soak 1h --expect-divergence=*";
    host(node, &format!("guest upgrade garden {} {terms}", arg(&new)));

    let mut beds = 0..;
    let plants = eventually("the new version to serve a bed", || {
        let bed = beds.next()?.to_string();
        let key = json!([format!("bed:{bed}")]);
        let relay = || site.call("garden/relay", &json!([bed, 100])).json();
        assert_eq!(relay()["value"], 100);
        let plants = site.call("garden/plants", &key).json()["value"].take();
        plants[0].get("water")?;
        // The bed may have changed its version only after the first call.
        assert_eq!(relay()["value"], 100);
        Some(plants)
    });
    let expected = Vec::from_iter((1..=5).map(|id| json!({"id": id, "water": 100})));
    assert_eq!(plants, json!(expected));
}
