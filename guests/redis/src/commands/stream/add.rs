//! XADD and XTRIM.

use guest_sdk::prelude::*;

use super::id::{self, Id};
use super::log::Stream;
use super::open;
use crate::number;
use crate::options::Options;

/// Trimming with `~` removes entries in blocks of this many, which is the size of Redis's nodes.
const BLOCK: usize = 100;

#[derive(Clone, Copy)]
enum Threshold {
    Length(usize),
    Id(Id),
}

#[derive(Default)]
struct Trim {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
}

impl Trim {
    /// Consumes the next option if it is about trimming, and returns whether it was.
    fn read(&mut self, options: &mut Options) -> Result<bool> {
        if let Some(limit) = options.value("LIMIT") {
            number::integer(limit)?;
            self.limit = Some(number::count(limit, 0, "The LIMIT argument must be >= 0.")?);
            return Ok(true);
        }
        let has_value = options.rest().len() > 1;
        let Some(by_length) =
            has_value.then(|| options.choice(&[("MAXLEN", true), ("MINID", false)])).flatten()
        else {
            return Ok(false);
        };
        if self.threshold.is_some() {
            return Err(
                "syntax error, MAXLEN and MINID options at the same time are not compatible".into(),
            );
        }
        self.is_approximate =
            options.rest().len() > 1 && options.choice(&[("~", true), ("=", false)]) == Some(true);
        let word = options.word().unwrap_or_default();
        self.threshold = Some(match by_length {
            true => number::integer(word)
                .and(number::count(word, 0, "The MAXLEN argument must be >= 0."))
                .map(Threshold::Length)?,
            false => Threshold::Id(Id::parse(word)?),
        });
        Ok(true)
    }

    fn check(&self, needs_threshold: bool) -> Result<()> {
        let problem = match (self.threshold, self.limit) {
            (None, Some(1..)) => "LIMIT cannot be used without specifying a trimming strategy",
            (None, _) if needs_threshold => "XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => {
                "LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok(()),
        };
        Err(format!("syntax error, {problem}").into())
    }

    /// Returns the number of removed entries.
    fn apply(&self, stream: &mut Stream) -> Result<usize> {
        let mut count = match self.threshold {
            None => 0,
            Some(Threshold::Length(len)) => stream.len().saturating_sub(len),
            Some(Threshold::Id(id)) => stream.entries().rank(&id.key())?,
        };
        if self.is_approximate {
            count = count.min(self.limit.map_or(100 * BLOCK, number::or_all));
            count -= if count < stream.len() {
                count % BLOCK
            } else {
                0
            };
        }
        if count > 0 {
            stream.entries().remove_range(0..count)?;
            stream.note("xtrim");
        }
        Ok(count)
    }
}

/// The ID argument of XADD.
enum Wanted {
    /// `*`
    Now,
    /// `ms-*`
    At(u64),
    Exactly(Id),
}

impl Wanted {
    fn parse(word: &[u8]) -> Result<Self> {
        match word.strip_suffix(b"-*") {
            _ if word == b"*" => Ok(Self::Now),
            Some(ms) => number::parse(ms).map(Self::At).ok_or_else(id::invalid),
            None => Id::parse(word).map(Self::Exactly),
        }
    }

    fn after(self, last: Id, now_ms: u64) -> Result<Id> {
        let next = last
            .next()
            .ok_or("The stream has exhausted the last possible ID, unable to add more items")?;
        let id = match self {
            Self::Now => Some(next.max(Id::new(now_ms, 0))),
            Self::At(ms) => Some(next.max(Id::new(ms, 0))).filter(|id| id.parts().0 == ms),
            Self::Exactly(id) => Some(id).filter(|id| *id >= next),
        };
        Ok(id.ok_or(
            "The ID specified in XADD is equal or smaller than the target stream top item",
        )?)
    }
}

pub(super) fn xadd(command: &Command) -> Result<Reply> {
    let (mut options, mut trim, mut creates) = (Options::new(command, 2), Trim::default(), true);
    loop {
        if options.flag("NOMKSTREAM") {
            creates = false;
        } else if !trim.read(&mut options)? {
            break;
        }
    }
    let wanted = options.word().map(Wanted::parse).transpose()?;
    trim.check(false)?;
    let fields = options.rest();
    let wanted = wanted.filter(|_| !fields.is_empty() && fields.len().is_multiple_of(2));
    let wanted = wanted.ok_or_else(|| command.wrong_arity())?;
    if matches!(wanted, Wanted::Exactly(Id::MIN)) {
        return Err("The ID specified in XADD must be greater than 0-0".into());
    }
    let mut stream = open(command)?;
    if !stream.exists() && !creates {
        return Ok(Reply::Nil);
    }
    let id = wanted.after(stream.counters().last, stream.now_ms())?;
    stream.append(id, fields)?;
    stream.note("xadd");
    trim.apply(&mut stream)?;
    stream.save()?;
    Ok(id.into())
}

pub(super) fn xtrim(command: &Command) -> Result<Reply> {
    let (mut options, mut trim) = (Options::new(command, 2), Trim::default());
    while trim.read(&mut options)? {}
    options.finish()?;
    trim.check(true)?;
    let mut stream = open(command)?;
    let count = trim.apply(&mut stream)?;
    stream.save()?;
    Ok(Reply::count(count))
}
