//! Crashes a node at each step of a deploy, a rollout of a faulty version, a rollout of a correct
//! version and a purge, under client load. All four operations must still finish, and no client may
//! see results of the faulty version.
//!
//! `SIM_SEEDS`, `SIM_FROM` and `SIM_PLACE` select cases as in [`failpoints`](crate::failpoints).

use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tests::dice::Dice;
use tests::resp::Reply;
use tokio::time::sleep;
use vnode_config::GuestSource;
use vnode_ring::rollout::shadow::Expected;
use vnode_ring::service::{Change, Guarding, Mode, Settings, State};
use vnode_ring::{ClusterMap, Rollout, RolloutOptions, Stage, Versions};
use vnode_server::node::Shared;
use vnode_wasm::Guest;

use crate::client::{Connection, lossless_plans};
use crate::deaths::{Trap, Victim};
use crate::end::end;
use crate::node::{COPIES, DesiredState, NODES, Served};
use crate::number;
use crate::world::World;

const STEP_WITHIN: Duration = Duration::from_secs(90);
const OPERATE_EVERY: Duration = Duration::from_millis(100);

/// A guest and its bytes.
pub(crate) type Component = (Arc<Guest>, Arc<[u8]>);

/// The operator's goals, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Goal {
    #[default]
    Nothing,
    /// The `clerk` service is deployed and serves commands.
    Deployed,
    /// A version of `clerk` that writes wrong values has been rolled back.
    RolledBack,
    /// The `kv` service, which the checked workloads use, has been upgraded, and the rollout has
    /// stopped comparing the new version with the old one.
    Upgraded,
    /// The `clerk` service has been purged.
    Purged,
    /// A rollout of a new `vault` version has begun. Only the strong-service simulation uses this
    /// goal.
    VaultRollout,
    /// The conversion of `vault` from causal to strong has begun. Only the strong-service
    /// simulation uses this goal.
    VaultConversion,
}

const PLACES: [(&str, Goal); 16] = [
    ("deploy-prepared", Goal::Deployed),
    ("deploy-committed", Goal::Deployed),
    ("version-fetched", Goal::Deployed),
    ("service-opened", Goal::Deployed),
    ("service-installed", Goal::Deployed),
    ("version-here", Goal::RolledBack),
    ("rollout-distributed", Goal::RolledBack),
    ("swap-next", Goal::RolledBack),
    ("rollout-breached", Goal::RolledBack),
    ("swap-back", Goal::RolledBack),
    ("swap-held", Goal::Upgraded),
    ("swapped", Goal::Upgraded),
    ("rollout-advances", Goal::Upgraded),
    ("rollout-advanced", Goal::Upgraded),
    ("guard-lifts", Goal::Upgraded),
    ("service-purging", Goal::Purged),
];

fn rollout<'a>(map: &'a ClusterMap, service: &str) -> Option<&'a Rollout> {
    map.versions().get(service).and_then(Versions::rollout)
}

impl Goal {
    pub(crate) fn is_reached(self, map: &ClusterMap) -> bool {
        let clerk = map.services().get("clerk").map(|entry| entry.state);
        match self {
            Goal::Nothing => true,
            Goal::Deployed => clerk == Some(State::Serving),
            Goal::RolledBack => {
                rollout(map, "clerk").is_some_and(|one| one.stage == Stage::RolledBack)
            }
            Goal::Upgraded => map.guarding("kv") == Guarding::Lifted,
            Goal::Purged => clerk == Some(State::Purged),
            Goal::VaultRollout => rollout(map, "vault").is_some(),
            Goal::VaultConversion => {
                let vault = map.services().get("vault");
                vault.is_some_and(|vault| vault.settings.mode != Mode::Causal)
            }
        }
    }
}

/// Acts as the operator: whenever this node is the claimant, it keeps submitting the request for
/// the current goal.
pub(crate) async fn operate(
    node: Arc<Shared>,
    desired: Arc<Mutex<DesiredState>>,
    components: Vec<Component>,
) {
    let [clerk, bad_clerk, other_kv, other_vault] = components.as_slice() else {
        panic!("the operator has four components");
    };
    loop {
        sleep(OPERATE_EVERY).await;
        let (goal, view) = (desired.lock().unwrap().deploys, node.runtime().view());
        if view.claimant() != Some(&node.name) || goal.is_reached(view.map()) {
            continue;
        }
        match goal {
            Goal::Nothing => {}
            Goal::Deployed => {
                let settings = Settings {
                    n: COPIES.into(),
                    r: 2,
                    w: 2,
                    ..Settings::default()
                };
                drop(
                    node.rollouts()
                        .deploy("clerk", clerk.clone(), &settings, &Change::default())
                        .await,
                );
            }
            Goal::RolledBack => roll_out(&node, "clerk", bad_clerk, 3_600_000).await,
            Goal::Upgraded => roll_out(&node, "kv", other_kv, 300).await,
            Goal::Purged => drop(node.rollouts().remove("clerk", true).await),
            Goal::VaultRollout => roll_out(&node, "vault", other_vault, 1_000).await,
            Goal::VaultConversion => {
                let change = Change {
                    mode: Some(Mode::Strong),
                    ..Change::default()
                };
                let vault = node.runtime().registry.service("vault").unwrap();
                drop(node.rollouts().change(vault, change).await);
            }
        }
    }
}

