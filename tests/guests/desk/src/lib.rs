//! A web application with one of everything, including the mistakes that a guest can make.

use std::time::Duration;

use guest_sdk::app::prelude::*;
use guest_sdk::effects::{Call, Http};
use guest_sdk::{Reply, procedure};
use serde_json::{Value, json};

app! {
    pub struct Desk as "desk" = App::new()
        .entities(&[Counter::COMMANDS])
        .procedures(&[PROCEDURES])
        .routes(routes![
            GET "/counters/{name}" => show for anyone,
            POST "/counters/{name}" => add_twice for anyone,
            POST "/echo/{*rest}" => echo for anyone,
            GET "/header" => header for anyone,
            GET "/me" => me,
            CROSS_SITE_POST "/webhook" => webhook for anyone,
            ERROR "/pages" => header,
        ])
        .statuses(&[("GONE", 410)]);

    const VERSION: Option<&'static str> = Some(if cfg!(feature = "other") { "2" } else { "1" });
    const WAITS: &'static [&'static str] = &["AWAIT_COUNT"];
}

entity! {
    #[key = ""]
    struct Counter(String);

    impl Counter {
        /// Add to the counter
        #[write(anonymous)]
        fn add(&self, amount: i64) -> Result<i64> {
            let sum = store::get_int(self.key())? + amount;
            store::put(self.key(), sum.to_string())?;
            Ok(sum)
        }

        /// The counter
        #[read]
        fn count(&self) -> Result<i64> {
            announce(&self.0, "command");
            Ok(store::get_int(self.key())? + surplus(&self.0))
        }

        /// The stored text
        #[read(anonymous)]
        fn text(&self) -> Result<String> {
            let stored = store::get(self.key())?.unwrap_or_default();
            Ok(String::from_utf8_lossy(&stored).into_owned())
        }

        /// Append to the stored text
        #[write(anonymous)]
        fn append_text(&self, more: String) -> Result<()> {
            let stored = store::get(self.key())?.unwrap_or_default();
            store::put(self.key(), [&stored[..], more.as_bytes()].concat())
        }

        /// Wait until the counter is not zero
        #[read(internal)]
        fn await_count(&self) -> Result<()> {
            match store::get_int(self.key())? {
                0 => effects::wait(Duration::ZERO),
                _ => Ok(()),
            }
        }

        /// Set the counter to zero
        #[write(internal)]
        fn reset(&self) -> Result<bool> {
            store::delete(self.key())
        }

        /// Reset the counter with a timer
        #[write]
        fn reset_soon(&self) -> Result<()> {
            effects::set_timer("reset", context::now_ms(), self.reset().into_call()?)
        }

        /// The signed-in user, as a command sees it
        #[read(public)]
        fn who(&self) -> Result<Option<String>> {
            Ok(identity::optional_user()?.map(|user| user.id()))
        }

        /// Take a password
        #[write(sensitive)]
        fn unlock(&self, password: String) -> Result<()> {
            let again = self.unlock(password).into_call()?;
            effects::set_timer("unlock", context::now_ms() + 3_600_000, again)?;
            store::put(self.key(), surplus(&self.0).to_string())
        }

        /// Call an endpoint with a secret
        #[write]
        fn notify(&self, url: String, secret: String) -> Result<()> {
            let request = Http::new("GET", url);
            effects::call_http(request.secret_header("authorization", "Bearer ", &secret))
        }
    }
}

