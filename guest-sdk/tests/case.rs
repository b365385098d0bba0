//! Tests how the test kit runs a recorded command.

use guest_sdk::prelude::*;
use guest_sdk::store::Lifetime;
use guest_sdk::testing::TestVnode;

const CASE: &str = include_str!("case.txt");

#[derive(Default)]
struct Totals;

impl Vnode for Totals {
    const NAME: &'static str = "totals";
    const CONSISTENCY: Consistency = Consistency::Strong;
    const COMMANDS: &'static [CommandSpec] = &[write("ADD").arity(3).key(1)];

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        let key = command.bytes(1)?;
        let note = [store::private_prefix(key)?, b"\0note".to_vec()].concat();
        assert_eq!(store::get(note)?.as_deref(), Some(&b"x\xff"[..]));
        let total = store::get_int(key)? + command.int(2)?;
        store::put_for(key, total.to_string(), Lifetime::Unchanged)?;
        store::delete("{a b}:old")?;
        let caller = caller::name()?.unwrap_or_default();
        store::put("{a b}:by", format!("{caller}@{}", command.context().now_ms))?;
        Ok(Reply::int(total))
    }
}

#[test]
fn a_case_passes_only_with_the_recorded_reply_and_rows() {
    assert_eq!(TestVnode::<Totals>::new().run_case(CASE), Ok(Reply::int(7)));
    assert_eq!(TestVnode::<Totals>::new().check_case(CASE), Ok(()));
    for (from, to, why) in [
        ("reply :7", "reply :8", "the reply is"),
        ("total 7 1798603260000", "total 7", "'{a b}:total' is"),
        ("after {a%20b}:old\n", "", "'{a b}:old' is absent"),
        ("time 1", "time x", "line 2 of the case"),
        ("call ", "# ", "no `call` line"),
    ] {
        let error = TestVnode::<Totals>::new().check_case(&CASE.replace(from, to));
        assert!(
            error.as_ref().unwrap_err().to_string().contains(why),
            "{error:?}"
        );
    }
}
