//! Routes that lead straight to a command, and procedures that read tables; see `wall.rs` in
//! tests/guests/parity.

use serde_json::json;
use tests::eventually;
use tests::site::Site;

pub(crate) fn reads_and_routes(site: &Site, as_ada: &Site) {
    routes_to_commands(site);
    direct_reads(site);

    let flash = |site: &Site| site.send("POST /walls/w/flash", r#"{"ms": 300}"#).status;
    assert_eq!([flash(site), flash(as_ada)], [401, 200]);
    eventually("a cached row to expire", || {
        let own = site.get("/walls/w/sense?name=flash").json();
        (own == "" && site.get("/walls/w/mix/own-flash").json() == json!([""])).then_some(())
    });

    let document = site.get("/_vnode/openapi/parity").json();
    let pin = &document["paths"]["/walls/{wall}/pins/{id}"]["post"];
    let body = &pin["requestBody"]["content"]["application/json"]["schema"];
    assert_eq!(body["required"], json!(["text", "tag"]), "{pin}");
}

fn routes_to_commands(site: &Site) {
    let pin = |site: &Site, id: &str, text: &str| {
        let body = json!({"id": 99, "text": text, "tag": "red"}).to_string();
        let response = site.send(&format!("POST /walls/w/pins/{id}"), &body);
        (response.status, response.text)
    };
    assert_eq!(pin(site, "1", "é\n\u{1f}\"😀"), (200, "1".into()));
    assert_eq!(
        site.get("/walls/w/pins/1").json(),
        json!({"id": 1, "text": "é\n\u{1f}\"😀", "tag": "red"})
    );
    assert_eq!(site.get("/walls/w/pins/2").status, 404);
    assert_eq!(pin(site, "one", "").0, 422);
    assert_eq!(site.send("POST /walls/w/pins/2", "{}").status, 422);
    assert_eq!(site.call("parity/PEEK", &json!(["wall:w", 1])).status, 404);

    let keyed = site.with("idempotency-key", "pin");
    assert_eq!(pin(&keyed, "2", "b"), (200, "2".into()));
    assert_eq!(pin(site, "3", "c"), (200, "3".into()));
    assert_eq!(pin(&keyed, "2", "b"), (200, "2".into()));
    assert!(pin(&keyed, "4", "d").1.contains("IDREUSED"));
}

/// The guest answers the first read of a table on a node, and the host the later ones.
fn direct_reads(site: &Site) {
    let body = json!({"text": "e", "tag": "blue"}).to_string();
    assert_eq!(site.send("POST /walls/w/pins/-5", &body).status, 200);
    for _ in 0..2 {
        let read = |wall| site.send(&format!("POST /walls/{wall}/mix/{READS}"), "");
        let (red, newest) = ("é\n\u{1f}\"😀,b,c", "c,b,é\n\u{1f}\"😀");
        assert_eq!(read("w").json(), json!([newest, red, "3", "4", "b,c"]));
        assert_eq!(read("empty").json(), json!(["", "", "0", "0", ""]));
    }
}

const READS: &str = "rows/red/reds/count/second";
