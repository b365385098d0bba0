//! A test guest that stores multi-row objects, called vaults. Every reply includes the vault's
//! whole state, so the checker does not have to search for a valid order of operations.
//!
//! A vault's rows are not declared as keys of any command. They are a version number, one entry per
//! version with the id of its write, and two accounts whose sum is zero. Tests run this guest both
//! as a causal service, which is its default, and as a strong service.

use guest_sdk::prelude::*;

#[derive(Default)]
pub struct Vault;

guest_sdk::export!(Vault);

impl Vnode for Vault {
    const NAME: &'static str = "vault";
    const MERGE: Merge = Merge::LastWrite;
    const COMMANDS: &'static [CommandSpec] = &[
        read("PEEK").arity(2).key(1).syntax("vault"),
        write("STORE").arity(3).key(1).syntax("vault id"),
        write("SWAP").arity(4).key(1).syntax("vault id expected"),
        write("MOVE").arity(3).key(1).syntax("vault id"),
    ];

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        let name = command.text(1)?;
        let key = |row: &str| format!("{{{name}}}{row}");
        let get = |row: &str| store::get_int(key(row));
        let put = |row: &str, value: i64| store::put(key(row), value.to_string());
        let writer = |version: i64| get(&version.to_string());

        let version = get("version")?;
        let writes = match command.name() {
            "PEEK" => false,
            "SWAP" => writer(version)? == command.int(3)?,
            _ => true,
        };
        if writes {
            put("version", version + 1)?;
            put(&(version + 1).to_string(), command.int(2)?)?;
        }
        if command.name() == "MOVE" {
            if cfg!(feature = "stray") {
                store::put("last-move", name)?;
            }
            put("left", get("left")? - 1)?;
            put("right", get("right")? + 1)?;
        }
        let version = get("version")?;
        let state = [
            version,
            writer(version)?,
            writer(version - 1)?,
            get("left")?,
            get("right")?,
        ];
        Ok(Reply::array(state.map(Reply::int)))
    }
}