procedures! {
    const PROCEDURES;

    /// Add to one counter
    #[procedure(anonymous)]
    async fn add_via(name: String, amount: i64) -> Result<i64> {
        Counter(name).add(amount).await
    }

    /// Read one counter
    #[procedure]
    async fn count_via(name: String) -> Result<i64> {
        Counter(name).count().await
    }

    /// Add a counter to itself
    #[procedure]
    async fn double(name: String) -> Result<i64> {
        let counter = Counter(name);
        counter.add(counter.count().await?).await
    }

    /// Add one to several counters at once
    #[procedure]
    async fn add_all(names: Vec<String>) -> Result<Vec<i64>> {
        join_all(names.into_iter().map(|name| Counter(name).add(1))).await
    }

    /// Add one to a counter in several rounds
    #[procedure]
    async fn add_often(name: String, rounds: u32) -> Result<()> {
        for _ in 0..rounds {
            Counter(name.clone()).add(1).await?;
        }
        Ok(())
    }

    /// Count at `name`, wait for the counter `gate`, and count again
    #[procedure]
    async fn hold(name: String, gate: String) -> Result<bool> {
        let drawn = i64::from(context::random() as u16);
        Counter(name.clone()).add(1).await?;
        Counter(format!("{name}-drawn")).add(drawn).await?;
        Counter(gate).await_count().await?;
        let stored = Counter(format!("{name}-drawn")).count().await?;
        Counter(name).add(1).await?;
        Ok(stored == drawn)
    }

    /// Run a command of another service
    #[procedure(anonymous)]
    async fn relay(service: String, command: String, key: String) -> Result<Option<String>> {
        let reply: Reply = procedure::call(Call::new(command).arg(key)).on(service).await?;
        Ok(reply.as_bytes().map(|bytes| String::from_utf8_lossy(bytes).into_owned()))
    }

    /// Admit a user who is not banned to a channel
    #[procedure(public)]
    async fn enter(room: String) -> Result<Value> {
        let name = identity::user()?.subject().to_owned();
        match Counter(format!("bans of {name}")).count().await? {
            0 => Ok(json!({"channel": room, "member": name})),
            _ => Err(Error::new("FORBIDDEN", "you are banned")),
        }
    }

    /// Sign a token
    #[procedure(anonymous)]
    async fn token(subject: String, seconds: u64) -> Result<String> {
        identity::sign_token_with(subject, Duration::from_secs(seconds), &json!({"role": "clerk"})).await
    }

    /// Sign a token once a gate has opened
    #[procedure(anonymous)]
    async fn late_token(subject: String) -> Result<String> {
        Counter("late".into()).add(1).await?;
        Counter("late-gate".into()).await_count().await?;
        identity::sign_token(subject, Duration::from_secs(600)).await
    }

    /// Revoke the tokens of users
    #[procedure(anonymous)]
    async fn sign_out(ids: Vec<String>) -> Result<()> {
        join_all(ids.into_iter().map(identity::revoke_tokens)).await.map(drop)
    }

    /// The HMAC of a message
    #[procedure]
    async fn sign(secret: String, message: String) -> Result<String> {
        let mac = identity::hmac(&secret, message).await?;
        Ok(mac.iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// Fail in one of several ways
    #[procedure(anonymous)]
    async fn fail(how: String) -> Result<()> {
        match &*how {
            "trap" => panic!("the combination is 1234"),
            "loop" => loop {
                std::hint::black_box(());
            },
            "store" => store::put("key", "value"),
            "late" => {
                Counter("late".into()).add(1).await?;
                Counter("late-gate".into()).await_count().await?;
                Err(Error::conflict("too late"))
            }
            "forever" => std::future::pending().await,
            code => Err(Error::new(code.to_owned(), "the combination is 1234")),
        }
    }
}

/// The other version is off by this amount for the counter `differs`.
fn surplus(counter: &str) -> i64 {
    match cfg!(feature = "other") && counter == "differs" {
        true => 987_654,
        false => 0,
    }
}

/// Logs which version reads the counter `loud`.
fn announce(counter: &str, place: &str) {
    if counter == "loud" {
        let version = if cfg!(feature = "other") { 2 } else { 1 };
        guest_sdk::log::info!("{place} of version {version}");
    }
}

async fn show(request: Request) -> Result<Response> {
    let name: String = request.param("name")?;
    announce(&name, "route");
    if cfg!(feature = "other") && name == "fatal" {
        Counter("elsewhere".into()).count().await?;
        panic!("after a step that differs");
    }
    let count = Counter(name).count().await?;
    match cfg!(feature = "other") {
        true => Response::json(&json!({"count": count, "unit": "pieces"})),
        false => Response::json(&json!({"count": count})),
    }
}

async fn add_twice(request: Request) -> Result<Response> {
    let counter = Counter(request.param("name")?);
    let counts = [counter.add(1).await?, counter.add(1).await?];
    let (now, random) = (context::now_ms(), context::random());
    Response::json(&json!({"counts": counts, "now": now, "random": random}))
}

async fn echo(request: Request) -> Result<Response> {
    let seen = json!({
        "rest": request.param::<String>("rest")?,
        "query": request.query::<Value>()?,
        "bytes": request.body().len(),
        "cookie": request.cookie("flavour"),
        "client": request.client(),
    });
    let response = Response::json(&seen)?.with_status(202);
    Ok(response.with_cookie("flavour", "a; b", Duration::from_secs(60)))
}

async fn header(request: Request) -> Result<Response> {
    let [(name, value)]: [(String, String); 1] =
        request.query::<Vec<_>>()?.try_into().map_err(|_| Error::invalid("one header"))?;
    Ok(Response::plain("text").with_header(&name, value))
}

async fn me(_: Request) -> Result<Response> {
    let (user, in_command) = (identity::user()?, Counter("any".into()).who().await?);
    Response::json(
        &json!({"id": user.id(), "in_command": in_command, "claims": user.claims::<Value>()?}),
    )
}

async fn webhook(request: Request) -> Result<Response> {
    let signature = request.header("x-signature").unwrap_or_default();
    match identity::verify_hmac_hex("HOOK", request.body(), signature).await? {
        true => Ok(Response::empty()),
        false => Err(Error::forbidden("the signature is wrong")),
    }
}
