//! Erases the replies that an entity keeps for repeated requests. Their rows stay, so that no
//! request is applied twice, and a repetition gets an error in place of the reply.

use vnode_ring::strong::{decode, encode};

use crate::tasks::{Ticket, is_receipt};
use crate::{internal, memo};

/// Takes the place of the reply to a command that has run.
pub const ERASED_REPLY: &[u8] =
    b"-ERASED the command has run, and its reply was erased with its entity\r\n";
const REJECTED: &str = "ERASED the command has failed, and its error was erased with its entity";

/// The value that a row gets when its entity is erased, if it still holds a reply.
pub(crate) fn replacement(key: &[u8], object: &[u8]) -> Option<Vec<u8>> {
    let value = internal::version(key, object)?.value?;
    let erased = match memo::is_memo(key) {
        true => erased(value).to_vec(),
        false => receipt(value).filter(|_| is_receipt(key))?,
    };
    (erased != value).then_some(erased)
}

/// A reply without data stays.
fn erased(reply: &[u8]) -> &[u8] {
    match memo::ordinary_reply(reply) {
        b"+OK\r\n" | b"_\r\n" => reply,
        _ => ERASED_REPLY,
    }
}

/// The receipt of an applied message has no reply, and does not decode as one that has.
fn receipt(value: &[u8]) -> Option<Vec<u8>> {
    let (ticket, reply): (Ticket, Result<Vec<u8>, String>) = decode(value)?;
    Some(encode(&(
        ticket,
        reply.as_deref().map(erased).map_err(|_| REJECTED),
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::Receipt;

    #[test]
    fn a_receipt_keeps_its_ticket_and_outcome_and_loses_its_text() {
        let ticket = Ticket {
            stream: 1,
            seq: 2,
            nonce: 3,
            attempt: 4,
        };
        let of_message = |result: Receipt| encode(&(ticket, result));
        assert_eq!(receipt(&of_message(Ok(()))), None);
        assert_eq!(
            receipt(&of_message(Err("ada".into()))),
            Some(of_message(Err(REJECTED.into())))
        );
        let of_step = |reply: &[u8]| encode(&(ticket, Ok::<_, String>(reply.to_vec())));
        assert_eq!(receipt(&of_step(b"+ada\r\n")), Some(of_step(ERASED_REPLY)));
        assert_eq!(receipt(&of_step(b"+OK\r\n")), Some(of_step(b"+OK\r\n")));
    }
}
