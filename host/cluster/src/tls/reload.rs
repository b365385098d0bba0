//! Reloads certificates while a node runs. Open connections keep using the old certificates.

use std::sync::Arc;

use parking_lot::Mutex;

use super::files::Files;
use super::{Expiry, TlsError};

/// Certificates that can be read again from their directory.
pub trait Reload: Send + Sync {
    /// Reloads the certificates if their files have changed, or if `force` is set. Returns whether
    /// they were reloaded. Performs blocking file I/O.
    ///
    /// # Errors
    /// The files are unusable. The previous certificates stay in use.
    fn reload(&self, force: bool) -> Result<bool, TlsError>;

    /// When the certificates in use expire.
    fn expiries(&self) -> Vec<Expiry>;
}

/// The most recently loaded certificates, with the fingerprint of their files.
pub(super) struct Current<T>(Mutex<(u64, Arc<T>)>);

impl<T> Current<T> {
    pub(super) fn load(
        files: Files,
        load: impl FnOnce(Files) -> Result<T, TlsError>,
    ) -> Result<Current<T>, TlsError> {
        let fingerprint = files.fingerprint();
        Ok(Current(Mutex::new((fingerprint, Arc::new(load(files)?)))))
    }

    pub(super) fn get(&self) -> Arc<T> {
        Arc::clone(&self.0.lock().1)
    }

    pub(super) fn reload(
        &self,
        files: Files,
        force: bool,
        load: impl FnOnce(Files) -> Result<T, TlsError>,
    ) -> Result<bool, TlsError> {
        // Fingerprint the files before loading them, so that the next reload detects a change made
        // during this load.
        let fingerprint = files.fingerprint();
        if !force && fingerprint == self.0.lock().0 {
            return Ok(false);
        }
        let loaded = Arc::new(load(files)?);
        *self.0.lock() = (fingerprint, loaded);
        Ok(true)
    }
}
