//! The data directory, which keeps a node's identity and data across restarts.
//!
//! ```text
//! node.toml   the node's identity: name, random id, cluster, ring, services; with a checksum
//! store/      rows (see disk.rs); unused when rows are kept in memory
//! cluster/    the Raft log, and snapshots of the cluster map
//! guests/     component bytes, each file named by its sha-256
//! damaged/    stores that were set aside because they could not be opened
//! cache/      compiled guests; may be deleted at any time, or supplied before the first start
//! ```
//!
//! One process at a time locks the directory. All checks run before anything is written.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use vnode_cluster::{Cluster, FeatureLevel, features};

use crate::sealed::Format;
use crate::{StoreError, sealed};

/// The newest directory format that this host can open. A directory's format number is the highest
/// feature level that its node has prepared for.
const FORMAT: u32 = FeatureLevel::LATEST.get() as u32;
const IDENTITY: &str = "node.toml";
/// The temporary file that a crash leaves behind while `node.toml` is being written.
const TEMPORARY: &str = "node.tmp";
/// The directory that `mkfs` creates on a new file system. It holds no user data.
const LOST_AND_FOUND: &str = "lost+found";
/// The directory of compiled guests. It may be supplied before the first start, so that a new node
/// starts without compiling.
const CACHE: &str = "cache";
const NAME_BYTES_MAX: usize = 255;

/// A node's identity. The cluster's fields are unset until the node belongs to a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// Format of the directory.
    pub format: u32,
    /// Name of the node.
    pub name: String,
    /// 128 random bits in hexadecimal, which distinguish two directories with the same node name.
    pub node_id: String,
    /// The number of partitions in the ring.
    pub ring_size: Option<u16>,
    /// The number of ring resizes so far, modulo 16.
    #[serde(default)]
    pub ring_generation: u8,
    /// How keys are hashed.
    pub hash: Option<String>,
    /// The names of all services that have ever stored rows on this node.
    #[serde(default)]
    pub services: Vec<String>,
}

/// Why a data directory cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// Another process has locked the directory.
    #[error("data directory {path} is in use by another process; stop that process, or use another directory", path = .0.display())]
    Locked(PathBuf),
    /// The directory belongs to a node with another name.
    #[error(
        "data directory {path} belongs to node {found:?}, not to {wanted:?}; start with --name \
         {found}, or with another directory",
        path = path.display()
    )]
    OtherName {
        /// The directory.
        path: PathBuf,
        /// The node name stored in the directory.
        found: String,
        /// The name of the node that tried to open the directory.
        wanted: String,
    },
    /// A newer version of this program wrote the directory.
    #[error("data directory {path} has format {found}, but this program reads up to format \
             {known}; start the newer program that wrote it", path = path.display())]
    Newer {
        /// The directory.
        path: PathBuf,
        /// The directory's format version.
        found: u32,
        /// The newest supported format version.
        known: u32,
    },
    /// The directory contains unrelated files.
    #[error(
        "{path} is not a data directory: it has no node.toml, but contains {found:?}; use \
         an empty or new directory",
        path = path.display()
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// The name of one file found in the directory.
        found: String,
    },
    /// The path is not a directory.
    #[error("{path} is not a directory; specify a directory, or a path that does not exist yet", path = .0.display())]
    NotADirectory(PathBuf),
    /// The node's identity file is damaged.
    #[error(
        "the node's identity file {path} is damaged: {what}; restore it from a backup, or start \
         with an empty directory and let the other replicas repair this node",
        path = path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// The node name is invalid.
    #[error("invalid node name {0:?}: use 1 to 255 printable characters without spaces")]
    Name(String),
    /// An I/O operation failed.
    #[error("cannot {action} {path}; check the path, its permissions and the disk", path = path.display())]
    Io {
        /// The failed operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// The operating system could not supply random bytes for the node's id.
    #[error("cannot generate a node id: the system's random number generator failed ({0})")]
    Random(getrandom::Error),
}

/// A data directory locked by this process. Dropping it releases the lock.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: Identity,
    /// The locked handle of the directory itself. A separate lock file is not used, because it
    /// would be left behind in a directory that turns out not to be a data directory.
    _lock: File,
}

