//! Detects damage in the cluster directory, and repairs it from memory or from another member.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures_util::future::join_all;
use vnode_ring::{ClusterMap, NodeName};

use crate::cluster::{Cluster, ClusterError};
use crate::join::{MemberFile, RemoteNode};
use crate::raft::frames::{FrameError, io_error, missing, sync_directory};
use crate::raft::log::{LOG_FILE, LogError};
use crate::raft::machine::{self, OpenError};
use crate::raft::snapshots::SnapshotError;
use crate::raft::{ConsensusError, memory};
use crate::rpc::{About, Answer, ControlRequest};
use crate::standing::{self, Standing, StandingError, StandingFile};
use crate::tls::Tls;

/// An empty file that exists from a [`rebuild`] until the log has caught up.
const REBUILT: &str = "rebuilt";
/// How long [`ask_members`] waits for each member.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// Whether a failed read shows that the file is damaged. A lack of permissions, memory or file
/// descriptors, or a wrong path, says nothing about the file.
pub fn is_unreadable(error: &io::Error) -> bool {
    // `ENFILE` and `EMFILE`, which have no `ErrorKind`.
    const TOO_MANY_FILES: [Option<i32>; 2] = [Some(23), Some(24)];
    use io::ErrorKind as Kind;
    !TOO_MANY_FILES.contains(&error.raw_os_error())
        && !matches!(
            error.kind(),
            Kind::PermissionDenied
                | Kind::NotADirectory
                | Kind::OutOfMemory
                | Kind::StorageFull
                | Kind::QuotaExceeded
                | Kind::FileTooLarge
                | Kind::ReadOnlyFilesystem
                | Kind::Interrupted
                | Kind::WouldBlock
        )
}

/// Whether [`Cluster::open`] has failed because a file is damaged or missing.
pub fn is_damage(error: &ClusterError) -> bool {
    use ClusterError::{Consensus, Standing};
    match error {
        Standing(StandingError::Frames(error)) => is_of_contents(error),
        Consensus(ConsensusError::Open(error)) => is_lost(error),
        _ => false,
    }
}

fn is_lost(error: &OpenError) -> bool {
    match error {
        OpenError::Log(LogError::Frames(error)) => is_of_contents(error),
        OpenError::Snapshots(SnapshotError::Unreachable { source, .. }) => {
            match source.as_deref() {
                Some(SnapshotError::Frames(error)) => is_of_contents(error),
                other => other.is_none(),
            }
        }
        other => matches!(other, OpenError::LogMissing { .. }),
    }
}

/// Whether an error shows that a file's contents are lost.
pub(crate) fn is_of_contents(error: &FrameError) -> bool {
    match error {
        FrameError::Io { action, source, .. } => *action == "read" && is_unreadable(source),
        _ => true,
    }
}

/// Fails if the node's Raft log was rebuilt and has not caught up yet.
pub(crate) fn require_own_log(directory: &Path) -> Result<(), StandingError> {
    let why = "it was damaged and has not caught up since; run `host recover` on another survivor";
    match directory.join(REBUILT).exists() {
        true => Err(io_error("recover from", directory)(io::Error::other(why)).into()),
        false => Ok(()),
    }
}

/// Records that the Raft log has caught up, in case it was rebuilt.
pub(crate) fn note_caught_up(directory: &Path) {
    // The file rarely exists.
    drop(fs::remove_file(directory.join(REBUILT)));
}

/// Fails if the membership state or the Raft log is missing, although other files show that it
/// existed. The node would otherwise found a new cluster. `has_served` is such evidence from
/// outside the cluster directory.
pub fn require_files(directory: &Path, has_served: bool) -> Result<(), ClusterError> {
    let lost = match StandingFile::read_in(directory)? {
        // The membership state is written before any log.
        None => (has_served || log_owners(directory).next().is_some())
            .then(|| directory.join(standing::FILE)),
        // The log is created before the first incarnation, and before a join ends.
        Some(now) => Some(now.log_in(directory).join(LOG_FILE)).filter(|log| {
            now.incarnation > 0 && now.contacts.is_empty() && matches!(log.try_exists(), Ok(false))
        }),
    };
    lost.map_or(Ok(()), |path| {
        Err(StandingError::from(missing(&path)).into())
    })
}

/// The member numbers that have a Raft directory.
fn log_owners(directory: &Path) -> impl Iterator<Item = u64> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| u64::from_str_radix(entry.file_name().to_str()?.get(..16)?, 16).ok())
}

