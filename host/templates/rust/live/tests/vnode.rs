use guest_sdk::testing::TestVnode;

use {{crate}}::{Wall, Walls};

#[test]
fn the_newest_post_comes_first() {
    let mut app = TestVnode::<Walls>::new();
    let wall = Wall("main".into());
    assert_eq!(app.run(wall.say("hello")).unwrap(), 1);
    assert_eq!(app.run(wall.say("again")).unwrap(), 2);
    assert_eq!(app.run(wall.say("")).unwrap_err().code(), "INVALID");
    assert_eq!(app.run(wall.latest()).unwrap(), ["again", "hello"]);
}