impl DataDir {
    /// Locks and opens the directory for node `name`, creating it if necessary.
    pub fn open(path: &Path, name: &str) -> Result<Self, DataDirError> {
        let legal = |c: char| !c.is_control() && !c.is_whitespace();
        if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(legal) {
            return Err(DataDirError::Name(name.to_owned()));
        }
        vnode_cluster::directory::create(path).map_err(|source| match source.kind() {
            io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => {
                DataDirError::NotADirectory(path.to_path_buf())
            }
            _ => failed("create the directory", path)(source),
        })?;
        crate::reserve::release_for_start(&path.join("store"));
        let lock = lock(path)?;
        let identity = match read_identity(path)? {
            Some(identity) if identity.name != name => {
                return Err(DataDirError::OtherName {
                    path: path.to_path_buf(),
                    found: identity.name,
                    wanted: name.to_owned(),
                });
            }
            Some(identity) => identity,
            None if path.join("cluster/standing").exists() => {
                return Err(DataDirError::Damaged {
                    path: path.join(IDENTITY),
                    what: "the file is missing".into(),
                });
            }
            None => {
                check_empty(path)?;
                let identity = new_identity(name)?;
                write_identity(path, &identity)?;
                identity
            }
        };
        let directory = Self {
            path: path.to_path_buf(),
            identity,
            _lock: lock,
        };
        // A node that has run before must be able to tell that its store is gone.
        let store = (!directory.cluster_path().exists()).then(|| directory.store_path());
        for path in store
            .into_iter()
            .chain([directory.guests_path(), directory.cache_path()])
        {
            vnode_cluster::directory::create(&path)
                .map_err(failed("create the directory", &path))?;
        }
        Ok(directory)
    }

    /// The name of the node that a directory belongs to, read without locking; `None` if it has no
    /// identity yet.
    pub fn name_of(path: &Path) -> Result<Option<String>, DataDirError> {
        Ok(read_identity(path)?.map(|identity| identity.name))
    }

    /// The node's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Changes the node's identity and makes it durable. On an error nothing has changed.
    pub fn update(&mut self, change: impl FnOnce(&mut Identity)) -> Result<(), DataDirError> {
        let mut identity = self.identity.clone();
        change(&mut identity);
        if identity != self.identity {
            write_identity(&self.path, &identity)?;
            self.identity = identity;
        }
        Ok(())
    }

    /// Rewrites the identity file if it is damaged, and returns its path in that case.
    #[doc(hidden)]
    pub fn rewrite_if_damaged(&self) -> Result<Option<PathBuf>, DataDirError> {
        if matches!(read_identity(&self.path), Ok(Some(_))) {
            return Ok(None);
        }
        write_identity(&self.path, &self.identity)?;
        Ok(Some(self.path.join(IDENTITY)))
    }

    /// Raises the directory's format version, so that hosts that do not support `level` refuse to
    /// open it.
    fn require(&mut self, level: FeatureLevel) -> Result<(), DataDirError> {
        self.update(|identity| identity.format = identity.format.max(level.get().into()))
    }

    /// The path of the data directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory that stores the rows.
    pub fn store_path(&self) -> PathBuf {
        self.path.join("store")
    }

    /// The directory of the guest components.
    pub fn guests_path(&self) -> PathBuf {
        self.path.join("guests")
    }

    /// The directory of the Raft log and the cluster map snapshots.
    pub fn cluster_path(&self) -> PathBuf {
        self.path.join("cluster")
    }

    /// The directory of the compiled guests.
    pub fn cache_path(&self) -> PathBuf {
        self.path.join(CACHE)
    }

    /// Returns the path of a pre-populated cache of compiled guests in a new node's data directory.
    /// Returns `None` if there is no cache, or if the data directory contains other files.
    pub fn brought_cache(path: &Path) -> Option<PathBuf> {
        let cache = path.join(CACHE);
        (cache.is_dir() && check_empty(path).is_ok()).then_some(cache)
    }
}

