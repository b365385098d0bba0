//! Stores guest components in the node's data directory, by digest.
//!
//! A component is checked against its digest and compiled when it is opened, so a damaged or
//! substituted file is rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::{CompileCache, Engine, Guest, LoadError, digest_of};

/// Hexadecimal digits of a digest.
const DIGEST_DIGITS: usize = 64;

/// Why a component cannot be stored or opened.
#[derive(Debug, thiserror::Error)]
pub enum ComponentStoreError {
    /// It is not here.
    #[error("component {digest} is not on this node")]
    Missing {
        /// Its digest.
        digest: String,
    },
    /// The file cannot be read or written.
    #[error("cannot {action} {}: {source}", path.display())]
    File {
        /// What was tried.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// What is there is something else.
    #[error("what should be component {wanted} is {found}; it is not used")]
    Other {
        /// The digest that was asked for.
        wanted: String,
        /// The digest of what is there.
        found: String,
    },
    /// It is no guest that can be served.
    #[error(transparent)]
    Load(#[from] LoadError),
}

/// The components of a node.
pub struct ComponentStore {
    engine: Engine,
    folder: PathBuf,
    cache: Option<CompileCache>,
    /// Services of which the later of concurrent writes alone is kept, whatever their guests say.
    last_write: BTreeSet<String>,
    /// The guests that are in use, by digest. Services with one component share its compiled code.
    loaded: Mutex<BTreeMap<String, Weak<Guest>>>,
}

impl ComponentStore {
    /// The components in `folder`.
    pub fn new(
        engine: Engine,
        folder: PathBuf,
        cache: Option<CompileCache>,
        last_write: BTreeSet<String>,
    ) -> ComponentStore {
        ComponentStore {
            engine,
            folder,
            cache,
            last_write,
            loaded: Mutex::default(),
        }
    }

    /// Checks and compiles a component that somebody gave, without keeping it. Takes seconds for one that is not in the cache.
    pub fn load(&self, bytes: &[u8]) -> Result<Arc<Guest>, LoadError> {
        if let Some(guest) = self.loaded().get(&digest_of(bytes)).and_then(Weak::upgrade) {
            return Ok(guest);
        }
        let mut guest = Guest::load(&self.engine, self.cache.as_ref(), bytes)?;
        if self.last_write.contains(&guest.descriptor().name) {
            guest.keep_last_write();
        }
        let guest = Arc::new(guest);
        self.remember(&guest);
        Ok(guest)
    }

    /// Reuses a guest that was compiled elsewhere, for as long as it lives.
    pub fn remember(&self, guest: &Arc<Guest>) {
        let mut loaded = self.loaded();
        loaded.retain(|_, guest| guest.strong_count() > 0);
        loaded.insert(guest.digest().to_owned(), Arc::downgrade(guest));
    }

    fn loaded(&self) -> MutexGuard<'_, BTreeMap<String, Weak<Guest>>> {
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps a component for the next start and for other nodes.
    pub fn keep(&self, guest: &Guest, bytes: &[u8]) -> Result<(), ComponentStoreError> {
        if let Some(cache) = &self.cache {
            cache.keep(guest);
        }
        let path = self.path(guest.digest())?;
        // What the disk has damaged is replaced.
        if std::fs::read(&path).is_ok_and(|there| there == bytes) {
            return Ok(());
        }
        write(&self.folder, &path, bytes).map_err(|source| ComponentStoreError::File {
            action: "write",
            path,
            source,
        })
    }

    /// The component of that digest, which somebody said it is: checked, compiled and kept.
    pub fn take_in(&self, digest: &str, bytes: &[u8]) -> Result<Arc<Guest>, ComponentStoreError> {
        let guest = self.load_as(digest, bytes)?;
        self.keep(&guest, bytes)?;
        Ok(guest)
    }

    /// Opens a component that is here.
    pub fn open(&self, digest: &str) -> Result<Arc<Guest>, ComponentStoreError> {
        let path = self.path(digest)?;
        let bytes = std::fs::read(&path).map_err(|source| self.unread(digest, path, source))?;
        self.load_as(digest, &bytes)
    }

    /// Loads bytes if they are what they are said to be, and does not look at anything else: no guest is to be judged by them.
    fn load_as(&self, digest: &str, bytes: &[u8]) -> Result<Arc<Guest>, ComponentStoreError> {
        let found = digest_of(bytes);
        if found != digest {
            let wanted = digest.to_owned();
            return Err(ComponentStoreError::Other { wanted, found });
        }
        Ok(self.load(bytes)?)
    }

    /// At most `most` bytes of a component from a place on, and the size of all of it.
    pub fn read(
        &self,
        digest: &str,
        from: u64,
        most: usize,
    ) -> Result<(u64, Vec<u8>), ComponentStoreError> {
        let path = self.path(digest)?;
        let read = || {
            let mut file = std::fs::File::open(&path)?;
            let size = file.metadata()?.len();
            file.seek(SeekFrom::Start(from))?;
            let mut part = Vec::new();
            file.take(most as u64).read_to_end(&mut part)?;
            Ok((size, part))
        };
        read().map_err(|source| self.unread(digest, path.clone(), source))
    }

    /// The largest component that is taken, bytes.
    pub fn bytes_max(&self) -> usize {
        self.engine.limits().component_bytes_max
    }

    /// Forgets all components but these, also as they were compiled, and what other engines have compiled.
    pub fn retain(&self, digests: &BTreeSet<String>) {
        let components = digests.iter().filter_map(|digest| self.path(digest).ok());
        retain(&self.folder, "wasm", &components.collect());
        if let Some(cache) = &self.cache {
            let compiled = digests
                .iter()
                .map(|digest| cache.path(&self.engine, digest));
            retain(cache.folder(), "cwasm", &compiled.collect());
        }
    }

    /// Where a component is. Digests come from other nodes, and are to name nothing but components.
    fn path(&self, digest: &str) -> Result<PathBuf, ComponentStoreError> {
        let digits = digest.bytes().all(|byte| byte.is_ascii_hexdigit());
        match digits && digest.len() == DIGEST_DIGITS {
            true => Ok(self.folder.join(format!("{digest}.wasm"))),
            false => Err(ComponentStoreError::Missing {
                digest: digest.to_owned(),
            }),
        }
    }

    fn unread(&self, digest: &str, path: PathBuf, source: std::io::Error) -> ComponentStoreError {
        match source.kind() {
            std::io::ErrorKind::NotFound => ComponentStoreError::Missing {
                digest: digest.to_owned(),
            },
            _ => ComponentStoreError::File {
                action: "read",
                path,
                source,
            },
        }
    }
}

/// Removes the files of a kind from a folder, but for these.
fn retain(folder: &Path, kind: &str, kept: &BTreeSet<PathBuf>) {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    for path in entries.map(|entry| entry.path()) {
        if path.extension().is_some_and(|found| found == kind) && !kept.contains(&path) {
            // What is left over costs room and nothing else.
            drop(std::fs::remove_file(path));
        }
    }
}

/// A reader sees all of it or nothing, also after the machine has stopped in between.
fn write(folder: &Path, path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    use std::io::Write;
    vnode_cluster::directory::create(folder)?;
    let unfinished = path.with_extension("tmp");
    let mut file = std::fs::File::create(&unfinished)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&unfinished, path)?;
    vnode_cluster::directory::sync(folder)
}
