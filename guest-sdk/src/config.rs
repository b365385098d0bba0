//! The configuration of the guest's service, through the standard `wasi:config` interface.
//!
//! An operator sets it with `host service set NAME --set KEY=VALUE`. Instances restart when it
//! changes, so a guest may read it once in [`init`](crate::Vnode::init). It is not available in
//! `merge` and `migrate`, whose results must be the same on every replica at any time.
//!
//! ```
//! use guest_sdk::prelude::*;
//!
//! guest_sdk::testing::set_config("limit", "250");
//! let limit: u32 = config::parse("limit")?.unwrap_or(100);
//! assert_eq!(limit, 250);
//! assert_eq!(config::get("currency")?, None);
//! # Ok::<(), Error>(())
//! ```

use std::fmt::Display;
use std::str::FromStr;

use crate::{Error, Result};

/// The value of a key, if it is set.
pub fn get(key: &str) -> Result<Option<String>> {
    source::get(key)
}

/// Parses the value of a key as `T`, if the key is set. A parse error includes the key's name.
pub fn parse<T: FromStr<Err: Display>>(key: &str) -> Result<Option<T>> {
    let invalid = |why| Error::new("ERR", format!("configuration key {key}: {why}"));
    get(key)?
        .map(|text| text.parse().map_err(invalid))
        .transpose()
}

/// Every key with its value, ordered by key.
pub fn all() -> Result<Vec<(String, String)>> {
    source::all()
}

#[cfg(target_family = "wasm")]
mod source {
    use self::bindings::wasi::config::store;
    use crate::{Error, Result};

    #[allow(
        missing_docs,
        unsafe_code,
        unreachable_pub,
        unused_qualifications,
        clippy::all,
        reason = "generated code"
    )]
    mod bindings {
        wit_bindgen::generate!({
            path: "wit",
            inline: "package vnode:sdk; world configured { import wasi:config/store@0.2.0-rc.1; }",
            world: "vnode:sdk/configured",
            generate_all,
            type_section_suffix: "configured",
        });
    }

    pub(super) fn get(key: &str) -> Result<Option<String>> {
        store::get(key).map_err(unavailable)
    }

    pub(super) fn all() -> Result<Vec<(String, String)>> {
        store::get_all().map_err(unavailable)
    }

    fn unavailable(error: store::Error) -> Error {
        let (store::Error::Upstream(why) | store::Error::Io(why)) = error;
        Error::new("ERR", why)
    }
}

#[cfg(not(target_family = "wasm"))]
pub(crate) mod source {
    use std::cell::RefCell;
    use std::collections::BTreeMap;

    use crate::Result;

    thread_local! {
        static CONFIG: RefCell<BTreeMap<String, String>> = const { RefCell::new(BTreeMap::new()) };
    }

    /// Sets a key of the [configuration](crate::config) for the rest of the current test.
    pub fn set_config(key: &str, value: &str) {
        CONFIG.with_borrow_mut(|config| config.insert(key.to_owned(), value.to_owned()));
    }

    pub(super) fn get(key: &str) -> Result<Option<String>> {
        Ok(CONFIG.with_borrow(|config| config.get(key).cloned()))
    }

    pub(super) fn all() -> Result<Vec<(String, String)>> {
        Ok(CONFIG.with_borrow(|config| config.clone().into_iter().collect()))
    }
}
