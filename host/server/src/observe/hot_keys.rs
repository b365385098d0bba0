//! Finds the cluster's hot keys by summing the per-key request rates of all members.

use std::collections::BTreeMap;

use vnode_api::observe::{HotKey, HotKeys};
use vnode_runtime::Runtime;
use vnode_runtime::peer::rpc::observe::KeyRate;

use super::{query_all, text};

vnode_runtime::rpc! {
    /// Requests the rates of the node's hottest keys.
    pub(crate) GetHotKeys -> Vec<KeyRate>, tag [22, 1], within super::ANSWER_WITHIN
}

/// The keys that this node's clients use most often.
pub(crate) fn local(runtime: &Runtime) -> Vec<KeyRate> {
    let now_ms = runtime.clock.steady_ms();
    let rates = runtime.observations.hot_keys.rates(now_ms).into_iter();
    let named = rates.filter_map(|hot| {
        let service = runtime.service_at(hot.service)?;
        (!service.is_retired()).then(|| KeyRate {
            service: service.name().to_owned(),
            key: hot.key,
            per_second: hot.per_second,
        })
    });
    named.collect()
}

/// The `limit` hottest keys of the cluster.
pub(crate) async fn of_cluster(runtime: &Runtime, limit: u32) -> HotKeys {
    let (answers, silent) = query_all(runtime, |_| GetHotKeys {}, |_| local(runtime)).await;
    let mut sums = BTreeMap::<_, f64>::new();
    for rate in answers.into_iter().flat_map(|(_, rates)| rates) {
        *sums.entry((rate.service, rate.key)).or_default() += rate.per_second;
    }
    let keys = sums.into_iter().map(|((service, key), sum)| HotKey {
        service,
        key: text(&key),
        per_second: sum.round(),
    });
    let mut keys: Vec<_> = keys.collect();
    keys.sort_by(|one, other| other.per_second.total_cmp(&one.per_second));
    keys.truncate(limit as usize);
    HotKeys { keys, silent }
}
