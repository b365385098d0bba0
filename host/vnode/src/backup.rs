//! Serves backups, restores and imports. No guest code runs.
//!
//! A [`Work::Backup`] takes its turn among the commands of a range, and is replicated like one. A
//! [`Work::Rows`] reads one particular replica of a causal service.

use bincode::{Decode, Encode};
use vnode_protocol::descriptor::MergePolicy;
use vnode_replica::tasks::HoldStep;
use vnode_replica::{Read, Replica, RowPage};
use vnode_ring::strong::{decode, encode};
use vnode_store::Changes;
use vnode_wasm::Refusal;

use crate::Vnode;
use crate::failure::Failure;
use crate::replica::DONE;
use crate::request::{Replies, Request, Work};
use crate::strong::Terms;

/// The word of both kinds of work. Variant order is wire format.
#[derive(Debug, Encode, Decode)]
pub enum BackupRequest {
    /// For a page of rows.
    Read(Read),
    /// To end the watch of this reader.
    Unwatch(u64),
    /// For a step of the hold with this id.
    Hold(u64, HoldStep),
    /// To store these rows of a backup, each of which occurs once.
    Restore(Vec<u8>),
    /// To write the values of these rows, each of which occurs once.
    Import(Vec<u8>),
}

/// What a vnode answers. Variant order is wire format.
#[derive(Debug, Encode, Decode)]
pub enum BackupAnswer {
    /// It has done what was asked.
    Done,
    /// It does not have the watch or the hold.
    Lost,
    /// A page, and whether the replica is complete.
    Page(RowPage, bool),
}

impl BackupAnswer {
    /// Decodes a vnode's reply.
    pub fn of(reply: &[u8]) -> Result<BackupAnswer, Failure> {
        let answer = reply.strip_prefix(DONE).and_then(decode);
        answer.ok_or_else(|| Failure::of_answer(reply))
    }
}

impl Vnode {
    pub(crate) fn serve_backup(&mut self, request: Request, replies: &mut Replies) {
        let (terms, mut answer) = (Terms::of(&request, replies), BackupAnswer::Done);
        let asked = decode(request.words.get(0)).filter(|asked| {
            request.work == Work::Backup
                || matches!(asked, BackupRequest::Read(_) | BackupRequest::Unwatch(_))
        });
        if let Some(BackupRequest::Restore(_) | BackupRequest::Import(_)) = asked {
            // The instance may have cached rows that are about to change.
            self.end();
            self.resting = true;
        }
        let policy = self.guest_version.guest.descriptor().merge;
        let is_complete = !self.service.gaps.contains(self.partition, request.range);
        let committed = self.commit_staged(|replica| {
            let asked = asked.ok_or(Refusal::BadRows)?;
            answer = serve(replica, &request, asked, (policy, is_complete))?;
            Ok(())
        });
        let answer = [DONE, &encode(&answer)].concat();
        let work = request.work;
        self.answer_committed(request, committed, &answer, replies);
        if work == Work::Backup {
            self.hold(terms, replies);
        }
    }
}

fn serve(
    replica: &mut Replica,
    request: &Request,
    asked: BackupRequest,
    (policy, is_complete): (MergePolicy, bool),
) -> Result<BackupAnswer, Refusal> {
    let (range, now_ms) = (request.range, request.now_ms);
    match &asked {
        BackupRequest::Read(read) => {
            let page = replica.read_rows(read)?;
            return Ok(page.map_or(BackupAnswer::Lost, |page| {
                BackupAnswer::Page(page, is_complete)
            }));
        }
        BackupRequest::Unwatch(reader) => replica.unwatch(*reader),
        BackupRequest::Hold(id, step) => {
            if !replica.stage_hold(range, (*id, *step), now_ms)? {
                return Ok(BackupAnswer::Lost);
            }
        }
        BackupRequest::Restore(rows) | BackupRequest::Import(rows) => {
            let mut changes = Changes::new(rows);
            for change in changes.by_ref() {
                if replica.ring_size().range_of(change.row.hash) != range {
                    return Err(Refusal::BadRows);
                }
                match (&asked, change.object) {
                    (BackupRequest::Import(_), Some(object)) => {
                        replica.stage_imported(change.row, object, now_ms)?;
                    }
                    (_, object) => replica.stage_restored(change.row, object, policy)?,
                }
            }
            if !changes.is_whole() {
                return Err(Refusal::BadRows);
            }
        }
    }
    Ok(BackupAnswer::Done)
}
