//! Tests the `commands!` macro, and how the test kit runs commands with several keys.

use guest_sdk::args::Key;
use guest_sdk::prelude::*;
use guest_sdk::store::Range;
use guest_sdk::testing::TestVnode;

#[derive(Default)]
struct Notes;

guest_sdk::commands! {
    impl Notes {
        /// Store a note
        ///
        /// This line is not in the summary.
        #[write(blind)]
        fn note(
            &mut self,
            book: Key,
            command: &Command,
            id: u32,
            text: Option<&str>,
        ) -> Result<bool> {
            store::put(book.row(format!("{id:03}"))?, text.unwrap_or(command.name()))?;
            Ok(true)
        }

        /// List the notes between two ids, in reverse order
        #[read]
        fn r#in(&mut self, book: Key, above: &str, most: &str) -> Result<Reply> {
            let range = Range::prefix(book.row("")?).above(book.row(above)?);
            let rows = range.at_most(book.row(most)?).reverse().rows()?;
            Ok(Reply::array(rows.into_iter().map(|row| row.value)))
        }

        /// Mark each key; fails for the key `bad`
        #[write(sum)]
        fn mark(&mut self, weight: i64, key: Vec<Key>) -> Result<i64> {
            match key[..] {
                [Key(b"bad")] => Err("bad key".into()),
                [key] => store::put(key, "marked").map(|()| weight),
                _ => Err("the command was not split".into()),
            }
        }
    }
}

impl Vnode for Notes {
    const NAME: &'static str = "notes";
    const CONSISTENCY: Consistency = Consistency::Strong;
    const COMMANDS: &'static [CommandSpec] = Self::SPECS;

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        self.dispatch(command)
    }
}

#[test]
fn command_declarations_are_derived_from_method_signatures() {
    let note = write("NOTE")
        .arity(-3)
        .key(1)
        .blind()
        .syntax("book id [text]");
    let between = read("IN").arity(4).key(1).syntax("book above most");
    let mark = write("MARK").arity(-3).keys(2, -1, 1).sum();
    let expected = [
        note.summary("Store a note"),
        between.summary("List the notes between two ids, in reverse order"),
        mark.syntax("weight key [key ...]")
            .summary("Mark each key; fails for the key `bad`"),
    ];
    assert_eq!(Notes::SPECS, expected);
}

#[test]
fn command_arguments_are_parsed_into_method_parameters_or_rejected() -> Result<()> {
    let mut notes = TestVnode::<Notes>::new();
    for line in [
        "NOTE b 1 one",
        "NOTE b 2 two",
        "NOTE b 3",
        "NOTE b 4 four",
        "NOTE c 2 other",
    ] {
        notes.call(line)?;
    }
    assert_eq!(notes.call("IN b 001 003")?, Reply::array(["NOTE", "two"]));
    assert_eq!(notes.call("NOTE b -1"), Err(Error::not_an_integer()));
    let too_many = Error::err("wrong number of arguments for 'note' command");
    assert_eq!(notes.call("NOTE b 1 one more"), Err(too_many));
    let no_tag = Error::err("the key must not be empty or contain braces");
    assert_eq!(notes.call("NOTE {b} 1"), Err(no_tag));
    Ok(())
}

#[test]
fn multi_key_command_with_summed_replies_runs_one_transaction_per_key() -> Result<()> {
    let mut notes = TestVnode::<Notes>::new();
    assert_eq!(notes.call("MARK 5 a b")?, Reply::int(10));
    assert_eq!(notes.call("MARK 5 c bad d"), Err("bad key".into()));
    assert_eq!(
        Vec::from_iter(notes.rows().into_keys()),
        [b"a", b"b", b"c", b"d"]
    );
    Ok(())
}
