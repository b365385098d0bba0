use guest_sdk::testing::TestVnode;
use guest_sdk::web::{Request, Response};
use serde_json::json;

use {{crate}}::Notes;

fn enter(app: &mut TestVnode<Notes>, path: &str, name: &str, password: &str) -> Response {
    app.request(Request::new("POST", path).with_json(&json!({"name": name, "password": password})))
}

#[test]
fn a_user_sees_only_their_own_notes() {
    let mut app = TestVnode::<Notes>::new();
    let ada: String = enter(&mut app, "/api/sign-up", "ada", "secret").decode().unwrap();
    let bob: String = enter(&mut app, "/api/sign-up", "bob", "secret").decode().unwrap();
    app.request(Request::new("POST", "/api/notes").with_token(&ada).with_json(&"hello"));

    let notes = || Request::new("GET", "/api/notes");
    assert_eq!(app.request(notes().with_token(&ada)).text(), r#"[{"id":1,"text":"hello"}]"#);
    assert_eq!(app.request(notes().with_token(&bob)).text(), "[]");
    assert_eq!(app.request(notes()).status(), 401);
}

#[test]
fn a_name_is_given_once_and_needs_its_password() {
    let mut app = TestVnode::<Notes>::new();
    assert_eq!(enter(&mut app, "/api/sign-up", "ada", "secret").status(), 200);
    assert_eq!(enter(&mut app, "/api/sign-up", "ada", "other").status(), 409);
    assert_eq!(enter(&mut app, "/api/sign-in", "ada", "other").status(), 401);
    assert_eq!(enter(&mut app, "/api/sign-in", "ada", "secret").status(), 200);
}
