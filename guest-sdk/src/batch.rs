//! The batch interface: many commands in one call, encoded as `wit/batch.wit` specifies.
//!
//! A malformed buffer is a host bug that no reply can report, so the call traps.

use std::rc::Rc;

use crate::command::{Command, Context, Replica};
use crate::door::Instance;
use crate::frame;
use crate::vnode::{Vnode, not_active};

/// The initial capacity of the argument list, including the command's name. It is enough for most
/// commands.
const USUAL_WORDS: usize = 8;

/// Runs the commands in `frames` in order and returns their encoded answers.
pub fn run<T: Vnode>(instance: &mut Option<Instance<T>>, frames: Vec<u8>) -> Vec<u8> {
    match answer(instance, frames) {
        Some(answers) => answers,
        None => {
            eprintln!("handle-batch received malformed frames");
            std::process::abort()
        }
    }
}

fn answer<T: Vnode>(instance: &mut Option<Instance<T>>, frames: Vec<u8>) -> Option<Vec<u8>> {
    let buffer = Rc::new(frames);
    let mut answers = Vec::with_capacity(buffer.len());
    let mut words: Vec<&[u8]> = Vec::with_capacity(USUAL_WORDS);
    let mut reader = Reader { rest: &buffer };
    while !reader.rest.is_empty() {
        let now_ms = reader.u64()?;
        let seed = reader.u64()?;
        let request_id = reader.u64()?;
        let partition = reader.u16()?;
        let replica = match reader.u8()? {
            0 => Replica::Primary,
            1 => Replica::Fallback,
            _ => return None,
        };
        let index = usize::from(reader.u16()?);
        let spec = T::COMMANDS.get(index)?;

        words.clear();
        words.push(spec.name.as_bytes());
        for _ in 0..reader.u16()? {
            words.push(reader.bytes()?);
        }

        let keys = reader.u16()?;
        frame::open(&buffer, now_ms, spec.writes(), |frame| {
            let mut positions = spec.key_positions(words.len());
            for _ in 0..keys {
                let key = frame::subslice_range(words.get(positions.next()?)?, &buffer)?;
                let value = match reader.u8()? {
                    0 => frame::Value::Absent,
                    1 => frame::Value::Present(frame::subslice_range(reader.bytes()?, &buffer)?),
                    2 => frame::Value::Unsent,
                    _ => return None,
                };
                frame.add(key, value);
            }
            positions.next().is_none().then_some(())
        })?;

        let result = match instance {
            None => Err(not_active()),
            Some(instance) => {
                let context = Context {
                    now_ms,
                    seed,
                    request_id,
                    partition: partition.into(),
                    node: &instance.identity.node,
                    replica,
                };
                instance
                    .vnode
                    .handle(&Command::new((index, spec), &words, context))
            }
        };
        frame::close(result, &mut answers);
    }
    Some(answers)
}

