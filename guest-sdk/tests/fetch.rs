//! Fetches, streams and sleeps in the test kit.
#![cfg(feature = "app")]

use std::time::Duration;

use guest_sdk::app::prelude::*;
use guest_sdk::effects::Http;
use guest_sdk::procedure::{Winner, attempt, race, sleep};
use guest_sdk::testing::TestVnode;
use guest_sdk::web::{Body, fetch, fetch_with};

app! {
    struct Relay as "relay" = App::new().procedures(&[PROCEDURES]).workflows(&[WORKFLOWS])
        .routes(routes![PUT "/upper" [upload 8] => upper for anyone]);
}

procedures! {
    const PROCEDURES;

    /// Fail once, and then read a response
    #[procedure(internal)]
    async fn events(header: String) -> Result<Vec<String>> {
        if attempt().await? == 1 {
            return Err("not yet".into());
        }
        let http = Http::new("POST", "https://a.test/v1/x").header(header, "KEY");
        let mut body = fetch(http.secret_header("key", "", "KEY").batched()).await?.body;
        let mut batches = Vec::new();
        while let Some(batch) = body.chunk().await? {
            batches.push(String::from_utf8_lossy(&batch).into_owned());
        }
        Ok(batches)
    }
}

workflows! {
    const WORKFLOWS;

    /// Run that procedure
    #[workflow]
    async fn listen(_id: String, header: String) -> Result<Vec<String>> {
        workflow::run!("read", events(header)).retry(workflow::Retry::attempts(2)).await
    }
}

async fn upper(request: Request) -> Result<Response> {
    let http = Http::new("PUT", "https://model.test").secret_header("key", "is ", "KEY");
    let mut answer = fetch_with(http, request.into_upload()).await?;
    let begun_ms = context::now_ms();
    let relayed = Response::of_type("text/plain").stream(async |out| {
        while let Some(chunk) = answer.body.chunk().await? {
            sleep(Duration::from_secs(60)).await?;
            assert_eq!(context::now_ms(), begun_ms);
            out.write(chunk.to_ascii_uppercase()).await?;
        }
        Ok(())
    });
    relayed.await
}

#[test]
fn a_route_relays_an_upload_until_its_client_leaves() {
    let mut relay = TestVnode::<Relay>::new();
    let put = |body| Request::new("PUT", "/upper").with_body(body);
    relay.set_endpoint(|request| Ok(Response::new("text/plain", request.body.clone())));
    assert_eq!(relay.request(put("a")).status(), 502);
    relay.set_secret("KEY", "k");
    assert_eq!(relay.request(put("a\nb\nc")).text(), "A\nB\nC");
    let sent = Http::new("PUT", "https://model.test").header("key", "is k");
    assert_eq!(relay.take_fetches(), [sent.body("a\nb\nc")]);
    assert_eq!(relay.request(put("too many bytes")).status(), 413);
    relay.disconnect_after(Some(2));
    assert_eq!(relay.request(put("a\nb\nc")).text(), "A\n");
}

#[test]
fn a_read_that_loses_a_race_loses_no_chunk() {
    let text = TestVnode::<Relay>::new().run(async {
        let (mut writer, mut body) = Body::open().await?;
        let winner = race(body.chunk(), sleep(Duration::from_secs(1))).await?;
        assert!(matches!(winner, Winner::Second(_)));
        writer.write("a").await?;
        writer.write("b").await?;
        writer.close()?;
        body.text().await
    });
    assert_eq!(text.unwrap(), "ab");
}

#[test]
fn a_writer_without_a_reader_times_out() {
    let stuck = TestVnode::<Relay>::new().run(async {
        let (mut writer, _body) = Body::open().await?;
        writer.write("a").await?;
        writer.write("b").await
    });
    assert_eq!(stuck.unwrap_err().code(), "TIMEOUT");
}

#[test]
fn a_step_runs_a_procedure_that_reads_batches_behind_a_redirect() {
    let mut relay = TestVnode::<Relay>::new();
    relay.set_secret("KEY", "k");
    relay.set_endpoint(|request| {
        let moved = |to| {
            Response::empty()
                .with_status(303)
                .with_header("location", to)
        };
        Ok(match request.url.as_str() {
            "https://a.test/v1/x" => moved("y"),
            "https://a.test/v1/y" => moved("//b.test/z"),
            _ => Response::new("text/event-stream", "a\nb\n\nc\n\n"),
        })
    });
    relay.run(listen("w", "x")).unwrap();
    relay.run(listen("forged", "Vnode-Secret-X")).unwrap();
    relay.advance(Duration::from_secs(1));
    let mut status = |id| relay.run(workflow::status::<Vec<String>>(id)).unwrap();
    assert_eq!(status("w").result.unwrap(), ["a\nb\n\n", "c\n\n"]);
    assert!(status("forged").error.unwrap().contains("reserved"));
    let sent = |method, url| Http::new(method, url).header("x", "KEY");
    let expected = [
        sent("POST", "https://a.test/v1/x").header("key", "k"),
        sent("GET", "https://a.test/v1/y").header("key", "k"),
        sent("GET", "https://b.test/z"),
    ];
    assert_eq!(relay.take_fetches(), expected);
}
