//! A guest that misbehaves on request. SET and GET work normally, so a test can check that no data
//! is lost.
//!
//! Every misbehaving command first writes its key, and that write must never become visible.

use std::hint::black_box;

use guest_sdk::prelude::*;

/// The vnode.
#[derive(Default)]
pub struct Hostile {
    /// The number of commands that this instance has run.
    ran: i64,
    /// The number of rows that `init` saw.
    saw: usize,
}

guest_sdk::export!(Hostile);

impl Vnode for Hostile {
    const NAME: &'static str = "hostile";
    const MERGE: Merge = Merge::Custom(merge);
    const COMMANDS: &'static [CommandSpec] = &[
        read("GET").arity(2).key(1).syntax("key").summary("Get a value"),
        write("SET").arity(3).key(1).syntax("key value").summary("Set a value"),
        write("PANIC").arity(2).key(1).syntax("key").summary("Panic"),
        write("LOOP").arity(2).key(1).syntax("key").summary("Never return"),
        write("WORK").arity(3).key(1).syntax("key rounds").summary("Compute for a while"),
        write("DESCEND").arity(2).key(1).syntax("key").summary("Exhaust the native stack"),
        write("RECURSE").arity(2).key(1).syntax("key").summary("Call itself without end"),
        write("ALLOC").arity(2).key(1).syntax("key").summary("Take memory without end"),
        write("OOB").arity(2).key(1).syntax("key").summary("Write outside its memory"),
        write("EXIT").arity(2).key(1).syntax("key").summary("End the process"),
        write("HOSTCALLS").arity(2).key(1).syntax("key").summary("Ask the host without end"),
        write("LOGFLOOD").arity(2).key(1).syntax("key").summary("Log a thousand lines"),
        write("OPEN").arity(3).key(1).syntax("key path").summary("Overwrite a file"),
        write("DIAL").arity(3).key(1).syntax("key address").summary("Open a connection"),
        write("SLEEP").arity(2).key(1).syntax("key").summary("Sleep for a second"),
        write("PRINT").arity(2).key(1).syntax("key").summary("Print three lines"),
        write("FOREIGNKEY").arity(3).key(1).syntax("key other").summary("Write another key"),
        write("BIGVALUE").arity(3).key(1).syntax("key bytes").summary("Store a value of a size"),
        write("BIGWRITES").arity(2).key(1).syntax("key").summary("Write without end"),
        read("BIGREPLY").arity(3).key(1).syntax("key bytes").summary("Reply with bytes"),
        read("WRITEREAD")
            .arity(2)
            .key(1)
            .syntax("key")
            .summary("Write where only reading is allowed"),
        read("SPELL").arity(4).key(1).syntax("key code message").summary("Refuse with any words"),
        write("FORK")
            .arity(3)
            .key(1)
            .syntax("key value")
            .summary("Store a value beside the others"),
        any("RAN").arity(-1).key(1).syntax("[key]").summary("Commands that this instance ran"),
        read("ROLE").arity(2).key(1).syntax("key").summary("What this vnode is to the key"),
        read("ROWS").arity(2).key(1).syntax("key").summary("Rows after a forged cursor, and all"),
        any("SAW").arity(2).key(1).syntax("key").summary("Rows that init of this instance saw"),
        coverage("PAGES").arity(1).concat().summary("Pages without end"),
        coverage("LOOPALL").arity(1).sum().summary("Never return, on every vnode"),
    ];

    fn init(&mut self, _: &Identity) -> Result<(), String> {
        let rows = store::scan(None, 100, store::Projection::Keys);
        let rows = rows.map_err(|error| error.to_string())?.rows;
        if rows.iter().any(|row| row.key == b"slow-init") {
            spin();
        }
        self.saw = rows.len();
        Ok(())
    }

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        self.ran += 1;
        if command.name() == "SAW" {
            return Ok(Reply::int(i64::try_from(self.saw).unwrap_or(i64::MAX)));
        }
        if command.name() == "RAN" {
            return Ok(Reply::int(self.ran));
        }
        let key = command.bytes(1)?;
        match command.name() {
            "ROLE" => {
                let role = match command.context().replica {
                    guest_sdk::Replica::Primary => "primary",
                    guest_sdk::Replica::Fallback => "fallback",
                };
                return Ok(Reply::bulk(role));
            }
            "GET" => return Ok(store::get(key)?.into()),
            "ROWS" => {
                let count = |cursor| -> Result<Reply> {
                    let rows = store::scan(cursor, 1000, store::Projection::Keys)?.rows;
                    Ok(Reply::int(i64::try_from(rows.len()).unwrap_or(i64::MAX)))
                };
                return Ok(Reply::array([count(Some(&[0; 8]))?, count(None)?]));
            }
            "BIGREPLY" => {
                let bytes = usize::try_from(command.int(2)?).unwrap_or(0);
                return Ok(Reply::bulk(vec![b'x'; bytes]));
            }
            "SPELL" => {
                return Err(Error::new(
                    command.text(2)?.to_owned(),
                    command.text(3)?.to_owned(),
                ));
            }
            "FORK" => {
                store::put_object(key, command.bytes(2)?, [])?;
                return Ok(Reply::ok());
            }
            "SET" => store::put(key, command.bytes(2)?)?,
            _ => store::put(key, "never seen")?,
        }
        match command.name() {
            "PANIC" => panic!("hostile on purpose"),
            "LOOP" => spin(),
            "WORK" => {
                let mix = |sum: i64, round| black_box(sum.wrapping_mul(31) ^ round);
                return Ok(Reply::int((0..command.int(2)?).fold(0, mix)));
            }
            "DESCEND" => return Ok(Reply::int(descend(black_box(1)))),
            "RECURSE" => return Ok(Reply::int(recurse(1))),
            "ALLOC" => hoard(),
            "OOB" => out_of_bounds(),
            "EXIT" => std::process::exit(3),
            "HOSTCALLS" => loop {
                store::get_object(key)?;
            },
            "BIGWRITES" => {
                let value = vec![b'x'; 1 << 20];
                loop {
                    store::put(key, &value)?;
                }
            }
            "LOGFLOOD" => (0..1000).for_each(|n| log::info!("line {n} {}", "long ".repeat(2000))),
            "OPEN" => std::fs::write(command.text(2)?, "never seen").map_err(refused)?,
            "DIAL" => drop(std::net::TcpStream::connect(command.text(2)?).map_err(refused)?),
            "SLEEP" => std::thread::sleep(std::time::Duration::from_secs(1)),
            "PRINT" => {
                println!("first\nsecond");
                eprintln!("third");
            }
            "FOREIGNKEY" => store::put(command.bytes(2)?, "never seen")?,
            "BIGVALUE" => {
                let bytes = usize::try_from(command.int(2)?).unwrap_or(0);
                store::put(key, vec![b'x'; bytes])?;
            }
            _ => {}
        }
        Ok(Reply::ok())
    }

    fn coverage(&mut self, command: &Command, _cursor: Option<&[u8]>) -> Result<Page> {
        if command.name() == "LOOPALL" {
            spin();
        }
        Ok(Page::new([Reply::bulk("more")], Some(b"and more".to_vec())))
    }
}

