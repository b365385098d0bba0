//! Each route of the API, in the native test kit.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::time::Duration;

use conduit::Conduit;
use guest_sdk::testing::TestVnode;
use guest_sdk::web::Request;
use serde_json::{Value, json};

struct Site(TestVnode<Conduit>);

impl Site {
    /// A site with the users ada, bob and eve, and their tokens.
    fn new() -> (Site, [String; 3]) {
        let mut site = Site(TestVnode::new());
        let tokens = ["ada", "bob", "eve"].map(|name| {
            let (status, body) = site.register(name, &format!("{name}@example.com"));
            assert_eq!(status, 201);
            body["user"]["token"].as_str().unwrap().to_owned()
        });
        (site, tokens)
    }

    fn send(&mut self, token: &str, request: &str, body: Value) -> (u16, Value) {
        let (method, path) = request.split_once(' ').unwrap();
        let request = Request::new(method, &format!("/api{path}")).with_json(&body);
        self.0.advance(Duration::from_millis(1));
        let response = self.0.request(request.with_token(token));
        (response.status(), response.decode().unwrap_or_default())
    }

    /// Sends a request without a body, which must succeed.
    fn ok(&mut self, token: &str, request: &str) -> Value {
        let (status, body) = self.send(token, request, Value::Null);
        assert!(status < 300, "{request}: {status} {body}");
        body
    }

    fn status(&mut self, token: &str, request: &str) -> u16 {
        self.send(token, request, Value::Null).0
    }

    fn register(&mut self, username: &str, email: &str) -> (u16, Value) {
        let user = json!({"user": {"username": username, "email": email, "password": "secret"}});
        self.send("", "POST /users", user)
    }

    /// Publishes an article, and returns its path.
    fn publish(&mut self, token: &str, title: &str, tags: &[&str]) -> String {
        let draft =
            json!({"title": title, "description": "About", "body": "Text", "tagList": tags});
        let (status, body) = self.send(token, "POST /articles", json!({"article": draft}));
        assert_eq!(status, 201, "{body}");
        format!("/articles/{}", body["article"]["slug"].as_str().unwrap())
    }

    /// The titles of a list, and its total.
    fn titles(&mut self, token: &str, path: &str) -> (String, u64) {
        let list = self.ok(token, &format!("GET {path}"));
        let articles = list["articles"].as_array().unwrap().iter();
        let titles = articles.inspect(|one| assert_eq!(one.get("body"), None));
        (
            titles.map(|one| one["title"].as_str().unwrap()).collect(),
            list["articlesCount"].as_u64().unwrap(),
        )
    }
}

#[test]
fn names_and_addresses_are_unique_and_a_change_frees_them() {
    let (mut site, [ada, ..]) = Site::new();
    let taken = json!({"errors": {"body": ["this username is already taken"]}});
    assert_eq!(site.register("ADA", "new@example.com"), (422, taken));
    for (name, email) in [
        ("new", "Bob@example.com"),
        (" ", "a@b"),
        ("new", "nowhere"),
        ("ada ", "a@b"),
        ("new", "ada@example.com "),
        ("..", "a@b"),
        ("a\0", "a@b"),
    ] {
        assert_eq!(site.register(name, email).0, 422, "{name} {email}");
    }
    let mut change = |change: Value| site.send(&ada, "PUT /user", json!({"user": change}));
    assert_eq!(change(json!({"email": "bob@example.com"})).0, 422);
    let changed = change(json!({"username": "lady", "bio": "Counts", "image": "a.png"})).1;
    assert_eq!(changed["user"]["token"], json!(ada));
    let changed = change(json!({"image": null, "password": "other"})).1;
    assert_eq!(site.status(&ada, "GET /user"), 401);
    let ada = changed["user"]["token"].as_str().unwrap().to_owned();
    let user = json!({"email": "ada@example.com", "token": ada, "username": "lady", "bio": "Counts", "image": null});
    assert_eq!(changed["user"], user);
    assert_eq!(site.ok(&ada, "GET /user")["user"], user);
    assert_eq!(site.ok("", "GET /profiles/lady")["profile"]["bio"], "Counts");
    assert_eq!(site.status("", "GET /profiles/ada"), 404);
    assert_eq!(site.register("ada", "new@example.com").0, 201);

    let mut login = |email, password| {
        site.send("", "POST /users/login", json!({"user": {"email": email, "password": password}}))
            .0
    };
    let attempts = [
        ("ADA@example.com", "other"),
        ("ada@example.com", "secret"),
        ("no@example.com", "a"),
        ("a@b", ""),
    ];
    assert_eq!(attempts.map(|(email, password)| login(email, password)), [200, 401, 401, 422]);
}

