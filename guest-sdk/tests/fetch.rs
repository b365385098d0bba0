//! Fetches, streams and sleeps in the test kit.
#![cfg(feature = "app")]

use std::time::Duration;

use guest_sdk::app::prelude::*;
use guest_sdk::effects::Http;
use guest_sdk::procedure::{Winner, race, sleep};
use guest_sdk::testing::TestVnode;
use guest_sdk::web::{Body, fetch_with};

app! {
    struct Relay as "relay" = App::new().routes(routes![
        PUT "/upper" [upload 8] => upper for anyone,
    ]);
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