/// Returns a task that upgrades the data directory's format version before each increase of the
/// cluster's feature level.
pub fn track_feature_level(
    data_dir: &Arc<Mutex<DataDir>>,
    cluster: &Arc<Cluster>,
) -> impl Future<Output = ()> + use<> {
    // Hold a weak reference, so that the task does not keep the directory locked after the node has
    // stopped.
    let data_dir = Arc::downgrade(data_dir);
    features::track(Arc::clone(cluster), move |level| {
        let data_dir = data_dir.upgrade();
        let data_dir = data_dir.ok_or_else(|| io::Error::other("the node has stopped"))?;
        let mut data_dir = data_dir.lock();
        data_dir.require(level).map_err(io::Error::other)
    })
}

fn lock(path: &Path) -> Result<File, DataDirError> {
    let directory = File::open(path).map_err(failed("open the directory", path))?;
    match directory.try_lock() {
        Ok(()) => Ok(directory),
        Err(TryLockError::WouldBlock) => Err(DataDirError::Locked(path.to_path_buf())),
        Err(TryLockError::Error(source)) => Err(failed("lock", path)(source)),
    }
}

fn check_empty(path: &Path) -> Result<(), DataDirError> {
    let entries = fs::read_dir(path).map_err(failed("list", path))?;
    for entry in entries {
        let name = entry.map_err(failed("list", path))?.file_name();
        if ![TEMPORARY, LOST_AND_FOUND, CACHE]
            .iter()
            .any(|known| name == *known)
        {
            return Err(DataDirError::Foreign {
                path: path.to_path_buf(),
                found: name.to_string_lossy().into_owned(),
            });
        }
    }
    Ok(())
}

fn read_identity(path: &Path) -> Result<Option<Identity>, DataDirError> {
    let file = path.join(IDENTITY);
    let Some(text) = sealed::read(&file).map_err(|error| convert_error(error, &file))? else {
        return Ok(None);
    };
    let damaged = |error: toml::de::Error| DataDirError::Damaged {
        path: file.clone(),
        what: error.message().to_owned(),
    };
    let Format { format } = toml::from_str(&text).map_err(damaged)?;
    if format > FORMAT {
        return Err(DataDirError::Newer {
            path: path.to_path_buf(),
            found: format,
            known: FORMAT,
        });
    }
    toml::from_str(&text).map(Some).map_err(damaged)
}

fn write_identity(path: &Path, identity: &Identity) -> Result<(), DataDirError> {
    let file = path.join(IDENTITY);
    let text = toml::to_string(identity).map_err(|error| DataDirError::Damaged {
        path: file.clone(),
        what: error.to_string(),
    })?;
    sealed::write(&file, &text).map_err(|error| convert_error(error, &file))
}