/// Decodes frame fields. Each method returns `None` if the buffer is too short.
struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    #[inline]
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(*taken)
    }

    #[inline]
    fn u8(&mut self) -> Option<u8> {
        self.take().map(u8::from_le_bytes)
    }

    #[inline]
    fn u16(&mut self) -> Option<u16> {
        self.take().map(u16::from_le_bytes)
    }

    #[inline]
    fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }

    /// Reads a length-prefixed byte string.
    #[inline]
    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.take().map(u32::from_le_bytes)?;
        let (bytes, rest) = self.rest.split_at_checked(usize::try_from(length).ok()?)?;
        self.rest = rest;
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::door::init;
    use crate::prelude::*;

    #[derive(Default)]
    struct Kv;

    impl Vnode for Kv {
        const NAME: &'static str = "kv";
        const MERGE: Merge = Merge::Siblings;
        const COMMANDS: &'static [CommandSpec] = &[
            read("GET").arity(2).key(1),
            write("SET").arity(3).key(1),
            write("FAIL").arity(2).key(1),
            read("COUNT").arity(2).key(1),
        ];

        fn handle(&mut self, command: &Command) -> Result<Reply> {
            match command.name() {
                "GET" => Ok(store::get(command.bytes(1)?)?.into()),
                "SET" => store::put(command.bytes(1)?, command.bytes(2)?).map(|()| Reply::ok()),
                "FAIL" => Err(command.bytes(1)?.escape_ascii().to_string().into()),
                _ => Ok(Reply::int(i64::try_from(store::count()?).unwrap_or(0))),
            }
        }
    }

    fn frame(command: u16, args: &[&str], value: Option<&str>) -> Vec<u8> {
        let mut out = vec![0; 27];
        out.extend(command.to_le_bytes());
        out.extend(u16::try_from(args.len()).unwrap().to_le_bytes());
        let text = |text: &str, out: &mut Vec<u8>| {
            out.extend(u32::try_from(text.len()).unwrap().to_le_bytes());
            out.extend(text.as_bytes());
        };
        for arg in args {
            text(arg, &mut out);
        }
        out.extend([1, 0, u8::from(value.is_some())]);
        if let Some(value) = value {
            text(value, &mut out);
        }
        out
    }

    fn frames() -> Vec<Vec<u8>> {
        vec![
            frame(0, &["k"], Some("old")),
            frame(1, &["a", "new"], None),
            frame(3, &["k"], None),
            frame(2, &["f"], Some("")),
            frame(0, &["none"], None),
        ]
    }

    #[test]
    fn batch_call_returns_one_result_per_command_in_order() {
        let mut instance = init::<Kv>(Identity::default()).ok();
        let mut expected = Vec::new();
        expected.extend(b"\0\0\0\x09\0\0\0$3\r\nold\r\n");
        expected.extend(b"\0\x01\0\0\0\x01\x03\0\0\0new\x05\0\0\0+OK\r\n");
        expected.extend(b"\x02");
        expected.extend(b"\x01\x03\0\0\0ERR\x01\0\0\0f");
        expected.extend(b"\0\0\0\x03\0\0\0_\r\n");
        assert_eq!(answer(&mut instance, frames().concat()), Some(expected));
    }

    #[test]
    fn command_in_a_batch_reads_its_partition_number_from_the_batch_input() {
        #[derive(Default)]
        struct Place;

        impl Vnode for Place {
            const NAME: &'static str = "place";
            const COMMANDS: &'static [CommandSpec] = &[read("WHERE").arity(2).key(1)];

            fn handle(&mut self, command: &Command) -> Result<Reply> {
                Ok(Reply::int(command.context().partition.into()))
            }
        }

        let mut instance = init::<Place>(Identity::default()).ok();
        let mut frame = frame(0, &["k"], None);
        frame[24..26].copy_from_slice(&5_u16.to_le_bytes());
        let expected = b"\0\0\0\x04\0\0\0:5\r\n".to_vec();
        assert_eq!(answer(&mut instance, frame), Some(expected));
    }

    #[test]
    fn truncated_batch_input_is_rejected_and_corrupted_input_does_not_panic() {
        let mut instance = init::<Kv>(Identity::default()).ok();
        let whole = frames().concat();
        let mut ends = vec![0];
        for frame in frames() {
            ends.push(ends[ends.len() - 1] + frame.len());
        }
        for cut in 0..=whole.len() {
            let answers = answer(&mut instance, whole[..cut].to_vec());
            assert_eq!(answers.is_some(), ends.contains(&cut), "cut at {cut}");
        }
        for at in 0..whole.len() {
            for byte in [1, 2, 0x7f, 0xff] {
                let mut corrupted = whole.clone();
                corrupted[at] = byte;
                // A corrupted buffer may be accepted or rejected. The test only checks that
                // decoding does not panic.
                let _ = answer(&mut instance, corrupted);
            }
        }
    }
}
