//! The member file: a marker next to the data directory, which records that the node is a cluster
//! member.
//!
//! The file survives if the directory is emptied or unmounted. If the file names a cluster of which
//! the directory has no record, the node knows at startup that it is an [orphan](super::orphan). It
//! need not wait for its peers to dial it.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use vnode_ring::{ClusterId, ClusterMap, NodeName};

use super::orphan::Evidence;
use super::remote::{ABOUT_TIMEOUT, RemoteNode};
use crate::cluster::Cluster;
use crate::rpc::{Answer, ControlRequest};
use crate::standing::StandingFile;

const SUFFIX: &str = ".member";
const HEADER: &str = "# This file records that the data directory of the same name belongs to a \
                      cluster member.\n# If that directory is emptied, the node refuses commands \
                      until it rejoins the cluster\n# or this file is deleted.\n";
/// Size limit of the member file, large enough for the maximum number of members.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// How often a node that has lost its data directory checks whether its old membership has ended,
/// so that it may serve commands again.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The contents of the member file.
struct Content {
    cluster: ClusterId,
    node: NodeName,
    /// An epoch at which the cluster had the members listed in this file.
    epoch: u64,
    /// The peer addresses of the other members.
    others: BTreeMap<NodeName, String>,
}

impl Content {
    /// The file contents for `node`; `None` if `node` is not in the map or is its only member.
    fn of(map: &ClusterMap, node: &NodeName) -> Option<Content> {
        let members = map.members().iter();
        let mut others: BTreeMap<_, _> = members
            .map(|(name, member)| (name.clone(), member.card.addresses.peer.clone()))
            .collect();
        others.remove(node)?;
        (!others.is_empty()).then(|| Content {
            cluster: map.cluster(),
            node: node.clone(),
            epoch: map.epoch(),
            others,
        })
    }

    fn members(&self) -> (ClusterId, &NodeName, &BTreeMap<NodeName, String>) {
        (self.cluster, &self.node, &self.others)
    }

    fn read(path: &Path) -> Option<Content> {
        let file = path.metadata().ok()?;
        (file.is_file() && file.len() <= FILE_BYTES_MAX).then_some(())?;
        let text = fs::read_to_string(path).ok()?;
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let mut pairs = lines.filter_map(|line| line.split_once(' '));
        let (node, rest) = pairs.next()?;
        let (cluster, epoch) = rest.split_once(' ')?;
        let other = |(name, address): (&str, &str)| Some((name.parse().ok()?, address.to_owned()));
        Some(Content {
            cluster: cluster.parse().ok()?,
            node: node.parse().ok()?,
            epoch: epoch.parse().ok()?,
            others: pairs.filter_map(other).collect(),
        })
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        let mut text = format!("{HEADER}{} {} {}\n", self.node, self.cluster, self.epoch);
        for (name, address) in &self.others {
            _ = writeln!(text, "{name} {address}");
        }
        let temporary = path.with_extension("member-new");
        fs::write(&temporary, text)?;
        fs::File::open(&temporary)?.sync_all()?;
        fs::rename(temporary, path)?;
        path.parent().map_or(Ok(()), crate::directory::sync)
    }
}

/// The member file of one node.
#[derive(Clone)]
pub struct MemberFile {
    path: PathBuf,
    cluster: Arc<Cluster>,
}

impl MemberFile {
    /// Opens the member file. If the file names a cluster of which `data_directory` has no record,
    /// the node has lost its data, and refuses commands.
    pub fn open(data_directory: &Path, cluster: Arc<Cluster>) -> MemberFile {
        let file = MemberFile {
            path: Self::path_of(data_directory),
            cluster,
        };
        if file.check().is_some() {
            tracing::error!(
                file = %file.path.display(),
                "this node was a member of a cluster, but its data directory has no record of the \
                 membership; refusing commands, see `host status`"
            );
        }
        file
    }

    fn path_of(data_directory: &Path) -> PathBuf {
        let directory = std::path::absolute(data_directory).unwrap_or_default();
        let mut path = PathBuf::from_iter(directory.components()).into_os_string();
        path.push(SUFFIX);
        path.into()
    }

    /// The peer addresses of the other members, if `data_directory` has a member file.
    pub(crate) fn addresses(data_directory: &Path) -> Vec<String> {
        let content = Content::read(&Self::path_of(data_directory));
        content.map_or_else(Vec::new, |content| content.others.into_values().collect())
    }

