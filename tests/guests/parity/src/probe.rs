//! Runs the scripts of tests/conformance/corpus.txt, which describes their syntax.

use std::time::Duration;

use guest_sdk::app::prelude::*;
use guest_sdk::effects::{Call, Http};
use guest_sdk::{Reply, procedure};
use serde::{Deserialize, Serialize};

/// The words of each repetition of a statement.
pub(crate) fn expand(statement: &str) -> Vec<Vec<String>> {
    if let Some((count, rest)) = statement.split_once("* ")
        && let Ok(count) = count.parse::<u32>()
    {
        let repetition = |at: u32| expand(&rest.replace('#', &at.to_string()));
        return (0..count).flat_map(repetition).collect();
    }
    let pad = |word: &str| match word.split_once('~') {
        Some((start, size)) => start.to_owned() + &"x".repeat(number::<usize>(size) - start.len()),
        None => word.to_owned(),
    };
    let mut parts = statement.splitn(2, " : ");
    let words = parts.next().unwrap_or_default().split(' ').map(pad);
    vec![words.chain(parts.map(String::from)).collect()]
}

fn number<N: std::str::FromStr>(word: &str) -> N {
    word.parse().unwrap_or_else(|_| panic!("{word} is not a number"))
}

fn call(words: &[&str]) -> Call {
    words[1..].iter().fold(Call::new(words[0]), Call::arg)
}

fn step(name: &str, words: &[&str]) -> workflow::Step<Reply> {
    workflow::step(name, procedure::call(call(words)))
}

fn together(commands: &str) -> Pending<Vec<Reply>> {
    let pending = |words: Vec<String>| {
        procedure::call(call(&Vec::from_iter(words.iter().map(String::as_str))))
    };
    atomic(Vec::from_iter(
        commands.split(", ").flat_map(expand).map(pending),
    ))
}

fn text(bytes: Option<&[u8]>) -> String {
    bytes.map_or("nil".into(), |bytes| String::from_utf8_lossy(bytes).into())
}

#[derive(Clone, Serialize, Deserialize)]
struct Pet {
    id: String,
    name: String,
}

const BY_NAME: Index<Pet, String> = Index::unique("name", |pet| pet.name.clone());

impl Record for Pet {
    const TABLE: &'static str = "pets";
    const INDEXES: &'static [&'static dyn AnyIndex<Pet>] = &[&BY_NAME];
    type Key = String;

    fn key(&self) -> String {
        self.id.clone()
    }
}

fn perform(words: &[String]) -> Result<String> {
    let pets = |key: &str| Probe(key[2..].into()).table::<Pet>();
    let after = |ms| context::now_ms() + number::<u64>(ms);
    match Vec::from_iter(words.iter().map(String::as_str))[..] {
        ["say", word] => return Ok(word.into()),
        ["fail", code] => return Err(Error::new(code.to_owned(), "as the script says")),
        ["get", key] => return Ok(text(store::get(key)?.as_deref())),
        ["count", prefix] => return Ok(store::Range::prefix(prefix).keys()?.len().to_string()),
        ["ids", key] => {
            let page = pets(key)?.by(&BY_NAME).page()?;
            return Ok(page.rows.into_iter().map(|pet| pet.id).collect());
        }
        ["insert", key, id, name] => {
            let (id, name) = (id.into(), name.into());
            pets(key)?.insert(&Pet { id, name })?;
        }
        ["put", key, value] => store::put(key, value)?,
        ["append", key, value] => {
            let before = store::get(key)?.unwrap_or_default();
            store::put(key, [&before, value.as_bytes()].concat())?;
        }
        ["delete", key] => store::delete(key).map(drop)?,
        ["timer", name, ms, ref run @ ..] => effects::set_timer(name, after(ms), call(run))?,
        ["every", name, ms, ref run @ ..] => {
            let period = Duration::from_millis(number(ms));
            effects::repeat_timer(name, after(ms), period, call(run))?;
        }
        ["cancel", name] => effects::cancel_timer(name)?,
        ["send", ref run @ ..] => effects::send(call(run))?,
        ["send-to", service, ref run @ ..] => effects::send_to(service, call(run))?,
        ["http", method, url, header, body] => {
            effects::call_http(Http::new(method, url).header(header, "1").body(body))?;
        }
        ["request", name, url, ref run @ ..] => {
            effects::start_http(name, Http::new("GET", url).then(call(run)))?;
        }
        ["publish", channel, message] => effects::publish(channel, message)?,
        ["wait"] => effects::wait(Duration::from_millis(1))?,
        _ => return Err(Error::new("SCRIPT", "unknown statement")),
    }
    Ok("ok".into())
}

