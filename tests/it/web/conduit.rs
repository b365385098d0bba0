//! The conduit example on a cluster, and its page in Chromium. Its own tests cover each route.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use serde_json::json;
use tests::site::{Response, Site};
use tests::{Cluster, Starter, arg, eventually, guest};

use super::{host, persist};
use crate::dashboard::{scenario_at, succeeds};
use crate::strong::{await_in_sync, in_memory};

fn register(site: &Site, username: &str, email: &str) -> Response {
    let user = json!({"user": {"username": username, "email": email, "password": "a password"}});
    site.send("POST /api/users", &user.to_string())
}

fn token_of(response: &Response) -> String {
    assert_eq!(response.status, 201, "{response:?}");
    response.json()["user"]["token"]
        .as_str()
        .unwrap()
        .to_owned()
}

fn three_nodes() -> Cluster {
    let cluster = Cluster::of(3, &["--vnode", arg(&guest("conduit")), "--ring-size", "16"]);
    cluster.seated();
    await_in_sync(&cluster);
    cluster
}

#[test]
fn concurrent_sign_ups_on_all_nodes_get_a_name_or_an_email_once() {
    let cluster = three_nodes();
    let sites = Vec::from_iter(cluster.nodes().map(Site::of));
    let attempt = |nth: usize| match nth % 2 {
        0 => register(
            &sites[nth % 3],
            ["ada", "ADA"][nth / 2 % 2],
            &format!("{nth}@example.com"),
        ),
        _ => register(&sites[nth % 3], &format!("user{nth}"), "Bob@example.com"),
    };
    let responses = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..24).map(|nth| scope.spawn(move || attempt(nth))));
        Vec::from_iter(threads.into_iter().map(|thread| thread.join().unwrap()))
    });
    let (created, refused): (Vec<_>, Vec<_>) = responses.iter().partition(|one| one.status == 201);
    assert!(
        created.len() == 2 && refused.iter().all(|one| one.status == 422),
        "{responses:?}"
    );
    for site in &sites {
        assert_eq!(
            site.signed_in(&token_of(created[0]))
                .get("/api/user")
                .status,
            200
        );
    }
}

#[test]
fn a_repeated_sign_up_with_an_idempotency_key_gets_its_first_answer() {
    let node =
        Starter::new(&[&["--vnode", arg(&guest("conduit"))], &in_memory()[..]].concat()).start();
    let site = Site::of(&node).with("idempotency-key", "k");
    let [first, second] = [(); 2].map(|()| register(&site, "ada", "ada@example.com"));
    assert_eq!((first.status, &first.text), (201, &second.text));
}

#[test]
fn a_change_of_password_signs_the_user_out_everywhere_else() {
    let node = Starter::three(&[&["--vnode", arg(&guest("conduit"))], &in_memory()[..]].concat());
    let node = node.start();
    let site = Site::of(&node);
    let old = site.signed_in(&token_of(&register(&site, "ada", "ada@example.com")));
    let change = json!({"user": {"password": "another password"}}).to_string();
    let changed = old.send("PUT /api/user", &change).json();
    let new = site.signed_in(changed["user"]["token"].as_str().unwrap());
    assert_eq!(old.send("PUT /api/user", &change).status, 401);
    assert_eq!(new.get("/api/user").status, 200);
}

