//! All accounts. They share one entity, so that its unique indexes decide who gets a name or an
//! email address. Reading articles never touches it.

use guest_sdk::app::prelude::*;
use serde::{Deserialize, Deserializer, Serialize};

use super::author::Profile;
use super::{Author, UserId, check, check_length, me};

#[derive(Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) id: UserId,
    pub(crate) email: String,
    pub(crate) password_hash: String,
    pub(crate) profile: Profile,
}

const BY_USERNAME: Index<Account, String> =
    Index::unique("username", |account| account.profile.username.to_lowercase());
const BY_EMAIL: Index<Account, String> =
    Index::unique("email", |account| account.email.to_lowercase());

impl Record for Account {
    const TABLE: &'static str = "accounts";
    const INDEXES: &'static [&'static dyn AnyIndex<Self>] = &[&BY_USERNAME, &BY_EMAIL];
    type Key = UserId;

    fn key(&self) -> UserId {
        self.id
    }
}

/// A change of an account. A missing field stays as it is, and `null` clears the bio or the image.
#[derive(Deserialize)]
pub(crate) struct Change {
    username: Option<String>,
    email: Option<String>,
    #[serde(default, deserialize_with = "present")]
    bio: Option<Option<String>>,
    #[serde(default, deserialize_with = "present")]
    image: Option<Option<String>>,
}

fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<String>>, D::Error> {
    Deserialize::deserialize(field).map(Some)
}

entity! {
    #[key = "accounts"]
    pub(crate) struct Accounts;

    impl Accounts {
        /// The id for a new account
        #[read(internal)]
        fn next_user_id(&self) -> Result<UserId> {
            Ok(self.table::<Account>()?.count()? + 1)
        }

        /// Store an account
        #[write(internal)]
        fn set_account(&self, account: Account) -> Result<()> {
            self.table()?.put(&account).map(drop)
        }

        /// The signed-in user's account
        #[read(internal)]
        fn own_account(&self) -> Result<Account> {
            let account = self.table()?.get(&me()?)?;
            account.ok_or_else(|| Error::unauthorized("the account does not exist"))
        }

        /// The account with an email address
        #[read(internal)]
        fn account_by_email(&self, email: String) -> Result<Option<Account>> {
            check("email", &email, 254)?;
            // An account from before addresses were trimmed may still have its spaces.
            let find = |email: &str| self.table()?.find(&BY_EMAIL, &email.to_lowercase());
            find(&email)?.map_or_else(|| find(email.trim()), |account| Ok(Some(account)))
        }

        /// The id of the user with a name
        #[read(internal)]
        fn user_id(&self, username: String) -> Result<Option<UserId>> {
            check_length("username", &username, 254)?;
            let account = self.table()?.find(&BY_USERNAME, &username.to_lowercase())?;
            Ok(account.map(|account| account.id))
        }
    }
}

impl Account {
    pub(crate) async fn open(username: String, email: String, hash: String) -> Result<Account> {
        let profile = Profile { username, ..Profile::default() };
        let id = Accounts.next_user_id().await?;
        Account { id, email, password_hash: hash, profile }.save().await
    }

    pub(crate) async fn change(mut self, change: Change, hash: Option<String>) -> Result<Account> {
        self.profile.username = change.username.unwrap_or(self.profile.username);
        self.profile.bio = change.bio.unwrap_or(self.profile.bio);
        self.profile.image = change.image.unwrap_or(self.profile.image);
        self.email = change.email.unwrap_or(self.email);
        self.password_hash = hash.unwrap_or(self.password_hash);
        self.save().await
    }

    /// Commits only if the accounts are as the route has read them.
    async fn save(mut self) -> Result<Account> {
        // A phone's keyboard adds a space, which must not make a second account.
        self.email = self.email.trim().to_owned();
        self.profile.username = Vec::from_iter(self.profile.username.split_whitespace()).join(" ");
        let Profile { username, bio, image, .. } = &self.profile;
        check("username", username, 64)?;
        // The name is part of its profile's URL.
        let is_relative = username.split(['/', '\\']).any(|part| matches!(part, "." | ".."));
        if is_relative || username.contains(char::is_control) {
            return Err(Error::invalid("username is invalid"));
        }
        check("email", &self.email, 254)?;
        check_length("bio", bio.as_deref().unwrap_or_default(), 2000)?;
        check_length("image", image.as_deref().unwrap_or_default(), 2000)?;
        if !self.email.contains('@') || self.email.contains(char::is_control) {
            return Err(Error::invalid("email is invalid"));
        }
        atomic((Accounts.set_account(&self), Author(self.id).set_profile(&self.profile))).await?;
        Ok(self)
    }
}
