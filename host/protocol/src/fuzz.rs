//! The fuzz target `resp`, which tests the parsing of client requests and guest replies.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "fuzz targets panic on purpose to report a bug"
)]

#[path = "../../../tests/fuzz/seeds.rs"]
mod seeds;

use crate::resp::codec::{self, Args, Limits, Progress, ProtocolError, Skip};
use crate::resp::value::Value;
use crate::resp::wire::{self, ReplyLimits, Resp2Form};
use crate::resp::{Protocol, write};

/// Parser limits that are small enough for the fuzzer to reach.
const LIMITS: Limits = Limits {
    arg_bytes_max: 48,
    args_max: 12,
    inline_bytes_max: 96,
    request_bytes_max: 256,
};

type Request = Vec<Vec<u8>>;

/// Parses the input both as client requests and as a guest reply, and panics if an invariant is
/// violated.
pub fn check(input: &[u8]) {
    let whole = input.len().max(1);
    let (found, skipped) = (requests(input, whole), skip(input, whole));
    for piece in [1, 2 + input.len() % 7] {
        assert_eq!(requests(input, piece), found, "with {piece}-byte reads");
        assert_eq!(skip(input, piece), skipped, "with {piece}-byte reads");
    }
    found.0.iter().for_each(check_request);
    if let Some(error) = found.1 {
        let mut reply = Vec::new();
        error.reply(&mut reply);
        wire::check(&reply, &ReplyLimits::default()).unwrap();
    }
    if let Ok(value) = Value::parse(input, &ReplyLimits::default()) {
        check_reply(input, &value);
    }
}

/// Parses requests up to the first error, like a connection that reads `piece` bytes at a time.
fn requests(input: &[u8], piece: usize) -> (Vec<Request>, Option<ProtocolError>) {
    let (mut found, mut args) = (Vec::new(), Args::default());
    let (mut buffer, mut wanted) = (Vec::new(), 1);
    for piece in input.chunks(piece) {
        buffer.extend_from_slice(piece);
        while buffer.len() >= wanted {
            match codec::parse(&buffer, &LIMITS, &mut args) {
                Ok(Progress::Complete { consumed }) => {
                    found.push(args.of(&buffer).iter().map(Vec::from).collect());
                    buffer.drain(..consumed);
                    wanted = 1;
                }
                Ok(Progress::Incomplete { needed }) => {
                    assert!(needed > buffer.len());
                    wanted = needed;
                }
                Err(error) => return (found, Some(error)),
            }
        }
    }
    (found, None)
}

/// Skips the first request, reading `piece` bytes at a time. Returns its length, or `None` if the
/// request is incomplete or cannot be skipped.
fn skip(input: &[u8], piece: usize) -> Result<Option<usize>, ProtocolError> {
    let Some(mut skip) = Skip::over(input) else {
        return Ok(None);
    };
    let (mut start, mut end) = (0, 0);
    for piece in input.chunks(piece) {
        end += piece.len();
        let (taken, is_done) = skip.feed(&input[start..end])?;
        start += taken;
        if is_done {
            return Ok(Some(start));
        }
    }
    Ok(None)
}

/// Asserts that a parsed request is within the limits, and that encoding it as multibulk and
/// parsing it again gives the same arguments.
fn check_request(words: &Request) {
    assert!(words.len() <= LIMITS.args_max);
    assert!(words.iter().all(|word| word.len() <= LIMITS.arg_bytes_max));
    let (mut bytes, mut args) = (Vec::new(), Args::default());
    write::array(&mut bytes, words.len());
    words.iter().for_each(|word| write::bulk(&mut bytes, word));
    let consumed = bytes.len();
    let parsed = codec::parse(&bytes, &Limits::default(), &mut args);
    assert_eq!(parsed, Ok(Progress::Complete { consumed }));
    assert_eq!(args.of(&bytes).to_vec(), *words);
    assert_eq!(skip(&bytes, consumed), Ok(Some(consumed)));
}

/// Asserts that a valid reply survives a round trip, and that transcoding it to RESP2 gives the
/// same bytes as encoding it directly.
fn check_reply(reply: &[u8], value: &Value) {
    let limits = ReplyLimits::default();
    assert!(wire::check(&reply[..reply.len() - 1], &limits).is_err());
    let canonical = encode(value, Protocol::Resp3);
    let again = Value::parse(&canonical, &limits).unwrap();
    assert_eq!(encode(&again, Protocol::Resp3), canonical);
    assert_eq!(again.to_json(), value.to_json());

    let mut resp2 = Vec::new();
    wire::downgrade(&canonical, &mut resp2);
    assert_eq!(resp2, encode(value, Protocol::Resp2));
    if let Some((members, count)) = wire::array_members(reply) {
        let each: Vec<&[u8]> = wire::each_member(reply).collect();
        assert_eq!((each.len(), each.concat().as_slice()), (count, members));
    }
    let form = Resp2Form {
        flat_pairs: true,
        null_array: true,
    };
    resp2.clear();
    form.transcode(reply, Protocol::Resp2, &mut resp2);
    assert!(resp2.ends_with(b"\r\n"));
}

fn encode(value: &Value, protocol: Protocol) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(protocol, &mut bytes);
    bytes
}

/// The seed inputs: inline and multibulk requests, and a reply of each type.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut values = vec![
        Value::Nil,
        Value::Bool(true),
        Value::Int(i64::MIN),
        Value::Double(-1.5e300),
        Value::BigNumber("-123456789012345678901234567890".into()),
        Value::ok(),
        Value::Verbatim {
            format: *b"txt",
            text: "text".into(),
        },
        Value::error("ERR", "message"),
        Value::array(["SET", "key", "value"]),
        Value::map([("members", Value::set(["a", "b"]))]),
    ];
    values.push(Value::Array(values.clone()));
    let encoded = values.iter().map(|value| encode(value, Protocol::Resp3));
    let inline = b"PING\r\nSET \"a\\x00\\n\" 'b\\'c'\n*0\r\n*-1\r\n".to_vec();
    encoded.chain([inline]).collect()
}

#[test]
fn resp_fuzz_target_passes_on_its_seed_inputs_and_their_mutations() {
    seeds::exercise(&seeds(), check);
}