#[allow(clippy::disallowed_methods, reason = "not simulated")]
fn new_identity(name: &str) -> Result<Identity, DataDirError> {
    let mut id = [0; 16];
    getrandom::fill(&mut id).map_err(DataDirError::Random)?;
    Ok(Identity {
        format: FeatureLevel::V1.get().into(),
        name: name.to_owned(),
        node_id: format!("{:032x}", u128::from_be_bytes(id)),
        ring_size: None,
        ring_generation: 0,
        hash: None,
        services: Vec::new(),
    })
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DataDirError {
    move |source| DataDirError::Io {
        action,
        path: path.to_path_buf(),
        source,
    }
}

/// Converts an error from reading or writing a checksummed (sealed) file.
fn convert_error(error: StoreError, file: &Path) -> DataDirError {
    match error {
        StoreError::Io {
            action,
            path,
            source,
        } => failed(action, &path)(source),
        StoreError::Corrupt { path, what } => DataDirError::Damaged { path, what },
        other => DataDirError::Damaged {
            path: file.to_path_buf(),
            what: other.to_string(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names_in(path: &Path) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(path)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn node_identity_survives_reopening_the_data_directory() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("a/b");
        assert_eq!(DataDir::name_of(&path).unwrap(), None);
        let mut directory = DataDir::open(&path, "node@127.0.0.1:7000").unwrap();
        directory
            .update(|identity| {
                identity.ring_size = Some(64);
                identity.hash = Some("v1".into());
                identity.services.push("kv".into());
            })
            .unwrap();
        let identity = directory.identity().clone();
        drop(directory);
        assert_eq!(
            DataDir::name_of(&path).unwrap().unwrap(),
            "node@127.0.0.1:7000"
        );
        let again = DataDir::open(&path, "node@127.0.0.1:7000").unwrap();
        assert_eq!(*again.identity(), identity);
        assert_eq!(names_in(&path), ["cache", "guests", "node.toml", "store"]);
    }

    #[test]
    fn data_directory_cannot_be_opened_while_it_is_locked() {
        let parent = tempfile::tempdir().unwrap();
        let held = DataDir::open(parent.path(), "a").unwrap();
        assert!(matches!(
            DataDir::open(parent.path(), "a"),
            Err(DataDirError::Locked(_))
        ));
        drop(held);
        DataDir::open(parent.path(), "a").unwrap();
    }

    #[test]
    fn data_directory_of_another_node_is_refused_with_an_error_that_names_that_node() {
        let parent = tempfile::tempdir().unwrap();
        drop(DataDir::open(parent.path(), "a").unwrap());
        let refused = DataDir::open(parent.path(), "b").unwrap_err();
        assert!(
            refused.to_string().contains("start with --name a,"),
            "{refused}"
        );
    }

    #[test]
    fn data_directory_with_unrelated_files_is_refused_and_left_unchanged() {
        let parent = tempfile::tempdir().unwrap();
        fs::write(parent.path().join("thesis.txt"), "x").unwrap();
        let refused = DataDir::open(parent.path(), "a").unwrap_err();
        assert!(matches!(&refused, DataDirError::Foreign { found, .. } if found == "thesis.txt"));
        assert_eq!(names_in(parent.path()), ["thesis.txt"]);
        // A `cache` folder is ignored if its parent directory contains unrelated files.
        fs::create_dir(parent.path().join(CACHE)).unwrap();
        assert_eq!(DataDir::brought_cache(parent.path()), None);
        let file = parent.path().join("thesis.txt");
        assert!(matches!(
            DataDir::open(&file, "a"),
            Err(DataDirError::NotADirectory(_))
        ));
        assert!(matches!(
            DataDir::open(&file.join("deeper"), "a"),
            Err(DataDirError::NotADirectory(_))
        ));
    }

    #[test]
    fn data_directory_with_a_newer_format_or_a_damaged_identity_file_is_refused() {
        let parent = tempfile::tempdir().unwrap();
        drop(DataDir::open(parent.path(), "a").unwrap());
        let file = parent.path().join(IDENTITY);
        let good = fs::read(&file).unwrap();
        sealed::write(&file, "format = 99\nshape = \"round\"\n").unwrap();
        assert!(matches!(
            DataDir::open(parent.path(), "a"),
            Err(DataDirError::Newer { found: 99, .. })
        ));
        sealed::write(&file, "format = 1\n").unwrap();
        assert!(matches!(
            DataDir::open(parent.path(), "a"),
            Err(DataDirError::Damaged { .. })
        ));
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 4;
            fs::write(&file, &bad).unwrap();
            assert!(
                matches!(
                    DataDir::open(parent.path(), "a"),
                    Err(DataDirError::Damaged { .. })
                ),
                "byte {at}"
            );
            assert_eq!(fs::read(&file).unwrap(), bad);
        }
    }

    #[test]
    fn new_data_directory_may_already_contain_a_temp_file_a_cache_and_lost_plus_found() {
        let parent = tempfile::tempdir().unwrap();
        fs::write(parent.path().join(TEMPORARY), "format = ").unwrap();
        fs::create_dir(parent.path().join(LOST_AND_FOUND)).unwrap();
        assert_eq!(DataDir::brought_cache(parent.path()), None);
        fs::create_dir(parent.path().join(CACHE)).unwrap();
        assert!(DataDir::brought_cache(parent.path()).is_some());
        DataDir::open(parent.path(), "a").unwrap();
    }

    #[test]
    fn invalid_node_name_is_refused_before_the_directory_is_created() {
        let parent = tempfile::tempdir().unwrap();
        for name in ["", "a b", "a\n", &"x".repeat(256)] {
            let path = parent.path().join("new");
            assert!(matches!(
                DataDir::open(&path, name),
                Err(DataDirError::Name(_))
            ));
            assert!(!path.exists());
        }
    }
}
