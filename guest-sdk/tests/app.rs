//! The test kit treats an application as a host does.

#![cfg(feature = "app")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use guest_sdk::app::prelude::*;
use guest_sdk::effects::Call;
use guest_sdk::testing::TestVnode;
use guest_sdk::{Reply, procedure};

app! {
    struct Bank as "bank" = App::new()
        .entities(&[Purse::COMMANDS])
        .procedures(&[PROCEDURES])
        .routes(routes![POST "/hook" => hook for anyone, GET "/token/{name}" => token for anyone])
        .statuses(&[("EMPTY", 402)]);
}

entity! {
    #[key = "purse:"]
    struct Purse(u64);

    impl Purse {
        /// Add coins
        #[write(public)]
        fn fill(&self, coins: i64) -> Result<i64> {
            match store::get_int(self.key())? + coins {
                ..0 => Err(Error::new("EMPTY", "not enough coins")),
                sum => store::put(self.key(), sum.to_string()).map(|()| sum),
            }
        }

        /// Fill another purse later
        #[write(internal)]
        fn pay(&self, other: u64) -> Result<()> {
            Purse(other).fill(1).send()
        }
    }
}

static GLOBAL: AtomicI64 = AtomicI64::new(0);

procedures! {
    const PROCEDURES;

    /// Fill two purses
    #[procedure]
    async fn both(coins: i64) -> Result<(i64, i64)> {
        let lucky = i64::from(context::random() == 7);
        join(Purse(1).fill(coins), Purse(2).fill(2 * coins + lucky)).await
    }

    /// Depend on a global variable
    #[procedure]
    async fn unsteady() -> Result<i64> {
        Purse(1).fill(GLOBAL.fetch_add(1, Relaxed)).await
    }
}

async fn hook(request: Request) -> Result<Response> {
    let signature = request.header("signature").unwrap_or_default();
    Response::json(&identity::verify_hmac_hex("HOOK", request.body(), signature).await?)
}

async fn token(request: Request) -> Result<Response> {
    let name: String = request.param("name")?;
    Ok(Response::plain(
        identity::sign_token(name, Duration::from_secs(60)).await?,
    ))
}

#[test]
fn procedures_are_called_like_commands_and_replayed() {
    let mut bank = TestVnode::<Bank>::new();
    assert_eq!(bank.call("BOTH 2"), Ok(Reply::array([2, 4])));
    assert_eq!(bank.call("BOTH -3").unwrap_err().code(), "EMPTY");
    assert!(
        bank.call("UNSTEADY")
            .unwrap_err()
            .message()
            .contains("replayed")
    );
    for key in ["purse:01", "purse:x", "1"] {
        assert_eq!(bank.call(["FILL", key, "1"]).unwrap_err().code(), "INVALID");
    }
    let stored = bank.run(async { store::get("purse:1") });
    assert!(
        stored
            .unwrap_err()
            .message()
            .contains("a procedure has no store")
    );
    bank.set_other_services(|service, call| Ok(format!("{service} {}", call.command).into()));
    assert_eq!(
        bank.run(procedure::call(Call::new("PING")).on("ping"))
            .unwrap(),
        "ping PING"
    );
}

#[test]
fn visibility_and_tokens_decide_who_may_call() {
    let mut bank = TestVnode::<Bank>::new();
    assert!(
        bank.call("PAY purse:1 2")
            .unwrap_err()
            .message()
            .contains("unknown command")
    );
    bank.run(Purse(1).pay(2)).unwrap();
    bank.advance(Duration::ZERO);
    let call = |name: &str, coins: i64| {
        let body = format!(r#"{{"args": ["purse:2", {coins}]}}"#);
        Request::new("POST", &format!("/_vnode/call/bank/{name}")).with_body(body)
    };
    assert_eq!(bank.request(call("FILL", 1)).status(), 401);
    let token = bank
        .request(Request::new("GET", "/token/ada"))
        .text()
        .into_owned();
    assert_eq!(
        bank.request(call("FILL", 1).with_token(&token)).text(),
        r#"{"value":2}"#
    );
    assert_eq!(
        bank.request(call("FILL", -9).with_token(&token)).status(),
        402
    );
    assert_eq!(
        bank.request(call("PAY", 1).with_token(&token)).status(),
        404
    );
    bank.advance(Duration::from_secs(60));
    assert_eq!(
        bank.request(call("FILL", 1).with_token(&token)).status(),
        401
    );
}

#[test]
fn a_webhook_is_verified_with_a_real_hmac() {
    let mut bank = TestVnode::<Bank>::new();
    let mac = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
    let hook = |body: &str| {
        Request::new("POST", "/hook")
            .with_header("Signature", mac)
            .with_body(body)
    };
    assert_eq!(bank.request(hook("")).status(), 500);
    bank.set_secret("HOOK", "Jefe");
    assert_eq!(
        bank.request(hook("what do ya want for nothing?")).text(),
        "true"
    );
    assert_eq!(bank.request(hook("other")).text(), "false");
}

#[test]
fn a_form_is_decoded_however_a_browser_submits_it() {
    #[derive(Default, serde::Deserialize)]
    #[serde(default)]
    struct Survey {
        topics: Vec<String>,
        age: Option<u8>,
        note: Option<String>,
        agrees: bool,
    }
    let part =
        |more| format!("--b\r\nContent-Disposition: form-data; name=\"topics\"{more}\r\n\r\né\r\n");
    let (parts, multipart) = (
        part("") + &part("; filename=\"\""),
        "multipart/form-data; boundary=\"b\"",
    );
    for (kind, body, expected) in [
        (
            "",
            "topics=a&age=&note=",
            r#"(["a"], None, Some(""), false)"#,
        ),
        (
            "",
            "topics=a&age=3&topics=b&agrees=on",
            r#"(["a", "b"], Some(3), None, true)"#,
        ),
        ("", "age=x", "invalid digit found in string at age"),
        (
            multipart,
            &format!("{parts}--b--"),
            r#"(["é"], None, None, false)"#,
        ),
        (multipart, &parts, "malformed or incomplete"),
    ] {
        let request = Request::new("POST", "/")
            .with_header("content-type", kind)
            .with_body(body);
        let seen = match request.form::<Survey>() {
            Ok(one) => format!("{:?}", (one.topics, one.age, one.note, one.agrees)),
            Err(error) => error.message().to_owned(),
        };
        assert!(seen.ends_with(expected), "{body}: {seen}");
    }
}
