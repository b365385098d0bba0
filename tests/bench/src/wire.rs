//! Requests and the framing of replies in RESP, HTTP and Tarantool's iproto.
//!
//! A request is encoded once. Its placeholders have a fixed width, so sending it only overwrites
//! them: `{key}` is the request's key number, `{any}` another random number, and `{value}` random
//! letters.

use std::ops::Range;

use ::tests::resp;

/// The number of digits that replace the `{key}` and `{any}` placeholders.
const DIGITS: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Protocol {
    Resp,
    Http,
    Iproto,
}

/// A placeholder in a request template. While the template is encoded, the variant's discriminant
/// marks the placeholder's bytes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Slot {
    Key = 1,
    Any,
    Value,
}

impl Protocol {
    /// The size in bytes of the greeting that the server sends before any request.
    pub(crate) fn greeting_bytes(self) -> usize {
        if self == Protocol::Iproto { 128 } else { 0 }
    }

    /// Encodes a template, and locates its placeholders. A template is a command's words for RESP,
    /// a function and its arguments for iproto, and the path and JSON body of a POST for HTTP,
    /// or else a whole HTTP request.
    pub(crate) fn encode(self, template: &str, value_bytes: usize) -> Request {
        let marks = |slot: Slot, width| char::from(slot as u8).to_string().repeat(width);
        let text = template
            .replace("{key}", &marks(Slot::Key, DIGITS))
            .replace("{any}", &marks(Slot::Any, DIGITS))
            .replace("{value}", &marks(Slot::Value, value_bytes));
        let bytes = match self {
            Protocol::Resp => resp::line(&text),
            Protocol::Http if text.starts_with('/') => http_post(&text),
            Protocol::Http => text.into(),
            Protocol::Iproto => iproto_call(&text),
        };
        let (mut slots, mut at) = (Vec::new(), 0);
        for run in bytes.chunk_by(u8::eq) {
            let slot = [Slot::Key, Slot::Any, Slot::Value]
                .into_iter()
                .find(|s| *s as u8 == run[0]);
            slots.extend(
                slot.filter(|_| run.len() >= DIGITS)
                    .map(|s| (s, at..at + run.len())),
            );
            at += run.len();
        }
        Request { bytes, slots }
    }

    /// The length of the first reply and whether it reports success, or `None` if it is incomplete.
    pub(crate) fn frame(self, input: &[u8]) -> Option<(usize, bool)> {
        let (length, ok) = match self {
            Protocol::Resp => vnode_bench::reply::frame(input, 1).expect("a RESP reply")?,
            Protocol::Http => http_reply(input)?,
            // A reply starts with its length, followed by a map whose first entry is the status.
            // The length and the status are 32-bit integers.
            Protocol::Iproto => {
                let length = u32::from_be_bytes(*input.get(1..)?.first_chunk()?);
                (5 + length as usize, input.get(8..12)? == [0; 4])
            }
        };
        (length <= input.len()).then_some((length, ok))
    }
}

pub(crate) struct Request {
    bytes: Vec<u8>,
    slots: Vec<(Slot, Range<usize>)>,
}

impl Request {
    /// Appends the request to `output`, and calls `fill` to write each placeholder.
    pub(crate) fn append(&self, output: &mut Vec<u8>, mut fill: impl FnMut(Slot, &mut [u8])) {
        let start = output.len();
        output.extend_from_slice(&self.bytes);
        for (slot, range) in &self.slots {
            fill(*slot, &mut output[start..][range.clone()]);
        }
    }
}