#[test]
fn only_its_author_changes_an_article_or_a_comment() {
    let (mut site, [ada, bob, _]) = Site::new();
    let path = site.publish(&ada, "A fine day!", &["sun", "air"]);
    assert_eq!(path, "/articles/a-fine-day-1-1");
    let (edit, retitle) = (format!("PUT {path}"), json!({"article": {"title": "Rain"}}));
    assert_eq!(site.send(&bob, &edit, retitle.clone()).0, 403);
    assert_eq!(site.send("", &edit, retitle.clone()).0, 401);
    assert_eq!(site.status(&bob, &format!("DELETE {path}")), 403);
    assert_eq!(site.send(&ada, &edit, json!({"article": {"body": ""}})).0, 422);
    assert_eq!(site.send(&ada, "POST /articles", retitle.clone()).0, 422);
    let article = site.send(&ada, &edit, retitle).1["article"].take();
    assert_eq!([&article["slug"], &article["body"]], ["rain-1-1", "Text"]);
    assert_eq!(article["tagList"], json!(["air", "sun"]));
    assert!(article["updatedAt"].as_str() > article["createdAt"].as_str());
    assert_eq!(site.status("", &format!("GET {path}")), 404);

    let comments = "/articles/rain-1-1/comments";
    let comment =
        site.send(&bob, &format!("POST {comments}"), json!({"comment": {"body": "Wet"}})).1;
    assert_eq!(comment["comment"]["author"]["username"], "bob");
    let delete = format!("DELETE {comments}/{}", comment["comment"]["id"]);
    assert_eq!(site.status(&ada, &delete), 403);
    assert_eq!(site.ok("", &format!("GET {comments}"))["comments"], json!([comment["comment"]]));
    assert_eq!([site.status(&bob, &delete), site.status(&bob, &delete)], [204, 404]);
}

#[test]
fn lists_and_feeds_are_filtered_paged_and_newest_first() {
    let (mut site, [ada, bob, eve]) = Site::new();
    let first = site.publish(&ada, "1", &["x", "y"]);
    site.publish(&bob, "2", &["y"]);
    site.publish(&eve, "3", &[]);
    site.publish(&ada, "4", &[]);
    assert_eq!(site.ok(&eve, &format!("POST {first}/favorite"))["article"]["favorited"], true);
    assert_eq!(site.ok(&eve, &format!("POST {first}/favorite"))["article"]["favoritesCount"], 1);
    assert_eq!(site.ok(&bob, &format!("GET {first}"))["article"]["favorited"], false);
    for name in ["ada", "bob"] {
        assert_eq!(
            site.ok(&eve, &format!("POST /profiles/{name}/follow"))["profile"]["following"],
            true
        );
    }
    for (path, titles, count) in [
        ("/articles", "4321", 4),
        ("/articles?limit=2&offset=1", "32", 4),
        ("/articles?limit=0", "", 4),
        ("/articles/feed?offset=10000&limit=100", "", 3),
        ("/articles?tag=y", "21", 2),
        ("/articles?author=ada", "41", 2),
        ("/articles?author=nobody", "", 0),
        ("/articles?favorited=eve", "1", 1),
        ("/articles?tag=y&author=bob", "2", 1),
        ("/articles/feed", "421", 3),
        ("/articles/feed?offset=1&limit=1", "2", 3),
    ] {
        assert_eq!(site.titles(&eve, path), (titles.into(), count), "{path}");
    }
    assert_eq!(site.ok("", "GET /tags")["tags"], json!(["y", "x"]));
    assert_eq!(site.status("", "GET /articles?limit=many"), 422);
    site.ok(&eve, "DELETE /profiles/ada/follow");
    assert_eq!(site.titles(&eve, "/articles/feed"), ("2".into(), 1));
}

#[test]
fn a_feed_is_complete_when_one_author_fills_its_page() {
    let (mut site, tokens) = Site::new();
    for (name, token) in ["ada", "bob", "eve"].iter().zip(&tokens) {
        site.ok(&tokens[2], &format!("POST /profiles/{name}/follow"));
        site.publish(token, "0", &[]);
    }
    for title in ["1", "2", "3", "4", "5", "6", "7"] {
        site.publish(&tokens[0], title, &[]);
    }
    assert_eq!(site.titles(&tokens[2], "/articles/feed?limit=6"), ("765432".into(), 10));
}

#[test]
fn a_deleted_article_leaves_nothing_behind() {
    let (mut site, [ada, bob, _]) = Site::new();
    site.publish(&ada, "Stays", &[]);
    let rows = site.0.rows().len();
    let path = site.publish(&ada, "Goes", &["{odd} tag"]);
    site.ok(&bob, &format!("POST {path}/favorite"));
    for _ in 0..250 {
        site.send(&bob, &format!("POST {path}/comments"), json!({"comment": {"body": "Hi"}}));
    }
    assert_eq!(site.status(&ada, &format!("DELETE {path}")), 204);
    assert_eq!(site.titles("", "/articles?favorited=bob"), (String::new(), 0));
    assert_eq!(site.0.rows().len(), rows);
    assert!(site.0.dead_letters().is_empty());
}

#[test]
fn the_refusals_of_the_host_have_the_format_of_the_api() {
    let mut site = Site(TestVnode::new());
    for (request, expected) in [("GET /user", 401), ("GET /none", 404), ("PUT /tags", 405)] {
        let (status, body) = site.send("", request, Value::Null);
        assert!(status == expected && body["errors"]["body"][0].is_string(), "{request}: {body}");
    }
}
