//! Private notes, with sign-in.

use std::time::Duration;

use guest_sdk::app::prelude::*;
use serde::{Deserialize, Serialize};

const SIGNED_IN_FOR: Duration = Duration::from_secs(24 * 3600);

app! {
    pub struct Notes as "{{name}}" = App::new()
        .entities(&[User::COMMANDS])
        .routes(routes![
            POST "/api/sign-up" => sign_up for anyone,
            POST "/api/sign-in" => sign_in for anyone,
            GET "/api/notes" => list_notes,
            POST "/api/notes" => add_note,
        ])
        .files(&[
            ("/index.html", include_bytes!("../static/index.html")),
            ("/app.js", include_bytes!("../static/app.js")),
        ]);
}

#[derive(Serialize, Deserialize)]
struct Account {
    password_hash: String,
}

#[derive(Serialize, Deserialize)]
struct Note {
    id: u64,
    text: String,
}

record!(Account in "account", (), |_account| ());
record!(Note in "notes", u64, |note| note.id);

entity! {
    /// One user's data. Its commands run one at a time, and each is a transaction.
    #[key = "user:"]
    struct User(String);

    impl User {
        /// Open the account
        #[write(internal)]
        fn open(&self, password_hash: String) -> Result<()> {
            match self.table()?.put(&Account { password_hash })? {
                None => Ok(()),
                Some(_) => Err(Error::conflict("this name is taken")),
            }
        }

        /// The hash of the password, if the account exists
        #[read(internal)]
        fn password_hash(&self) -> Result<Option<String>> {
            Ok(self.table::<Account>()?.get(&())?.map(|account| account.password_hash))
        }

        /// Add a note
        #[write(internal)]
        fn add_note(&self, text: String) -> Result<Note> {
            let notes = self.table::<Note>()?;
            let last = notes.all().reverse().first()?;
            let note = Note { id: last.map_or(1, |last| last.id + 1), text };
            notes.insert(&note)?;
            Ok(note)
        }

        /// The latest notes
        #[read(internal)]
        fn notes(&self) -> Result<Vec<Note>> {
            self.table()?.all().reverse().limit(100).rows()
        }
    }
}

#[derive(Deserialize)]
struct Credentials {
    name: String,
    password: String,
}

impl Credentials {
    fn of(request: &Request) -> Result<Credentials> {
        let this: Credentials = request.json()?;
        match (1..=32).contains(&this.name.len()) && this.name.chars().all(char::is_alphanumeric) {
            true => Ok(this),
            false => Err(Error::invalid("a name has 1 to 32 letters or digits")),
        }
    }
}

async fn sign_up(request: Request) -> Result<Response> {
    let Credentials { name, password } = Credentials::of(&request)?;
    let hash = identity::hash_password(password).await?;
    User(name.clone()).open(hash).await?;
    Response::json(&identity::sign_token(name, SIGNED_IN_FOR).await?)
}

async fn sign_in(request: Request) -> Result<Response> {
    let Credentials { name, password } = Credentials::of(&request)?;
    let hash = User(name.clone()).password_hash().await?;
    if !identity::verify_password(password, hash.as_deref()).await? {
        return Err(Error::unauthorized("the name or the password is wrong"));
    }
    Response::json(&identity::sign_token(name, SIGNED_IN_FOR).await?)
}

/// The user whose token came with the request. The host has verified it.
fn me() -> Result<User> {
    Ok(User(identity::user()?.id()))
}

async fn list_notes(_: Request) -> Result<Response> {
    Response::json(&me()?.notes().await?)
}

async fn add_note(request: Request) -> Result<Response> {
    let text: String = request.json()?;
    if !(1..=1000).contains(&text.len()) {
        return Err(Error::invalid("a note has 1 to 1000 bytes"));
    }
    Ok(Response::json(&me()?.add_note(text).await?)?.with_status(201))
}
