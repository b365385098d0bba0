//! Hashes and verifies the passwords of end users with Argon2id, a few at a time.

use std::num::NonZero;
use std::sync::Arc;

use argon2::{Argon2, PasswordHasher, PasswordVerifier};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::lanes::{Lane, Lanes};
use crate::secret::{PASSWORD_BYTES_MAX, SecretError};

/// How many passwords of one client may wait.
const WAITING_MAX: usize = 256;
/// The highest costs that a hash may ask for: memory in KiB, passes and lanes. They cover the
/// defaults of Django and PHP, and libsodium's moderate level.
const COSTS_MAX: [(&str, u32); 3] = [("m", 256 << 10), ("t", 10), ("p", 16)];
/// Explains why a hash that is not [affordable](is_affordable) matches no password.
pub const UNSUPPORTED_HASH: &str = "a password cannot be checked: its hash must be Argon2id in the \
    PHC format, `$argon2id$v=19$…`, with at most m=262144, t=10 and p=16";

/// Limits password work to half of the cores. Clients take turns.
pub struct Passwords {
    clients: Lanes,
    workers: Arc<Semaphore>,
}

/// Permits the work on one password, which blocks its thread for tens of milliseconds.
pub struct Permit {
    _worker: OwnedSemaphorePermit,
    _client: Lane,
}

impl Default for Passwords {
    fn default() -> Passwords {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Passwords {
            clients: Lanes::default(),
            workers: Arc::new(Semaphore::new(cores.div_ceil(2))),
        }
    }
}

impl Passwords {
    /// Waits for the turn of `client`. Returns `None` if too many of its passwords are waiting.
    pub async fn permit(&self, client: &str) -> Option<Permit> {
        let _client = self.clients.try_enter(client, WAITING_MAX).await?;
        let _worker = Arc::clone(&self.workers).acquire_owned().await.ok()?;
        Some(Permit { _worker, _client })
    }
}

impl Permit {
    /// Hashes a password with a salt that no other has, in the PHC string format.
    ///
    /// # Errors
    /// If the password is empty or too long.
    pub fn hash(self, password: &str, salt: &[u8]) -> Result<String, SecretError> {
        if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
            return Err(SecretError::Length);
        }
        let hash = Argon2::default().hash_password_with_salt(password.as_bytes(), salt);
        (hash.map(|hash| hash.to_string())).map_err(|error| SecretError::System(error.to_string()))
    }

    /// Whether a password has this hash. Without a usable hash, it takes as long to return false.
    pub fn verify(self, password: &str, hash: Option<&str>) -> bool {
        let Some(hash) = hash.filter(|hash| is_affordable(hash)) else {
            drop(std::hint::black_box(self.hash(password, &[0; 16])));
            return false;
        };
        let verify = || Argon2::default().verify_password(password.as_bytes(), hash);
        (1..=PASSWORD_BYTES_MAX).contains(&password.len()) && verify().is_ok()
    }
}

/// Whether a PHC string asks for bounded memory and time. A guest may pass any string.
pub fn is_affordable(hash: &str) -> bool {
    let is_within = |cost: &str| {
        let (name, value) = cost.split_once('=').unwrap_or_default();
        let is_limit = |(known, max): &(&str, u32)| {
            *known == name && value.parse().is_ok_and(|value: u32| value <= *max)
        };
        COSTS_MAX.iter().any(is_limit)
    };
    let costs = hash.strip_prefix("$argon2id$v=19$");
    let costs = costs.and_then(|rest| rest.split('$').next());
    costs.is_some_and(|costs| costs.split(',').all(is_within))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_right_password_and_an_affordable_hash_verify() {
        let passwords = Passwords::default();
        let permit = async || passwords.permit("client").await.unwrap();
        let hash = permit().await.hash("secret", b"a unique salt").unwrap();
        assert!(permit().await.verify("secret", Some(&hash)));
        assert!(!permit().await.verify("Secret", Some(&hash)));
        assert!(!permit().await.verify("secret", None));
        assert!(is_affordable(&hash));
        assert!(is_affordable(
            "$argon2id$v=19$m=102400,t=2,p=8$c2FsdA$aGFzaA"
        ));
        assert!(!is_affordable(&hash.replace("m=19456", "m=4000000000")));
    }
}
