//! Tells the vnodes which user sent a coverage command, and with which quorums.
//!
//! A page request is sent as a [`TypedCommand`](vnode_wasm::TypedCommand), whose fields and wire
//! format cannot change. A space and the user's name are therefore appended to the command's name.
//! Command names never contain a space.

pub use crate::op::codec::attach;
use crate::request::Consistency;

/// Puts a request's quorums, between two spaces, before the result of [`attach`]. This form never
/// leaves the node.
#[doc(hidden)]
pub fn attach_quorums(name: &str, quorums: Consistency) -> String {
    format!(" {} {name}", serde_json::json!(quorums))
}

/// Splits the result of [`attach_quorums`].
pub(crate) fn detach_quorums(name: &str) -> (&str, Option<Consistency>) {
    let parts = name.strip_prefix(' ').and_then(|rest| rest.split_once(' '));
    parts.map_or((name, None), |(quorums, name)| {
        (name, serde_json::from_str(quorums).ok())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorums_round_trip_and_cannot_come_from_a_user_name() {
        let quorums = Consistency::single(std::time::Duration::from_secs(1));
        let name = attach("CLEAR", Some(&attach_quorums("ann", quorums).into()));
        assert_eq!(detach_quorums(&name), (&*name, None));
        let attached = attach_quorums(&name, quorums);
        assert_eq!(detach_quorums(&attached), (&*name, Some(quorums)));
    }
}