#[test]
fn no_article_or_comment_is_lost_or_doubled_through_a_kill_and_a_rollout() {
    let mut cluster = three_nodes();
    let sites = Vec::from_iter(cluster.nodes().map(Site::of));
    let (is_over, written) = (AtomicBool::new(false), [(); 3].map(|()| AtomicU64::new(0)));
    let write = |nth: usize| {
        let token = token_of(&register(
            &sites[0],
            &format!("user{nth}"),
            &format!("{nth}@example.com"),
        ));
        let mut sites = Vec::from_iter(sites.iter().map(|site| site.signed_in(&token)));
        sites.rotate_left(nth);
        let mut slugs = Vec::new();
        while !is_over.load(Relaxed) {
            let key = slugs.len();
            let draft = json!({"article": {"title": "A", "description": "B", "body": "C", "tagList": ["all"]}});
            let article = persist(
                &sites,
                &format!("article {key}"),
                "POST /api/articles",
                &draft,
            );
            let slug = article["article"]["slug"].as_str().unwrap().to_owned();
            let (comment, body) = (
                format!("POST /api/articles/{slug}/comments"),
                json!({"comment": {"body": "D"}}),
            );
            persist(&sites, &format!("comment {key}"), &comment, &body);
            slugs.push(slug);
            written[nth].fetch_add(1, Relaxed);
        }
        slugs
    };
    let slugs = std::thread::scope(|scope| {
        let writers = Vec::from_iter((0..3).map(|nth| scope.spawn(move || write(nth))));
        let progress = || {
            for (count, writer) in written.iter().zip(&writers) {
                let before = count.load(Relaxed);
                eventually("more articles", || {
                    (count.load(Relaxed) > before + 3 || writer.is_finished()).then_some(())
                });
            }
        };
        progress();
        cluster.kill(2);
        progress();
        cluster.restart(2);
        await_in_sync(&cluster);
        let page = cluster.folder().join("page");
        std::fs::create_dir(&page)
            .and_then(|()| std::fs::write(page.join("new.txt"), "new"))
            .unwrap();
        let (file, page) = (guest("conduit"), arg(&page));
        host(
            cluster.node(1),
            &format!(
                "guest upgrade {} --static {page} --service conduit --soak 200ms --wait",
                arg(&file)
            ),
        );
        progress();
        is_over.store(true, Relaxed);
        Vec::from_iter(
            writers
                .into_iter()
                .flat_map(|writer| writer.join().unwrap()),
        )
    });

    let site = Site::of(cluster.node(2));
    assert_eq!(
        cluster
            .node(1)
            .json("/v1/services/conduit/rollouts/current")["state"],
        "done"
    );
    assert_eq!(site.get("/new.txt").text, "new");
    for list in ["/api/articles", "/api/articles?tag=all"] {
        eventually(list, || {
            (site.get(list).json()["articlesCount"] == slugs.len()).then_some(())
        });
    }
    for slug in &slugs {
        let comments = site.get(&format!("/api/articles/{slug}/comments")).json();
        assert_eq!(
            comments["comments"].as_array().map(Vec::len),
            Some(1),
            "{slug}"
        );
    }
}

/// tests/upgrade/record-conduit.sh recorded the rows, and the answers that eve got.
#[test]
fn the_rows_of_release_0_1_2_give_the_same_answers_and_can_be_changed() {
    let node =
        Starter::new(&[&["--vnode", arg(&guest("conduit"))], &in_memory()[..]].concat()).start();
    let folder = tests::root().join("tests/upgrade/conduit-0.1.2");
    host(&node, "service set conduit --set old_lists=true");
    // The index cannot be filled meanwhile.
    host(&node, "effects pause conduit");
    node.must(&["import", arg(&folder.join("export.jsonl"))]);
    let site = Site::of(&node);
    let [ada, eve] = ["ada@example.com", "eve@example.com"].map(|email| {
        let user = json!({"user": {"email": email, "password": "a password"}});
        let answer = site.send("POST /api/users/login", &user.to_string()).json();
        site.signed_in(answer["user"]["token"].as_str().unwrap())
    });
    assert_eq!(eve.get("/api/articles").json()["articlesCount"], 3);
    host(&node, "effects resume conduit");
    host(&node, "service set conduit --unset old_lists");
    for line in std::fs::read_to_string(folder.join("answers.txt"))
        .unwrap()
        .lines()
    {
        let (path, recorded) = line.split_once(' ').unwrap();
        let answer = eventually("the index", || {
            Some(eve.get(path)).filter(|one| one.status != 503)
        });
        assert_eq!(answer.text, recorded, "{path}");
    }
    host(&node, "service set conduit --set old_lists=true");
    assert_eq!(register(&site, "bob", "new@example.com").status, 422);
    for (user, request, list, count) in [
        (
            &eve,
            "DELETE /api/articles/two-2-1/favorite",
            "?favorited=eve",
            1,
        ),
        (&ada, "DELETE /api/articles/one-1-1", "?tag=sun", 1),
        (&eve, "DELETE /api/profiles/ada/follow", "/feed", 0),
    ] {
        assert!(user.send(request, "").status < 300, "{request}");
        assert_eq!(
            eve.get(&format!("/api/articles{list}")).json()["articlesCount"],
            count
        );
    }
    let draft = json!({"article": {"title": "t", "description": "d", "body": "b"}});
    assert_eq!(
        eve.send("POST /api/articles", &draft.to_string()).status,
        201
    );
    let query = "SELECT group_concat(entity, ' ') FROM (SELECT entity FROM entries ORDER BY 1)";
    let lists = "list:all list:all list:all list:author/1 list:author/2 list:author/3 list:tag/sun";
    eventually("the lists that a rollback needs", || {
        node.must(&["--format", "json", "sql", "conduit", query])
            .find(&format!("{lists:?}"))
    });
}

#[test]
fn the_page_signs_up_publishes_and_shows_markup_as_text() {
    let node =
        Starter::new(&[&["--vnode", arg(&guest("conduit"))], &in_memory()[..]].concat()).start();
    if let Some(mut command) = scenario_at("conduit", &Site::of(&node).url) {
        succeeds(&mut command);
    }
}
