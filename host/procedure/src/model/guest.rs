//! The procedures of the model. Each repeats itself once after an error, whichever that is.

use super::cluster::Cluster;

/// What a procedure asks for in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Move {
    Read,
    /// A call that has nothing to do with the entity.
    Call,
    /// A single command with this argument.
    Write(u8),
    /// A transaction with the commands that have this digest. With 0 it only checks the reads, as
    /// the SDKs do before they pass on an error.
    Transact(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Script {
    /// Sends one write.
    Add,
    /// Reads once, and sends a write whose argument depends on that.
    Double,
    /// Makes a transaction without reading.
    Blind,
    /// Reads, and makes this transaction unless it finds that the request has applied.
    Insert(u64),
    /// The same, with a call before the transaction.
    InsertAfterCall,
    /// Reads more than an anchor keeps, and makes a transaction whatever it finds.
    LargeRead,
}

/// The results so far. Past their end, it gives the move that the procedure waits for.
struct Replay<'a>(std::slice::Iter<'a, (Move, Vec<u8>)>);

/// A reply, or else an error.
type Reply = Result<Vec<u8>, Vec<u8>>;

impl Replay<'_> {
    fn ask(&mut self, asked: Move) -> Result<Reply, Move> {
        let (logged, result) = self.0.next().ok_or(asked)?;
        assert_eq!(*logged, asked);
        Ok(match result.starts_with(b"-") {
            true => Err(result.clone()),
            false => Ok(result.clone()),
        })
    }
}

impl Script {
    pub(super) fn reply_to_read(self, cluster: &Cluster) -> Vec<u8> {
        let length = if self == Script::LargeRead { 32 } else { 3 };
        let mut reply = vec![b'+', cluster.applied, cluster.stamp];
        reply.resize(length, 0);
        reply
    }

    /// The move that follows a log, or else the procedure's result.
    pub(super) fn next(self, log: &[(Move, Vec<u8>)]) -> Result<Move, Vec<u8>> {
        match self.run(&mut Replay(log.iter())) {
            Err(asked) => Ok(asked),
            Ok(Ok(result) | Err(result)) => Err(result),
        }
    }

    fn run(self, replay: &mut Replay<'_>) -> Result<Reply, Move> {
        let mut argument = 0;
        if self == Script::Double {
            match replay.ask(Move::Read)? {
                Ok(reply) => argument = reply[2],
                error => return Ok(error),
            }
        }
        match self.once(replay, argument)? {
            Err(_) => self.once(replay, argument),
            done => Ok(done),
        }
    }

    fn once(self, replay: &mut Replay<'_>, argument: u8) -> Result<Reply, Move> {
        let commands = match self {
            Script::Add | Script::Double => return replay.ask(Move::Write(argument)),
            Script::Blind => return replay.ask(Move::Transact(1)),
            Script::Insert(commands) => commands,
            Script::InsertAfterCall | Script::LargeRead => 1,
        };
        let mut found = replay.ask(Move::Read)?;
        if self != Script::LargeRead && found.as_ref().is_ok_and(|reply| reply[1] > 0) {
            found = Err(b"-CONFLICT\r\n".into());
        }
        if self == Script::InsertAfterCall && found.is_ok() {
            found = replay.ask(Move::Call)?;
        }
        match found {
            Ok(_) => replay.ask(Move::Transact(commands)),
            Err(error) => Ok(replay.ask(Move::Transact(0))?.and(Err(error))),
        }
    }
}
