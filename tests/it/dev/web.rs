//! Web projects under `host dev`.

use std::fs;

use tests::site::Site;
use tests::{arg, eventually};

use super::{Dev, exclusive_builds, project_from};
use crate::dashboard::{scenario_at, succeeds};

#[test]
fn the_web_template_has_a_page_with_sign_in_that_reloads_when_it_is_saved() {
    let _builds = exclusive_builds();
    let folder = tempfile::tempdir().unwrap();
    let project = project_from("web", folder.path(), "notes");
    let dev = Dev::start(&[arg(&project), "--port", "0"]);
    dev.nodes();
    let said = dev.said();
    let url = said.lines().find_map(|line| line.strip_prefix("web "));
    let site = Site::at(url.expect("the URL is printed").trim());
    if let Some(mut command) = scenario_at("notes", &site.url) {
        succeeds(&mut command);
    }

    let credentials = r#"{"name": "grace", "password": "secret"}"#;
    let token = site.send("POST /api/sign-up", credentials).json();
    let grace = site.signed_in(token.as_str().unwrap());
    assert_eq!(grace.send("POST /api/notes", r#""tea""#).status, 201);

    let page = project.join("static/index.html");
    let edited = fs::read_to_string(&page)
        .unwrap()
        .replace("<h1>", "<h1>My ");
    fs::write(page, edited).unwrap();
    let is_reloaded = || site.get("/").text.contains("<h1>My notes");
    eventually("the edited page", || is_reloaded().then_some(()));
    assert_eq!(grace.get("/api/notes").json()[0]["text"], "tea");
}

#[test]
fn a_project_has_its_settings_and_keeps_its_data_between_runs() {
    let project = tempfile::tempdir().unwrap();
    let file = format!(
        "service = 'shop'\nsource = {:?}\nweb.mount = 'shop.example'\n\
         client = {{ lang = 'python', out = 'client' }}\n\
         pages = {{ dir = 'dist', dev = 'echo pages for $WEB_URL; sleep 600' }}",
        tests::guest("parity-rust")
    );
    fs::write(project.path().join("vnode.toml"), file).unwrap();
    for (flags, count) in [(&[][..], 1), (&["--fresh"], 1), (&[], 2)] {
        let dev = Dev::start(&[&[arg(&project.path()), "--port", "0"][..], flags].concat());
        dev.await_output(1, &["\nready ", "pages for http"]);
        let said = dev.said();
        let url = said.lines().find_map(|line| line.strip_prefix("web "));
        let site = Site::at(url.unwrap().trim());
        assert_eq!(site.get("/").text, "<h1>Parity</h1>");
        let sample = serde_json::json!(["2026-01-01T00:00:00Z", count + 10 * flags.len(), ""]);
        let samples = site.call("shop/MEASURE", &sample).json();
        assert_eq!(samples["value"].as_array().unwrap().len(), count);
    }
    assert!(project.path().join("client/__init__.py").exists());
}