fn refused(error: std::io::Error) -> Error {
    Error::err(format!("{:?}", error.kind()))
}

fn merge(key: &[u8], _values: &[Vec<u8>]) -> Vec<u8> {
    match key {
        key if key.ends_with(b"loop") => spin(),
        b"big" => vec![b'x'; 8 << 20],
        _ => panic!("merge on purpose"),
    }
}

fn spin() -> ! {
    loop {
        black_box(());
    }
}

fn recurse(depth: i64) -> i64 {
    let frame = black_box([depth; 64]);
    if depth == i64::MAX {
        0
    } else {
        recurse(depth + 1) + black_box(frame)[63]
    }
}

/// Recurses until the native stack overflows. Unlike `recurse`, it keeps nothing in linear memory.
fn descend(depth: i64) -> i64 {
    if depth == i64::MAX {
        0
    } else {
        descend(depth + 1).rotate_left(1) ^ depth
    }
}

fn hoard() {
    let mut all: Vec<Vec<u8>> = Vec::new();
    loop {
        all.push(black_box(vec![0; 1 << 20]));
    }
}

fn out_of_bounds() {
    let place = black_box(usize::MAX - 64) as *mut u8;
    // SAFETY: deliberately unsafe; the sandbox must trap on this write.
    unsafe { place.write_volatile(1) }
}
