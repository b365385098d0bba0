//! Combines the replies of several vnodes into one, as the command's descriptor specifies.

use vnode::failure::Failure;
use vnode_protocol::descriptor::Aggregate;
use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::{self, ReplyLimits};
use vnode_protocol::resp::{Protocol, write};
use vnode_wasm::CoveragePage;

use crate::Limits;
use crate::router::reply::{Items, Reply};

/// A long array reply is stored in pieces. Items are appended to a piece until it would exceed this
/// size.
const PIECE_BYTES: usize = 256 * 1024;

/// The accumulator that combines several replies into one.
pub(crate) struct Aggregation<'a> {
    aggregate: Aggregate,
    limits: &'a Limits,
    sum: i64,
    items: usize,
    bytes: usize,
    /// The collected items; `None` if only their number and size are tracked.
    pieces: Option<Vec<Items>>,
    first: Option<Value>,
}

impl<'a> Aggregation<'a> {
    pub(crate) fn new(aggregate: Aggregate, limits: &'a Limits) -> Aggregation<'a> {
        Aggregation {
            aggregate,
            limits,
            sum: 0,
            items: 0,
            bytes: 0,
            pieces: Some(Vec::new()),
            first: None,
        }
    }

    /// A copy of this accumulator that keeps counting items and bytes against the limits, but
    /// stores no items.
    pub(crate) fn measuring(&self) -> Aggregation<'a> {
        Aggregation {
            pieces: None,
            first: None,
            ..*self
        }
    }

    /// The total size of the items added so far, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of items so far.
    pub(crate) fn len(&self) -> usize {
        self.items
    }

    /// Adds one whole reply.
    pub(crate) fn add(&mut self, reply: &[u8]) -> Result<(), Failure> {
        match (self.aggregate, wire::array_members(reply)) {
            (Aggregate::Concat, Some((items, count))) => self.append(items, count),
            _ => self.add_value(parse(reply)?),
        }
    }

    /// Adds each element of an array reply to the combined reply.
    pub(crate) fn add_each(&mut self, array: &[u8]) -> Result<(), Failure> {
        match parse(array)? {
            Value::Array(values) => values
                .into_iter()
                .try_for_each(|value| self.add_value(value)),
            other => self.add_value(other),
        }
    }

    fn add_value(&mut self, value: Value) -> Result<(), Failure> {
        match (self.aggregate, value) {
            (_, Value::Error { code, message }) => Err(Failure::Refused { code, message }),
            (Aggregate::Sum, Value::Int(number)) => {
                self.sum = self.sum.saturating_add(number);
                Ok(())
            }
            (Aggregate::AllOk | Aggregate::Single | Aggregate::Cursor, value) => {
                self.first.get_or_insert(value);
                Ok(())
            }
            (Aggregate::Sum | Aggregate::Concat, _) => Err(Failure::Usage(format!(
                "a reply cannot be combined using the aggregate {:?} that the guest declared",
                self.aggregate
            ))),
        }
    }

    /// Adds one page of coverage results from a vnode.
    pub(crate) fn add_page(&mut self, page: &CoveragePage) -> Result<(), Failure> {
        match self.aggregate {
            Aggregate::Concat | Aggregate::Cursor => self.append(&page.items, page.count),
            Aggregate::Sum | Aggregate::AllOk | Aggregate::Single => {
                let mut values = Vec::new();
                write::array(&mut values, page.count);
                values.extend_from_slice(&page.items);
                self.add_each(&values)
            }
        }
    }

    /// Appends `count` concatenated RESP3 values.
    pub(crate) fn append(&mut self, items: &[u8], count: usize) -> Result<(), Failure> {
        self.items += count;
        self.bytes += items.len();
        if self.items > self.limits.coverage_items_max
            || self.bytes > self.limits.coverage_bytes_max
        {
            return Err(Failure::TooBig(format!(
                "the reply exceeds {} items or {} bytes (coverage_items_max, coverage_bytes_max); \
                 request fewer keys, use SCAN, or use HTTP with \"stream\": true",
                self.limits.coverage_items_max, self.limits.coverage_bytes_max
            )));
        }
        if let Some(pieces) = self.pieces.as_mut().filter(|_| count > 0) {
            match pieces.last_mut() {
                Some(last) if last.bytes.len() + items.len() <= PIECE_BYTES => {
                    last.bytes.extend_from_slice(items);
                    last.count += count;
                }
                _ => pieces.push(Items {
                    bytes: items.to_vec(),
                    count,
                }),
            }
        }
        Ok(())
    }

    pub(crate) fn into_reply(self) -> Reply {
        let mut out = Vec::new();
        match self.aggregate {
            Aggregate::Sum => write::int(&mut out, self.sum),
            Aggregate::Concat => {
                let array = Reply::Array(self.pieces.unwrap_or_default());
                if self.bytes > PIECE_BYTES {
                    return array;
                }
                out = array.into_bytes();
            }
            Aggregate::AllOk | Aggregate::Single | Aggregate::Cursor => match self.first {
                Some(first) => first.encode(Protocol::Resp3, &mut out),
                None => write::ok(&mut out),
            },
        }
        Reply::Whole(out)
    }
}

fn parse(reply: &[u8]) -> Result<Value, Failure> {
    Value::parse(reply, &ReplyLimits::default())
        .map_err(|error| Failure::Usage(format!("cannot parse a vnode's reply: {error}")))
}