async fn roll_out(node: &Shared, name: &str, to: &Component, soak_ms: u64) {
    let service = node.runtime().registry.service(name);
    let Some(service) = service.filter(|_| rollout(node.runtime().view().map(), name).is_none())
    else {
        return;
    };
    let terms = RolloutOptions {
        n: COPIES,
        w: 2,
        canary_percent: 20,
        all_at_once: false,
        soak_ms,
        forced: false,
        expected: Expected::Nothing,
    };
    let from = service.base_version().guest.release();
    drop(
        node.rollouts()
            .begin_rollout(service, from, to.clone(), (terms, true))
            .await,
    );
}

/// A client that repeatedly deposits 1 into a new account. After `stop` is set, it reads all
/// balances. Commands may fail while a node is down, but no reply may be wrong.
async fn teller(mut dice: Dice, stop: Rc<Cell<bool>>, checked: Rc<Cell<usize>>) -> turmoil::Result {
    let mut call = async |words: &[&str]| {
        sleep(Duration::from_millis(5)).await;
        let mut connection = Connection::open(NODES[dice.index(NODES.len())])
            .await
            .ok()?;
        match connection.call(words).await.ok()? {
            Reply::Int(balance) => Some(balance),
            _ => None,
        }
    };
    let mut acknowledged = Vec::new();
    while !stop.get() || !acknowledged.contains(&true) {
        let balance = call(&["CLERK.ADD", &format!("k{}", acknowledged.len()), "1"]).await;
        assert!(matches!(balance, None | Some(1)), "{balance:?}");
        acknowledged.push(balance.is_some());
    }
    for (n, is_acknowledged) in acknowledged.iter().enumerate() {
        let balance = loop {
            if let Some(balance) = call(&["CLERK.BALANCE", &format!("k{n}")]).await {
                break balance;
            }
        };
        assert!(
            (i64::from(*is_acknowledged)..=1).contains(&balance),
            "k{n} is {balance}"
        );
    }
    checked.set(acknowledged.len());
    Ok(())
}

/// Sets the operator's goal and runs the simulation until the goal is reached. If `place` is given,
/// the node that hits that failpoint crashes and restarts.
fn reach(world: &mut World, dice: &mut Dice, goal: Goal, place: Option<&'static str>) {
    world.set_deploy_goal(goal);
    if let Some(place) = place {
        world.arm(Trap {
            place,
            passes: 0,
            victim: Victim::Here,
        });
        world.until(place, STEP_WITHIN, |world| !world.died.is_empty());
        world.run_for(Duration::from_millis(dice.within(&(1..=3_000))));
        std::mem::take(&mut world.died)
            .into_iter()
            .for_each(|node| world.start(node));
    }
    world.until(&format!("{goal:?}"), STEP_WITHIN, |world| {
        let has_applied = |node: &Arc<Shared>| {
            let map = Arc::clone(node.runtime().view().map());
            let applied = |service| node.rollouts().has_applied(service, map.epoch()).is_ok();
            goal.is_reached(&map) && applied("clerk") && applied("kv")
        };
        world.is_settled_as_desired() && world.board().live.values().all(has_applied)
    });
}

fn run(served: &Served, seed: u64, (place, during): (&'static str, Goal)) {
    let (mut world, mut dice) = (World::formed(seed, served, &NODES), Dice::of(seed, 1));
    world.start_clients(&lossless_plans());
    let (stop, checked) = (Rc::new(Cell::new(false)), Rc::new(Cell::new(0)));
    world.start_client(
        "teller",
        teller(Dice::of(seed, 2), Rc::clone(&stop), Rc::clone(&checked)),
    );
    let mut go_on =
        |world: &mut World, goal| reach(world, &mut dice, goal, (goal == during).then_some(place));
    go_on(&mut world, Goal::Deployed);
    if during != Goal::Deployed {
        go_on(&mut world, Goal::RolledBack);
    }
    stop.set(true);
    world.until("the teller's check", STEP_WITHIN, |_| checked.get() > 0);
    if during == Goal::Upgraded {
        go_on(&mut world, Goal::Upgraded);
    }
    go_on(&mut world, Goal::Purged);
    let settled = world.sim.elapsed();
    end(world, settled);
}

pub(crate) fn components() -> Vec<Component> {
    crate::init();
    let folder = tempfile::tempdir().unwrap();
    let load = |(name, section): (&str, &[u8])| {
        let bytes = [&std::fs::read(tests::guest(name)).unwrap(), section].concat();
        let file = folder.path().join("guest.wasm");
        std::fs::write(&file, &bytes).unwrap();
        (crate::node::load(&GuestSource::File(file)), bytes.into())
    };
    [
        ("clerk", &b""[..]),
        ("clerk-stray", b""),
        ("kv", b"\0\x05\x04demo"),
        ("vault", b"\0\x05\x04demo"),
    ]
    .map(load)
    .into()
}

#[test]
fn deploys_and_rollouts_survive_a_crash_at_any_step() {
    let mut served = Served::default();
    served.components = components();
    let (only, first) = (std::env::var("SIM_PLACE").ok(), number("SIM_FROM", 1));
    for (nth, case) in (0..).zip(PLACES) {
        if only.as_ref().is_none_or(|only| only == case.0) {
            for seed in first..first + number("SIM_SEEDS", 1) {
                println!("a node dies at {}, seed {seed}", case.0);
                run(&served, seed * 1_000 + 800 + nth, case);
            }
        }
    }
}
