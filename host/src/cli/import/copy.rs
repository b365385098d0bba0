//! The steps of an import: scan the source, choose the keys, and copy them in groups.

use redis::{Cmd, Value};

use super::ledger::{self, Ledger};
use super::plan::{self, Entry, Kind, Limits};
use super::rerun::check_interrupt;
use super::source::{Page, Reader, Source};
use super::summary::{Reason, Skip, Summary};
use super::target::Target;
use super::wire;
use crate::cli::args::Import;
use crate::cli::interrupt::Interrupt;
use crate::cli::reply::quoted;
use crate::cli::report::Failure;

/// A progress callback. It receives the import's counts so far and a short description of the
/// current step.
type Progress<'a> = dyn FnMut(&Summary, &str) + 'a;

/// Why an import ends early.
enum Stop {
    /// The import stopped with no write in flight, so it can remove its partly copied keys before
    /// it exits.
    Orderly(Failure),
    /// The target service failed, and writes in flight may still take effect. Partly copied keys
    /// stay on the list of unfinished keys, so that the next import deletes them.
    Target(Failure),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Target(failure)
    }
}

/// The progress of copying one key.
struct Job {
    reader: Reader,
    /// A temporary key that receives the collection during the copy. It is used only if the
    /// collection replaces an existing key in the target.
    staging: Option<Vec<u8>>,
    /// Whether the key is on the import's list of unfinished keys. A collection is added to that
    /// list before its first write.
    is_recorded: bool,
    /// Whether a client wrote a value of another type to the key during the import. The import must
    /// not delete that value.
    is_taken: bool,
    elements: usize,
    outcome: Option<Result<(), Skip>>,
}

impl Job {
    fn key(&self) -> &Vec<u8> {
        &self.reader.entry.key
    }

    /// Returns the key that the import writes to: the temporary staging key if there is one, or
    /// else the real key.
    fn destination(&self) -> &Vec<u8> {
        self.staging.as_ref().unwrap_or(self.key())
    }

    fn is_half_copied(&self) -> bool {
        self.is_recorded && !self.is_taken && self.outcome != Some(Ok(()))
    }
}

/// The write commands for one page of a value, grouped into steps. Each step is sent only after all
/// replies to the previous step have arrived.
type Steps = std::vec::IntoIter<Vec<Cmd>>;

pub(super) struct Copier {
    source: Source,
    target: Target,
    limits: Limits,
    replace: bool,
    interrupt: Interrupt,
    summary: Summary,
}

impl Copier {
    pub(super) fn new(
        source: Source,
        mut target: Target,
        args: &Import,
        interrupt: Interrupt,
    ) -> Result<(Self, Ledger), Failure> {
        let limits = target.limits()?;
        let ledger = Ledger::open(&mut target, &interrupt)?;
        let copier = Self {
            summary: Summary::new(&source.name, source.database, source.info(), args.service()),
            source,
            target,
            limits,
            replace: args.replace,
            interrupt,
        };
        Ok((copier, ledger))
    }

    pub(super) fn run(
        mut self,
        mut ledger: Ledger,
        progress: &mut Progress<'_>,
    ) -> (Summary, Result<(), Failure>) {
        let result = self.copy_all(&mut ledger, progress);
        self.summary.finish(result.is_ok());
        if !matches!(result, Err(Stop::Target(_))) {
            // Ignore a failure to release the import's lease, because the lease expires by itself.
            drop(ledger.close(&mut self.target));
        }
        let result = result.map_err(|(Stop::Orderly(failure) | Stop::Target(failure))| failure);
        (self.summary, result)
    }