    /// Keeps the member file up to date for as long as the node runs.
    pub async fn keep(self) {
        while let Some(lost) = self.check() {
            if self.is_obsolete(&lost).await {
                self.remove();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let (mut maps, mut orphan) = (self.cluster.maps(), self.cluster.orphan.subscribe());
        let mut stored = Content::read(&self.path);
        loop {
            let (map, evidence) = (
                maps.borrow_and_update().clone(),
                *orphan.borrow_and_update(),
            );
            let node = &self.cluster.name;
            let now = match evidence {
                // Store the id of the cluster that connected to this node, so that the node still
                // refuses commands after a restart.
                Some(Evidence::Call(cluster)) => Some(Content {
                    cluster,
                    node: node.clone(),
                    epoch: 0,
                    others: BTreeMap::new(),
                }),
                _ => map.and_then(|map| Content::of(&map, node)),
            };
            if now.as_ref().map(Content::members) != stored.as_ref().map(Content::members) {
                stored = self.store(now).await;
            }
            // Errors can be ignored, because both channels stay open as long as the cluster exists.
            tokio::select! {
                _ = maps.changed() => {}
                _ = orphan.changed() => {}
            }
        }
    }

    fn remove(&self) {
        drop(fs::remove_file(&self.path));
    }

    #[allow(
        clippy::disallowed_methods,
        reason = "the simulator never reaches this `spawn_blocking` call, because simulated nodes \
                  have no member file"
    )]
    async fn store(&self, content: Option<Content>) -> Option<Content> {
        let file = self.clone();
        let store = move || {
            match content.as_ref().map(|content| content.write(&file.path)) {
                None => file.remove(),
                Some(Ok(())) => {}
                Some(Err(error)) => tracing::info!(
                    file = %file.path.display(), %error,
                    "cannot write the member file next to the data directory; always start this \
                     node with --join"
                ),
            }
            content
        };
        tokio::task::spawn_blocking(store).await.ok().flatten()
    }

    /// Checks whether the member file records a cluster membership that the data directory has
    /// lost, and returns the file's contents if so. Also updates the node's `OrphanState`.
    fn check(&self) -> Option<Content> {
        let cluster = &self.cluster;
        let is_lost = |content: &Content| {
            let standing = cluster.standing().now().clone();
            let has_left = standing
                .asked
                .is_some_and(|asked| asked.cluster == content.cluster);
            let knows_members = match standing.cluster == content.cluster {
                // A matching cluster id does not prove that the node knows the members: if it
                // created the cluster, it may have been restored from a copy made before the others
                // joined. Compare epochs to detect that case.
                true => cluster.consensus().epoch() >= content.epoch,
                false => has_left || standing.rows_from.contains(&content.cluster),
            };
            content.node == cluster.name
                && cluster.is_standalone()
                && !knows_members
                && !self.remove_if_all_emptied(content)
        };
        let lost = Content::read(&self.path).filter(is_lost);
        cluster.orphan.note_member_file(lost.is_some());
        lost
    }

    /// Removes all member files of a cluster if every member kept its data directory in the same
    /// parent directory as this node, and all those directories have been emptied. This lets a
    /// cluster on a single machine be started afresh.
    fn remove_if_all_emptied(&self, lost: &Content) -> bool {
        let entries = self
            .path
            .parent()
            .and_then(|parent| fs::read_dir(parent).ok());
        let mut emptied = BTreeMap::new();
        for path in entries
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
        {
            let directory = path.to_str().and_then(|path| path.strip_suffix(SUFFIX));
            if let Some(directory) = directory.map(|data| Path::new(data).join("cluster"))
                && let Some(content) = Content::read(&path)
                && content.cluster == lost.cluster
                && StandingFile::read_in(&directory)
                    .is_ok_and(|standing| standing.is_none_or(|now| now.cluster != lost.cluster))
            {
                emptied.insert(content.node, path);
            }
        }
        let is_gone =
            !lost.others.is_empty() && lost.others.keys().all(|node| emptied.contains_key(node));
        if is_gone {
            emptied
                .values()
                .for_each(|path| drop(fs::remove_file(path)));
        }
        is_gone
    }

    /// Whether the membership recorded in the member file has ended. That is the case if the
    /// cluster no longer lists this node, or if all other members respond that they have left the
    /// cluster.
    async fn is_obsolete(&self, lost: &Content) -> bool {
        let (name, tls) = (&self.cluster.name, self.cluster.me.tls());
        let (mut is_unlisted, mut all_left) = (false, !lost.others.is_empty());
        for address in lost.others.values() {
            let answer = async {
                RemoteNode::open(address, name, tls)
                    .await?
                    .rpc(&ControlRequest::About, ABOUT_TIMEOUT)
                    .await
            };
            match answer.await {
                Ok(Answer::About(about)) if about.map.cluster() == lost.cluster => {
                    if about.map.members().contains_key(name) {
                        return false;
                    }
                    is_unlisted = true;
                }
                Ok(_) => {}
                Err(_) => all_left = false,
            }
        }
        is_unlisted || all_left
    }
}
