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
#[derive(Serialize, Deserialize)]
pub(crate) struct Change {
    username: Option<String>,
    email: Option<String>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    bio: Option<Option<String>>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    image: Option<Option<String>>,
}

fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<String>>, D::Error> {
    Deserialize::deserialize(field).map(Some)
}

entity! {
    #[key = "accounts"]
    pub(crate) struct Accounts;

    impl Accounts {
        /// Open an account
        #[write(internal)]
        fn register(&self, username: String, email: String, hash: String) -> Result<Account> {
            let id = self.table::<Account>()?.count()? + 1;
            let profile = Profile { username, ..Profile::default() };
            self.save(Account { id, email, password_hash: hash, profile })
        }

        /// Change the signed-in user's account
        #[write(internal)]
        fn change_account(&self, change: Change, hash: Option<String>) -> Result<Account> {
            let mut account = self.own()?;
            let profile = &mut account.profile;
            profile.username = change.username.unwrap_or(profile.username.clone());
            profile.bio = change.bio.unwrap_or(profile.bio.take());
            profile.image = change.image.unwrap_or(profile.image.take());
            account.email = change.email.unwrap_or(account.email);
            account.password_hash = hash.unwrap_or(account.password_hash);
            self.save(account)
        }

        /// The signed-in user's account
        #[read(internal)]
        fn own_account(&self) -> Result<Account> {
            self.own()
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

impl Accounts {
    fn own(&self) -> Result<Account> {
        self.table()?.get(&me()?)?.ok_or_else(|| Error::unauthorized("the account does not exist"))
    }

    fn save(&self, mut account: Account) -> Result<Account> {
        // A phone's keyboard adds a space, which must not make a second account.
        account.email = account.email.trim().to_owned();
        account.profile.username =
            Vec::from_iter(account.profile.username.split_whitespace()).join(" ");
        let Profile { username, bio, image, .. } = &account.profile;
        check("username", username, 64)?;
        // The name is part of its profile's URL.
        let is_relative = username.split(['/', '\\']).any(|part| matches!(part, "." | ".."));
        if is_relative || username.contains(char::is_control) {
            return Err(Error::invalid("username is invalid"));
        }
        check("email", &account.email, 254)?;
        check_length("bio", bio.as_deref().unwrap_or_default(), 2000)?;
        check_length("image", image.as_deref().unwrap_or_default(), 2000)?;
        if !account.email.contains('@') || account.email.contains(char::is_control) {
            return Err(Error::invalid("email is invalid"));
        }
        account.profile.revision += 1;
        self.table()?.put(&account)?;
        Author(account.id).set_profile(&account.profile).send()?;
        Ok(account)
    }
}

impl Account {
    /// Waits until the user's articles show the current profile.
    pub(crate) fn await_profile(&self) -> Pending<()> {
        Author(self.id).await_profile(self.profile.revision)
    }
}