    fn copy_all(&mut self, ledger: &mut Ledger, progress: &mut Progress<'_>) -> Result<(), Stop> {
        let leftovers = ledger.unfinished(&mut self.target)?;
        self.summary.set_incomplete(&leftovers);
        ledger.settle(&mut self.target, &leftovers)?;
        self.summary.set_incomplete(&[]);
        self.summary.set_leftovers_removed(&leftovers);
        let mut cursor = 0;
        loop {
            check_interrupt(&self.interrupt).map_err(Stop::Orderly)?;
            ledger.renew(&mut self.target)?;
            let (next, keys) = self.source.scan(cursor).map_err(Stop::Orderly)?;
            let (entries, existing) = self.choose(keys)?;
            for group in plan::groups(entries) {
                let job = |entry: Entry| Job {
                    staging: (entry.kind != Kind::String
                        && existing.binary_search(&entry.key).is_ok())
                    .then(|| ledger::staging_name(&entry.key)),
                    reader: Reader::new(entry),
                    is_recorded: false,
                    is_taken: false,
                    elements: 0,
                    outcome: None,
                };
                let mut jobs: Vec<Job> = group.into_iter().map(job).collect();
                let result = self.copy_group(ledger, &mut jobs, progress);
                self.conclude(ledger, jobs, result)?;
            }
            progress(&self.summary, "keys");
            cursor = next;
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    /// Decides which of the sorted `keys` to copy. Returns the entries to copy, and the keys among
    /// them that already exist in the target.
    fn choose(&mut self, keys: Vec<Vec<u8>>) -> Result<(Vec<Entry>, Vec<Vec<u8>>), Stop> {
        let surveyed = self.source.survey(&keys).map_err(Stop::Orderly)?;
        let mut candidates = Vec::new();
        for (key, entry) in keys.iter().zip(surveyed) {
            match entry.and_then(|entry| self.admit(entry)) {
                Ok(entry) => candidates.push(entry),
                Err(skip) => self.summary.skip(key, skip),
            }
        }
        let exists = |entry: &Entry| self.target.repeatable("EXISTS", &entry.key);
        let commands: Vec<Cmd> = candidates.iter().map(exists).collect();
        let (mut entries, mut existing) = (Vec::new(), Vec::new());
        for (entry, reply) in candidates.into_iter().zip(self.target.send(&commands)?) {
            match reply {
                Value::Int(0) => entries.push(entry),
                Value::Int(_) if self.replace => {
                    existing.push(entry.key.clone());
                    entries.push(entry);
                }
                Value::Int(_) => self.summary.skip(&entry.key, Reason::Exists.into()),
                error => self.summary.skip(&entry.key, refusal(&error)),
            }
        }
        Ok((entries, existing))
    }

    fn admit(&self, entry: Entry) -> Result<Entry, Skip> {
        if ledger::is_reserved(&entry.key) {
            return Err(Reason::Refused.because("this key name is reserved for the import"));
        }
        fits("a key", entry.key.len(), self.limits.key_bytes)?;
        if entry.kind == Kind::String {
            fits("a value", entry.length, self.limits.value_bytes)?;
        }
        Ok(entry)
    }

    /// Copies a group of keys in rounds. Each round copies one page of every key that is not
    /// finished yet.
    fn copy_group(
        &mut self,
        ledger: &mut Ledger,
        jobs: &mut [Job],
        progress: &mut Progress<'_>,
    ) -> Result<(), Stop> {
        loop {
            let open = jobs.iter_mut().filter(|job| job.outcome.is_none());
            let mut open: Vec<&mut Job> = open.collect();
            match open.as_slice() {
                [] => return Ok(()),
                [job] if job.elements > 0 => {
                    let (done, total) = (job.elements, job.reader.entry.length);
                    let detail = format!("keys, and {done}/{total} of {}", quoted(job.key()));
                    progress(&self.summary, &detail);
                }
                _ => progress(&self.summary, "keys"),
            }
            check_interrupt(&self.interrupt).map_err(Stop::Orderly)?;
            let readers = open.iter_mut().map(|job| &mut job.reader).collect();
            let pages = self.source.read(readers).map_err(Stop::Orderly)?;
            let (mut writes, mut new_keys) = (Vec::new(), Vec::new());
            for (job, page) in open.into_iter().zip(pages) {
                match page.and_then(|page| Ok((self.steps(job, &page)?, page.is_last))) {
                    Err(skip) => job.outcome = Some(Err(skip)),
                    Ok((steps, is_last)) => {
                        if job.reader.entry.kind != Kind::String && !job.is_recorded {
                            job.is_recorded = true;
                            new_keys.push(job.destination().clone());
                        }
                        writes.push((job, steps, is_last));
                    }
                }
            }
            ledger.renew(&mut self.target)?;
            ledger.record(&mut self.target, &self.limits, &new_keys)?;
            self.write(ledger, writes)?;
        }
    }

    fn steps(&mut self, job: &mut Job, page: &Page) -> Result<Steps, Skip> {
        let kind = &job.reader.entry.kind;
        let longest = page.words.iter().map(Vec::len).max().unwrap_or(0);
        fits("an element", longest, self.limits.value_bytes)?;
        job.elements += page.words.len() / kind.width();
        if page.is_last && job.elements == 0 {
            return Err(Reason::Vanished.into());
        }
        let (key, mut steps) = (job.destination(), Vec::new());
        if *kind == Kind::String {
            let mut set = self.target.repeatable(kind.write_command(), key);
            set.arg(&page.words).arg((!self.replace).then_some("NX"));
            if let Some(time) = page.expires_at {
                set.arg("PXAT").arg(time);
            }
            return Ok(vec![vec![set]].into_iter());
        }
        fits("a staging name", key.len(), self.limits.key_bytes)?;
        let chunks = self.limits.chunks(&page.words, kind.width()).into_iter();
        let name = kind.write_command();
        if *kind == Kind::List {
            // Send a list's chunks one at a time. If they were pipelined, retrying a rejected chunk
            // would append its items out of order.
            steps.extend(chunks.map(|chunk| vec![self.target.once(name, key).arg(chunk).take()]));
        } else {
            let add = |chunk| self.target.repeatable(name, key).arg(chunk).take();
            steps.push(chunks.map(add).collect());
        }
        // Set the expiry after the last page. Otherwise the key could expire during the copy, and
        // the remaining pages would recreate it without a TTL.
        if let Some(time) = page.expires_at.filter(|_| page.is_last) {
            let expire = self.target.repeatable("PEXPIREAT", key).arg(time).take();
            steps.push(vec![expire]);
        }
        if job.staging.is_some() && page.is_last {
            steps.push(vec![self.target.once("RENAME", key).arg(job.key()).take()]);
        }
        Ok(steps.into_iter())
    }

    /// Sends the pending writes of all keys in rounds. Each round pipelines the next step of every
    /// key.
    fn write(
        &mut self,
        ledger: &mut Ledger,
        mut writes: Vec<(&mut Job, Steps, bool)>,
    ) -> Result<(), Failure> {
        while !writes.is_empty() {
            let (mut commands, mut counts) = (Vec::new(), Vec::new());
            for (_, steps, _) in &mut writes {
                let step = steps.next().unwrap_or_default();
                counts.push(step.len());
                commands.extend(step);
            }
            ledger.renew(&mut self.target)?;
            let mut replies = self.target.send(&commands)?.into_iter();
            let mut counts = counts.into_iter();
            writes.retain_mut(|(job, steps, is_last)| {
                let own = replies.by_ref().take(counts.next().unwrap_or(0));
                if let Some(error) = own.filter(|reply| wire::error_code(reply).is_some()).last() {
                    job.is_taken = wire::error_code(&error) == Some("WRONGTYPE");
                    job.outcome = Some(Err(refusal(&error)));
                } else if steps.len() == 0 && *is_last {
                    job.outcome = Some(Ok(()));
                }
                job.outcome.is_none() && steps.len() > 0
            });
        }
        Ok(())
    }

    /// Adds the results for a group of keys to the summary. Deletes partly copied keys, or lists
    /// them in the summary if the target has failed.
    fn conclude(
        &mut self,
        ledger: &mut Ledger,
        jobs: Vec<Job>,
        result: Result<(), Stop>,
    ) -> Result<(), Stop> {
        let half_copied = jobs.iter().filter(|job| job.is_half_copied());
        let half_copied: Vec<Vec<u8>> = half_copied.map(|job| job.destination().clone()).collect();
        let has_records = jobs.iter().any(|job| job.is_recorded);
        for job in jobs {
            let Entry { key, kind, .. } = &job.reader.entry;
            match job.outcome {
                Some(Ok(())) => self.summary.copied(*kind),
                Some(Err(skip)) => self.summary.skip(key, skip),
                None => {}
            }
        }
        self.summary.set_incomplete(&half_copied);
        if !matches!(result, Err(Stop::Target(_))) && has_records {
            ledger.settle(&mut self.target, &half_copied)?;
            self.summary.set_incomplete(&[]);
        }
        result
    }
}

fn fits(what: &str, bytes: usize, limit: usize) -> Result<(), Skip> {
    if bytes > limit {
        let detail = format!("{what} is {bytes} bytes long, but the limit is {limit}");
        return Err(Reason::TooLarge.because(detail));
    }
    Ok(())
}

fn refusal(error: &Value) -> Skip {
    let reason = match wire::error_code(error) {
        Some("TOOBIG") => Reason::TooLarge,
        Some("CROSSSLOT") => {
            return Reason::Refused
                .because("the existing key cannot be replaced atomically; delete it first");
        }
        // The temporary key expired before it could be renamed to the real key.
        Some("ERR") if wire::describe(error).contains("no such key") => Reason::Vanished,
        _ => Reason::Refused,
    };
    reason.because(wire::describe(error))
}
