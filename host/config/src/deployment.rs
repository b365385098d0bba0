//! The settings of `[service.NAME]` that apply only when a node first deploys the service.

use serde::Serialize;

/// How a service is replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Consistency {
    /// Eventually consistent, and available on both sides of a network partition.
    Causal,
    /// The commands on each tag are linearizable.
    Strong,
}

impl Consistency {
    /// The keyword used in the settings file.
    pub fn word(self) -> &'static str {
        match self {
            Consistency::Causal => "causal",
            Consistency::Strong => "strong",
        }
    }

    pub(crate) fn parse(text: &str) -> Result<Consistency, String> {
        let found = [Consistency::Causal, Consistency::Strong]
            .into_iter()
            .find(|one| one.word().eq_ignore_ascii_case(text));
        found.ok_or_else(|| format!("expected \"causal\" or \"strong\", found {text:?}"))
    }
}

/// How the keys of a service are spread over the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Placement {
    /// Keys are spread over all ranges.
    Sharded,
    /// All keys are in one range. This implies strong consistency.
    Single,
}

impl Placement {
    /// The keyword used in the settings file.
    pub fn word(self) -> &'static str {
        match self {
            Placement::Sharded => "sharded",
            Placement::Single => "single",
        }
    }

    pub(crate) fn parse(text: &str, consistency: Option<Consistency>) -> Result<Placement, String> {
        let found = [Placement::Sharded, Placement::Single]
            .into_iter()
            .find(|one| one.word().eq_ignore_ascii_case(text));
        match (found, consistency) {
            (None, _) => Err(format!(
                "expected \"sharded\" or \"single\", found {text:?}"
            )),
            (Some(Placement::Single), Some(Consistency::Causal)) => {
                Err("\"single\" needs consistency = \"strong\"".into())
            }
            (Some(placement), _) => Ok(placement),
        }
    }
}