async fn perform_async(words: &[String]) -> Result<String> {
    let shown = |reply: Reply| text(reply.as_bytes().or(Some(b"ok")));
    let joined = |replies: Vec<Reply>| String::from_iter(replies.into_iter().map(shown));

    let borrowed = Vec::from_iter(words.iter().map(String::as_str));
    match borrowed[..] {
        ["call", ref run @ ..] => procedure::call(call(run)).await.map(shown),
        ["step", name, ref run @ ..] => step(name, run).await.map(shown),
        ["shielded", name, ref run @ ..] => step(name, run).shielded().await.map(shown),
        ["atomic", commands] => together(commands).await.map(joined),
        ["atomic-step", commands] => workflow::step("s", together(commands)).await.map(joined),
        ["consistent", script] => {
            Box::pin(consistent(run_async(&script.replace(" & ", "; ")))).await
        }
        ["event", name] => workflow::event(name).await,
        ["sleep", name, ms] => {
            workflow::sleep(name, Duration::from_millis(number(ms))).await?;
            Ok("ok".into())
        }
        ["http-step", method, url] => {
            workflow::http("http", Http::new(method, url)).await?;
            Ok("ok".into())
        }
        ["continue", id, script] => workflow::continue_as_new(flow(id, script)).await,
        ["try", ..] => {
            let result = Box::pin(perform_async(&words[1..])).await;
            Ok(result.unwrap_or_else(|error| error.code().into()))
        }
        ["join", statement] => {
            let all = expand(statement);
            let results = Box::pin(join_all(all.iter().map(|one| perform_async(one)))).await?;
            Ok(results.len().to_string())
        }
        _ => perform(words),
    }
}

fn run(script: &str) -> Result<String> {
    let mut statements = script.split("; ").flat_map(expand);
    statements.try_fold(String::new(), |_, words| perform(&words))
}

async fn run_async(script: &str) -> Result<String> {
    let mut last = String::new();
    for words in script.split("; ").flat_map(expand) {
        last = perform_async(&words).await?;
    }
    Ok(last)
}

entity! {
    #[key = "p:"]
    pub(crate) struct Probe(String);

    impl Probe {
        /// Run a script in a write command
        #[write]
        fn change(&self, script: String) -> Result<String> {
            run(&script)
        }

        /// Run a script in a read command
        #[read]
        fn look(&self, script: String) -> Result<String> {
            run(&script)
        }

        /// Run a script in an internal command
        #[write(internal)]
        fn hidden(&self, script: String) -> Result<String> {
            run(&script)
        }

        /// Take a secret, or the end of a request
        #[write(sensitive)]
        fn confide(&self, _first: String, _second: String) -> Result<String> {
            Ok("ok".into())
        }
    }
}

procedures! {
    pub(crate) const PROCEDURES;

    /// Run a script in a procedure
    #[procedure]
    async fn proceed(script: String) -> Result<String> {
        run_async(&script).await
    }

    /// The state of a workflow, with its result or error code
    #[procedure]
    async fn outcome(id: String) -> Result<String> {
        let status = workflow::status::<String>(&id).await?;
        let state = format!("{:?}", status.state).to_lowercase();
        let error = status.error.filter(|_| state == "failed");
        let detail = status.result.or(error).unwrap_or_default();
        Ok(format!("{state} {}", detail.split(' ').next().unwrap_or_default()).trim().into())
    }
}

workflows! {
    pub(crate) const WORKFLOWS;

    /// Run a script in a workflow
    #[workflow]
    async fn flow(_id: String, script: String) -> Result<String> {
        run_async(&script).await
    }

    /// Finish, and be removed soon afterwards
    #[workflow]
    #[retention = Duration::from_millis(10)]
    async fn brief(_id: String) -> Result<String> {
        Ok("ok".into())
    }
}
