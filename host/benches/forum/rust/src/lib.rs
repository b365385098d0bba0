//! A small forum; see ../../typescript.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use guest_sdk::app::prelude::*;
use serde::{Deserialize, Serialize};

app! {
    /// The forum.
    pub struct Forum as "forum" = App::new()
        .entities(&[Board::COMMANDS, Author::COMMANDS])
        .indexes(indexes![Post, Profile])
        .command_routes(&[
            CommandRoute::new("GET", "/boards/{board}/posts/{id}", "GET_POST").for_anyone(),
            CommandRoute::new("POST", "/boards/{board}/posts", "ADD_POST").for_anyone(),
            CommandRoute::new("GET", "/authors/{id}/credits", "CREDITS").for_anyone(),
        ])
        .routes(routes![
            GET "/hello" => hello for anyone,
            GET "/boards/{board}/posts" => list for anyone,
            GET "/boards/{board}/page" => page for anyone,
            POST "/transfers" => transfer for anyone,
            POST "/authors" => register for anyone,
        ]);
}

#[derive(Serialize, Deserialize)]
struct Post<A = u64> {
    id: u64,
    author: A,
    title: String,
    body: String,
}

#[derive(Serialize, Deserialize)]
struct Profile {
    id: u64,
    name: String,
    bio: String,
}

#[derive(Deserialize)]
struct Transfer {
    from: u64,
    to: u64,
    amount: std::num::NonZeroU32,
}

record!(Post in "posts", u64, |post| post.id);
record!(Profile in "profile", (), |_profile| ());

/// An object with one member.
type Named<T> = BTreeMap<String, T>;

fn named<T>(name: &str, value: T) -> Named<T> {
    [(name.to_owned(), value)].into()
}

fn found<T>(value: Option<T>) -> Result<T> {
    value.ok_or_else(|| Error::not_found("there is no such record"))
}

entity! {
    #[key = "board:"]
    struct Board(String);

    impl Board {
        /// One post
        #[read(internal)]
        fn get_post(&self, id: u64) -> Result<Post> {
            found(self.table::<Post>()?.get(&id)?)
        }

        /// Add a post
        #[write(internal)]
        fn add_post(&self, author: u64, title: String, body: String) -> Result<Named<u64>> {
            if !(1..=200).contains(&title.len()) || !(1..=10_000).contains(&body.len()) {
                return Err(Error::invalid("the title or the body is empty or too long"));
            }
            let posts = self.table::<Post>()?;
            let id = posts.count()? + 1;
            posts.insert(&Post { id, author, title, body })?;
            Ok(named("id", id))
        }
    }
}

entity! {
    #[key = "author:"]
    struct Author(u64);

    impl Author {
        /// Store the profile, and grant the first credits
        #[write(internal)]
        fn register(&self, profile: Profile) -> Result<()> {
            self.table()?.insert(&profile)?;
            store::put(self.key(), "1000000")
        }

        /// The credits
        #[read(internal)]
        fn credits(&self) -> Result<Named<i64>> {
            Ok(named("credits", store::get_int(self.key())?))
        }

        /// Add or remove credits, and return what is left
        #[write(internal)]
        fn adjust(&self, change: i64) -> Result<i64> {
            let left = store::get_int(self.key())?.saturating_add(change);
            if left < 0 {
                return Err(Error::conflict("too few credits"));
            }
            store::put(self.key(), left.to_string())?;
            Ok(left)
        }
    }
}

fn newest(request: &Request, limit: u32) -> Result<Pending<Vec<Post>>> {
    let posts = Board(request.param("board")?).reader::<Post>();
    Ok(posts.all().reverse().limit(limit).rows())
}

async fn hello(_: Request) -> Result<Response> {
    Response::json(&named("hello", "world"))
}

async fn list(request: Request) -> Result<Response> {
    let posts = newest(&request, 50)?.await?;
    let ids = BTreeSet::from_iter(posts.iter().map(|post| post.author));
    let reads = ids
        .iter()
        .map(|id| Author(*id).reader::<Profile>().get(&()));
    let by_id = BTreeMap::from_iter(ids.iter().zip(join_all(reads).await?));
    let listed = posts.into_iter().map(|post| Post {
        id: post.id,
        author: by_id.get(&post.author),
        title: post.title,
        body: post.body,
    });
    Response::json(&Vec::from_iter(listed))
}

async fn page(request: Request) -> Result<Response> {
    let mut page = String::from("<!doctype html><title>Posts</title><table>");
    for post in newest(&request, 200)?.await? {
        _ = write!(page, "<tr><td>{}", post.id);
        for text in [post.title, post.body] {
            page.push_str("</td><td>");
            push_escaped(&mut page, &text);
        }
        page.push_str("</td></tr>");
    }
    Ok(Response::new("text/html; charset=utf-8", page + "</table>"))
}

fn push_escaped(page: &mut String, text: &str) {
    for letter in text.chars() {
        match letter {
            '&' => page.push_str("&amp;"),
            '<' => page.push_str("&lt;"),
            '>' => page.push_str("&gt;"),
            '"' => page.push_str("&quot;"),
            _ => page.push(letter),
        }
    }
}

async fn transfer(request: Request) -> Result<Response> {
    let Transfer { from, to, amount } = request.json()?;
    let amount = i64::from(amount.get());
    let (left, _) = atomic((Author(from).adjust(-amount), Author(to).adjust(amount))).await?;
    Response::json(&named("left", left))
}

async fn register(request: Request) -> Result<Response> {
    let profile: Profile = request.json()?;
    let id = profile.id;
    Author(id).register(profile).await?;
    Response::json(&named("id", id))
}
