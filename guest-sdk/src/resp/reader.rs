//! Decodes RESP3 values.

use crate::{Error, Format, Reply};

/// A decoder that holds the remaining input. Every method returns `None` if the input is malformed.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    /// Reads one RESP3 value.
    pub(crate) fn reply(&mut self) -> Option<Reply> {
        let (sign, head) = self.line()?;
        let count = || head.parse::<usize>().ok();
        Some(match sign {
            b'_' => Reply::Nil,
            b'#' => Reply::Bool(head == "t"),
            b':' => Reply::Int(head.parse().ok()?),
            b',' => Reply::Double(head.parse().ok()?),
            b'(' => Reply::big_number(head),
            b'+' => Reply::simple(head.to_owned()),
            b'-' => {
                let (code, message) = head.split_once(' ')?;
                Reply::Error(Error::new(code.to_owned(), message.to_owned()))
            }
            b'$' => Reply::bulk(self.blob(count()?)?),
            b'=' => {
                let text = String::from_utf8(self.blob(count()?)?.to_vec()).ok()?;
                let (letters, text) = text.split_once(':')?;
                Reply::Verbatim(format(letters)?, text.to_owned())
            }
            b'*' => Reply::Array(self.replies(count()?)?),
            b'~' => Reply::Set(self.replies(count()?)?),
            b'%' => Reply::Map(pairs(self.replies(count()?.checked_mul(2)?)?)),
            _ => return None,
        })
    }

    fn replies(&mut self, count: usize) -> Option<Vec<Reply>> {
        (0..count).map(|_| self.reply()).collect()
    }

    fn line(&mut self) -> Option<(u8, &'a str)> {
        let end = self.0.windows(2).position(|pair| pair == b"\r\n")?;
        let (sign, text) = self.blob(end)?.split_first()?;
        Some((*sign, std::str::from_utf8(text).ok()?))
    }

    /// Reads `length` bytes and the CRLF after them.
    fn blob(&mut self, length: usize) -> Option<&'a [u8]> {
        let bytes = self.take(length)?;
        (self.take(2)? == b"\r\n").then_some(bytes)
    }

    pub(crate) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }
}

pub(crate) fn pairs(members: Vec<Reply>) -> Vec<(Reply, Reply)> {
    let mut members = members.into_iter();
    std::iter::from_fn(|| members.next().zip(members.next())).collect()
}

pub(crate) fn format(letters: &str) -> Option<Format> {
    match letters {
        "txt" => Some(Format::Text),
        "mkd" => Some(Format::Markdown),
        _ => None,
    }
}