/// Replaces the damaged files of a member's cluster directory, so that the node starts as a
/// restored voter and receives the log from the leader. Returns false, and changes nothing, unless
/// a node in the member file or in `seeds` confirms the membership.
pub async fn rebuild(
    directory: &Path,
    (name, tls): (&NodeName, Option<&Tls>),
    seeds: &[String],
) -> Result<bool, ClusterError> {
    let known = directory.parent().map(MemberFile::addresses);
    let ask = async |address: &String| {
        let remote = RemoteNode::open(address, name, tls).await.ok()?;
        let about = remote.about().await.ok()?;
        confirmed_standing(directory, name, &about)
    };
    let answers = join_all(known.iter().flatten().chain(seeds).map(ask)).await;
    let Some(standing) = answers.into_iter().flatten().max_by_key(|one| one.since) else {
        return Ok(false);
    };
    replace_files(directory, &standing)?;
    Ok(true)
}

/// The membership state with which the node catches up, if `about` lists this directory's member.
fn confirmed_standing(directory: &Path, name: &NodeName, about: &About) -> Option<Standing> {
    let map = &about.map;
    let number = map.members().get(name)?.card.number;
    let standing = match StandingFile::read_in(directory) {
        Ok(Some(standing)) => standing,
        _ => {
            let number = log_owners(directory).find(|owner| *owner == number)?;
            Standing {
                era: about.era,
                log_era: about.era,
                ..Standing::new(map.cluster(), number)
            }
        }
    };
    let contacts = about.addresses_except(name);
    let is_member = (standing.cluster, standing.number) == (map.cluster(), number);
    (is_member && !contacts.is_empty()).then(|| Standing {
        since: map.epoch().max(standing.since),
        contacts,
        ..standing
    })
}

fn replace_files(directory: &Path, standing: &Standing) -> Result<(), StandingError> {
    // The node must know that it may have lost votes before it can start without them.
    let mut record = memory::file::read(directory, standing.number);
    record.note_restored();
    memory::file::write(directory, &record)?;
    fs::write(directory.join(REBUILT), []).map_err(io_error("write to", directory))?;
    StandingFile::replace_in(directory, standing)?;
    let log = standing.log_in(directory);
    if machine::open(&log).is_err_and(|error| is_lost(&error)) {
        // Like the log of an earlier membership, it is removed once the new one has caught up.
        let aside = log.with_extension(format!("damaged-{}", standing.since));
        fs::rename(&log, aside).map_err(io_error("set aside", &log))?;
    }
    Ok(sync_directory(directory)?)
}

/// Verifies the membership state, the feature levels and Raft's files, and rewrites the damaged
/// ones from memory. Returns their paths. Blocks.
pub fn rewrite_damaged_files(cluster: &Cluster) -> Result<Vec<PathBuf>, ClusterError> {
    // A join or a recovery replaces the log.
    let Ok(_same_log) = cluster.joining.try_read() else {
        return Ok(Vec::new());
    };
    let standing = cluster.standing().rewrite_if_damaged()?;
    let features = cluster.features.rewrite_if_damaged()?;
    let marks = cluster.restores().rewrite_if_damaged()?;
    let raft = cluster.consensus().rewrite_damaged_files();
    let raft = raft.map_err(ConsensusError::from)?;
    let small = [standing, features, marks].into_iter().flatten();
    Ok(small.chain(raft).collect())
}

/// Sends a request to the vnodes of all other members, and returns the answers that arrive,
/// each with its sender's map. It also works before this node accepts peers.
pub async fn ask_members(
    cluster: &Cluster,
    request: &[u8],
) -> Vec<(NodeName, Arc<ClusterMap>, Vec<u8>)> {
    let Some(map) = cluster.map() else {
        return Vec::new();
    };
    let (request, id) = (&ControlRequest::Vnodes(request.to_vec()), map.cluster());
    let mut calls = Vec::new();
    for (node, member) in map
        .members()
        .iter()
        .filter(|(node, _)| **node != cluster.name)
    {
        let address = cluster.relocations.address_of(node, member);
        calls.push(tokio::time::timeout(ANSWER_WITHIN, async move {
            let remote = RemoteNode::open(&address, &cluster.name, cluster.me.tls());
            let remote = remote.await.ok().filter(|remote| remote.node() == node)?;
            let theirs = remote.about().await.ok()?.map;
            match remote.rpc(request, ANSWER_WITHIN).await.ok()? {
                Answer::Vnodes(answer) if theirs.cluster() == id => {
                    Some((node.clone(), theirs, answer))
                }
                _ => None,
            }
        }));
    }
    let answers = join_all(calls).await;
    answers.into_iter().flatten().flatten().collect()
}
