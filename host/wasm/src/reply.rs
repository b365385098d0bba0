//! Encodes a reply from the typed interface as one RESP3 value. The guest returns the reply as a
//! tree that is flattened into a pre-order list of nodes.

use vnode_protocol::resp::{Protocol, write};

use super::bindings::vnode::host::types::Node;
use super::{GuestError, sanitize_refusal};

const RESP3: Protocol = Protocol::Resp3;

/// Deepest nesting of a reply.
pub(super) const DEPTH_MAX: usize = 32;

/// Appends `nodes` to `out` as RESP3, and returns the number of top-level values. Fails if the
/// nodes are malformed or the output exceeds `bytes_max`. If `values` is set, also fails unless
/// there are exactly that many top-level values.
pub(super) fn encode(
    nodes: &[Node],
    values: Option<usize>,
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> Result<usize, GuestError> {
    let start = out.len();
    let mut open: Vec<u64> = Vec::new();
    let mut complete = 0;
    for node in nodes {
        let members = write_node(node, out)?;
        if out.len() - start > bytes_max {
            return Err(GuestError::TooBig(format!(
                "the reply is larger than {bytes_max} bytes (reply_bytes_max)"
            )));
        }
        if members > 0 {
            open.push(members);
            if open.len() > DEPTH_MAX {
                return Err(GuestError::Contract(format!(
                    "the reply is nested more than {DEPTH_MAX} levels deep"
                )));
            }
            continue;
        }
        // A value is complete. Decrement the enclosing aggregate's count of remaining members. An
        // aggregate that reaches zero is complete too, so repeat for its parent.
        while let Some(rest) = open.last_mut() {
            *rest -= 1;
            if *rest > 0 {
                break;
            }
            open.pop();
        }
        if open.is_empty() {
            complete += 1;
        }
    }
    match values {
        _ if !open.is_empty() => Err(GuestError::Contract(
            "the reply ends before the last element of an array, map or set".into(),
        )),
        Some(wanted) if wanted != complete => Err(GuestError::Contract(format!(
            "reply has {complete} values, expected {wanted}"
        ))),
        _ => Ok(complete),
    }
}

/// Writes one node of a flattened reply as RESP3. Returns the number of members for an aggregate,
/// and 0 for any other node.
fn write_node(node: &Node, out: &mut Vec<u8>) -> Result<u64, GuestError> {
    let members = |count: u32| usize::try_from(count).unwrap_or(usize::MAX);
    match node {
        Node::Nil => write::nil(out, RESP3),
        Node::Boolean(value) => write::boolean(out, *value, RESP3),
        Node::Integer(number) => write::int(out, *number),
        Node::Double(number) => write::double(out, *number, RESP3),
        Node::BigNumber(digits) => {
            let magnitude = digits.strip_prefix('-').unwrap_or(digits);
            if magnitude.is_empty() || !magnitude.bytes().all(|byte| byte.is_ascii_digit()) {
                return Err(contract(
                    "a big number in the reply is not a decimal integer",
                ));
            }
            write::big_number(out, digits, RESP3);
        }
        Node::Simple(text) if text.contains(['\r', '\n']) => {
            return Err(contract("a simple string in the reply has a line break"));
        }
        Node::Simple(text) => write::simple(out, text),
        Node::Error(error) => {
            let (code, message) = sanitize_refusal(&error.code, &error.message);
            write::error(out, &code, &message);
        }
        Node::Bulk(bytes) => write::bulk(out, bytes),
        Node::Verbatim((format, text)) => match <[u8; 3]>::try_from(format.as_bytes()) {
            Ok(format) if format.iter().all(u8::is_ascii_alphanumeric) => {
                write::verbatim(out, format, text, RESP3);
            }
            _ => {
                return Err(contract(
                    "the format of a verbatim string must be three letters or digits",
                ));
            }
        },
        Node::Array(count) => {
            write::array(out, members(*count));
            return Ok(u64::from(*count));
        }
        Node::Set(count) => {
            write::set(out, members(*count), RESP3);
            return Ok(u64::from(*count));
        }
        Node::Map(pairs) => {
            write::map(out, members(*pairs), RESP3);
            return Ok(u64::from(*pairs) * 2);
        }
    }
    Ok(0)
}

fn contract(flaw: &str) -> GuestError {
    GuestError::Contract(flaw.to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::bindings::vnode::host::types::Error;
    use vnode_protocol::resp::wire::{ReplyLimits, check};

    fn resp3(nodes: &[Node]) -> Result<String, GuestError> {
        let mut out = Vec::new();
        encode(nodes, Some(1), 1000, &mut out)?;
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn flattened_guest_reply_is_encoded_as_nested_resp_arrays_and_maps() {
        let nodes = [
            Node::Map(1),
            Node::Simple("k".into()),
            Node::Array(2),
            Node::Integer(-1),
            Node::Array(0),
        ];
        assert_eq!(resp3(&nodes).unwrap(), "%1\r\n+k\r\n*2\r\n:-1\r\n*0\r\n");
        assert_eq!(
            resp3(&[Node::Bulk(b"a\r".to_vec())]).unwrap(),
            "$2\r\na\r\r\n"
        );
        assert_eq!(resp3(&[Node::Double(f64::NAN)]).unwrap(), ",nan\r\n");
    }

    #[test]
    fn guest_reply_that_is_not_exactly_one_valid_value_is_refused() {
        let refused: [&[Node]; 8] = [
            &[],
            &[Node::Nil, Node::Nil],
            &[Node::Array(2), Node::Nil],
            &[Node::Map(1), Node::Nil],
            &[Node::Simple("a\r\nb".into())],
            &[Node::BigNumber("1e5".into())],
            &[Node::Verbatim(("a:b".into(), String::new()))],
            &[Node::Array(u32::MAX)],
        ];
        for nodes in refused {
            assert!(resp3(nodes).is_err(), "{nodes:?}");
        }
        let deep: Vec<Node> = std::iter::repeat_n(Node::Array(1), 1000).collect();
        assert!(resp3(&deep).is_err());
    }

    #[test]
    fn error_inside_a_reply_is_sanitized_like_a_top_level_guest_error() {
        let error = |code: &str| {
            let (code, message) = (code.to_owned(), "no\r\nluck".to_owned());
            resp3(&[Node::Error(Error { code, message })]).unwrap()
        };
        assert_eq!(error("NO_LUCK"), "-NO_LUCK no luck\r\n");
        for code in ["", "two words", "lower", "A\r\n+OK", "MOVED"] {
            assert_eq!(error(code), "-ERR no luck\r\n", "{code:?}");
        }
    }

    fn node() -> impl Strategy<Value = Node> {
        let text = || prop_oneof!["[A-Z0-9_:]{0,4}", "[a-z]{3}", any::<String>()];
        prop_oneof![
            Just(Node::Nil),
            any::<f64>().prop_map(Node::Double),
            text().prop_map(Node::BigNumber),
            text().prop_map(Node::Simple),
            (text(), text()).prop_map(|(code, message)| Node::Error(Error { code, message })),
            (text(), text()).prop_map(Node::Verbatim),
            (0..3_u32).prop_map(Node::Array),
            (0..2_u32).prop_map(Node::Map),
        ]
    }

    proptest! {
        /// Encoded replies must be well-formed, because the conversion to the client's protocol
        /// relies on that.
        #[test]
        fn encoded_guest_reply_is_one_well_formed_resp_value(
            nodes in proptest::collection::vec(node(), 1..6),
        ) {
            if let Ok(reply) = resp3(&nodes) {
                prop_assert_eq!(check(reply.as_bytes(), &ReplyLimits::default()), Ok(()));
            }
        }
    }
}
