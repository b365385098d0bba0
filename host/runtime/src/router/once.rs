//! Idempotency tokens: a command that is sent again with the same token is applied once.
//!
//! The command's reply is stored with its writes. Before the command runs, a reservation is stored
//! in the range that the token hashes to. The reservation detects reuse of the token for another
//! command or key.

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_protocol::app::end_user::identity;
use vnode_protocol::descriptor::CommandSpec;
use vnode_ring::{HashId, KeyHash};

/// Maximum length of a token.
const TOKEN_BYTES_MAX: usize = 256;

/// A client's idempotency token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token(KeyHash);

fn digest(first: &[u8], second: &[u8]) -> KeyHash {
    HashId::EtfSha1.hash(first, second)
}

impl Token {
    /// Validates and hashes a client's token.
    ///
    /// # Errors
    /// The token is empty or too long.
    pub fn new(text: &[u8]) -> Result<Token, Failure> {
        match text.len() {
            1..=TOKEN_BYTES_MAX => Ok(Token(digest(b"token", text))),
            bytes => Err(Failure::Usage(format!(
                "an idempotency token must have 1 to {TOKEN_BYTES_MAX} bytes, but has {bytes}"
            ))),
        }
    }

    /// The token of a schedule's run. No client's token equals it.
    pub(crate) fn of_run(nonce: u64) -> Token {
        Token(digest(b"run", &nonce.to_le_bytes()))
    }

    /// Rejects an idempotency token if at-most-once execution of the command cannot be guaranteed.
    pub(super) fn check(service: &Service, spec: &CommandSpec) -> Result<(), Failure> {
        Token::check_service(service)?;
        match spec.covers() && spec.writes() {
            true => Err(Failure::Usage(
                "a coverage command does not accept an idempotency token".into(),
            )),
            false => Ok(()),
        }
    }

    pub(super) fn check_service(service: &Service) -> Result<(), Failure> {
        if service.mode() == vnode_ring::service::Mode::Causal {
            return Err(Failure::Usage(format!(
                "an idempotency token needs a strong service, but {0} is causal; see `host service \
                 set {0} --consistency strong`",
                service.name()
            )));
        }
        Ok(())
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0.0
    }

    /// The key hash under which the idempotency token's reservation is stored.
    pub(super) fn hash(self) -> u64 {
        self.0.prefix()
    }

    /// Derives a request id from the idempotency token. If `part` is `None`, returns the id of the
    /// request that reserves the token. If it is `Some(n)`, returns the id of the command's nth
    /// part.
    pub(super) fn id(self, part: Option<usize>) -> u64 {
        let part = part.map_or(0, |nth| nth as u64 + 1);
        digest(&self.0.0, &part.to_le_bytes()).prefix()
    }
}

/// A digest of the command and its user, as a RESP value, for the token's reservation. Including
/// the user keeps one user from getting another's stored reply.
pub(super) fn fingerprint(spec: &CommandSpec, words: &CommandArgs) -> Vec<u8> {
    let caller = words.caller().map(|caller| identity(caller).into());
    let name = vnode::caller::attach(&spec.name, caller.as_ref());
    let name = digest(b"command", name.as_bytes());
    let all = words.args().fold(name, |all, word| digest(&all.0, word));
    format!("+{all}\r\n").into_bytes()
}

/// The error for a token that is reserved for a different command.
pub(super) fn reused() -> Failure {
    Failure::Refused {
        code: "IDREUSED".into(),
        message: "this idempotency token was used with another command or other arguments, or by \
                  another user; use a new token for each operation"
            .into(),
    }
}