pub(crate) fn write_digits(place: &mut [u8], mut number: u64) {
    for digit in place.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

fn http_post(text: &str) -> Vec<u8> {
    let (path, body) = text.split_once(' ').expect("a path and a body");
    let headers = "host: 127.0.0.1\r\ncontent-type: application/json\r\ncontent-length";
    format!(
        "POST {path} HTTP/1.1\r\n{headers}: {}\r\n\r\n{body}",
        body.len()
    )
    .into()
}

/// MessagePack for the header `{type: CALL}` and the body `{function: name, tuple: arguments}`.
fn iproto_call(text: &str) -> Vec<u8> {
    let byte = |length: usize| u8::try_from(length).expect("a short call");
    let string = |word: &str| [&[0xd9, byte(word.len())], word.as_bytes()].concat();
    let words: Vec<Vec<u8>> = text.split(' ').map(string).collect();
    let (header, tuple) = (
        [0x81, 0x00, 0x0a, 0x82, 0x22],
        [0x21, 0xdc, 0, byte(words.len() - 1)],
    );
    let call = [&header[..], &words[0], &tuple, &words[1..].concat()].concat();
    [vec![0xce, 0, 0, 0, byte(call.len())], call].concat()
}

/// Returns the line at `at` without its CRLF, and moves past it.
fn line<'a>(input: &'a [u8], at: &mut usize) -> Option<&'a [u8]> {
    let rest = input.get(*at..)?;
    let end = rest.iter().position(|byte| *byte == b'\n')?;
    *at += end + 1;
    Some(&rest[..end.saturating_sub(1)])
}

fn count(digits: &[u8], radix: u32) -> Option<usize> {
    usize::from_str_radix(str::from_utf8(digits.trim_ascii()).ok()?, radix).ok()
}

fn http_reply(input: &[u8]) -> Option<(usize, bool)> {
    let (mut at, mut length, mut chunked) = (0, 0, false);
    let ok = line(input, &mut at)?.starts_with(b"HTTP/1.1 2");
    while let header @ [_, ..] = line(input, &mut at)? {
        chunked |= header.eq_ignore_ascii_case(b"transfer-encoding: chunked");
        if let Some((name, value)) = header.split_at_checked(15)
            && name.eq_ignore_ascii_case(b"content-length:")
        {
            length = count(value, 10).expect("a content length");
        }
    }
    while chunked {
        let chunk = count(line(input, &mut at)?, 16).expect("a chunk length");
        at += chunk + 2;
        chunked = chunk > 0;
    }
    Some((at + length, ok))
}

#[cfg(test)]
mod tests {
    use super::Protocol::{Http, Iproto, Resp};
    use super::*;

    #[test]
    fn reply_parser_waits_for_a_complete_reply_and_recognises_errors() {
        let chunked =
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\na\r\n0123\r\n6789\r\n0\r\n\r\n";
        let replies: [(Protocol, &[u8], bool); 10] = [
            (Resp, b"+OK\r\n", true),
            (Resp, b"$-1\r\n", true),
            (Resp, b"*2\r\n$3\r\n-\r\n\r\n*1\r\n:5\r\n", true),
            (Resp, b"-BUSY\r\n", false),
            (Resp, b"*2\r\n-ERR\r\n:1\r\n", false),
            (
                Http,
                b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}",
                true,
            ),
            (Http, chunked, true),
            (
                Http,
                b"HTTP/1.1 503 Busy\r\ncontent-length: 0\r\n\r\n",
                false,
            ),
            (Iproto, b"\xce\0\0\0\x08\x81\0\xce\0\0\0\0\x80", true),
            (Iproto, b"\xce\0\0\0\x08\x81\0\xce\0\0\x80\x21\x80", false),
        ];
        for (protocol, reply, ok) in replies {
            assert_eq!(protocol.frame(&reply.repeat(2)), Some((reply.len(), ok)));
            assert!((0..reply.len()).all(|end| protocol.frame(&reply[..end]).is_none()));
        }
    }

    #[test]
    fn benchmark_request_encoder_fills_in_template_placeholders() {
        let mut output = b"+".to_vec();
        let fill = |slot, place: &mut [u8]| write_digits(place, slot as u64);
        Resp.encode("SET k{key}{any} {value}", 13)
            .append(&mut output, fill);
        let expected = resp::line("SET k000000000001000000000002 0000000000003");
        assert_eq!(output[1..], expected);
    }
}
