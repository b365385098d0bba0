//! Everything that belongs to one user: the profile, who follows whom, and the articles with their
//! comments and favorites. One command can therefore read an article as its viewer sees it.

mod records;
pub(crate) mod views;

use guest_sdk::app::prelude::*;
use serde::{Deserialize, Serialize};

pub(crate) use self::records::{Article, Comment, Profile, Slug};
use self::records::{Body, Favorite, Followed, Follower, Sequence};
use self::views::{ArticleView, ProfileView};
use super::list::Entry;
use super::{Tags, UserId, check, favorites_of, me, old_lists, set_member, viewer};

/// A feed asks every followed author, so their number is limited.
const FOLLOWED_MAX: u64 = 1000;
const TAGS_MAX: usize = 16;
/// The most comments that an article shows.
const COMMENTS_SHOWN: u32 = 500;
/// How many comments and favorites of a deleted article one command removes.
const SWEPT_AT_ONCE: u32 = 200;

/// The text of an article. In a change, a missing field stays as it is.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Draft {
    title: Option<String>,
    description: Option<String>,
    body: Option<String>,
    tag_list: Option<Vec<String>>,
}

entity! {
    #[key = "author:"]
    pub(crate) struct Author(pub(crate) UserId);

    impl Author {
        /// Store a copy of the account's profile
        #[write(internal)]
        fn set_profile(&self, profile: Profile) -> Result<()> {
            self.table()?.put(&profile).map(drop)
        }

        /// The profile, as the viewer sees it
        #[read(internal)]
        fn profile(&self) -> Result<ProfileView> {
            self.view_profile(viewer()?)
        }

        /// Follow an author, or stop following
        #[write(internal)]
        fn set_followed(&self, author: UserId, follows: bool) -> Result<()> {
            self.require_owner()?;
            set_member(self, &Followed(author), follows)?;
            if self.table::<Followed>()?.count()? > FOLLOWED_MAX {
                return Err(Error::invalid(format!("you can follow {FOLLOWED_MAX} authors")));
            }
            Ok(())
        }

        /// Store a copy of whether a user follows this author
        #[write(internal)]
        fn set_follower(&self, user: UserId, follows: bool) -> Result<()> {
            set_member(self, &Follower(user), follows).map(drop)
        }

        /// The authors whom this user follows
        #[read(internal)]
        fn followed(&self) -> Result<Vec<UserId>> {
            let followed = self.table::<Followed>()?.all().rows()?;
            Ok(followed.into_iter().map(|Followed(author)| author).collect())
        }

        /// Publish an article
        #[write(internal)]
        fn add_article(&self, draft: Draft) -> Result<ArticleView> {
            self.require_owner()?;
            check("body", draft.body.as_deref().unwrap_or_default(), usize::MAX)?;
            let (author, id, created_ms) = (self.0, self.next_id()?, context::now_ms());
            self.save(Article { author, id, created_ms, ..Article::default() }, draft)
        }

        /// Change an article
        #[write(internal)]
        fn edit_article(&self, slug: Slug, draft: Draft) -> Result<ArticleView> {
            let article = self.find(&slug)?;
            self.require_owner()?;
            self.save(article, draft)
        }

        /// Delete an article
        #[write(internal)]
        fn delete_article(&self, slug: Slug) -> Result<()> {
            let article = self.find(&slug)?;
            self.require_owner()?;
            self.table::<Article>()?.delete(&article.id)?;
            self.table::<Body>()?.delete(&article.id)?;
            old_lists::update(Some(&article), None)?;
            article.tags.iter().try_for_each(|tag| Tags.count_tag(tag, -1).send())?;
            self.sweep(article).send()
        }

        /// Remove some of the comments and favorites of a deleted article, and repeat
        #[write(internal)]
        fn sweep(&self, article: Article) -> Result<()> {
            let (comments, favorites) = (self.table::<Comment>()?, self.table::<Favorite>()?);
            let mut has_more = false;
            for comment in comments.all().equal(article.id).limit(SWEPT_AT_ONCE).rows()? {
                has_more |= comments.delete(&comment.key())?.is_some();
            }
            for favorite in favorites.all().equal(article.id).limit(SWEPT_AT_ONCE).rows()? {
                has_more |= favorites.delete(&favorite.key())?.is_some();
                favorites_of(favorite.user).set_entry(article.entry(), false).send()?;
            }
            if has_more { self.sweep(article).send() } else { Ok(()) }
        }

        /// An article, as the viewer sees it
        #[read(internal)]
        fn article(&self, slug: Slug) -> Result<ArticleView> {
            self.view_whole(self.find(&slug)?)
        }

        /// An article's place in lists
        #[read(internal)]
        fn entry(&self, slug: Slug) -> Result<Entry> {
            Ok(self.find(&slug)?.entry())
        }

        /// Articles without their bodies; null for one that was deleted
        #[read(internal)]
        fn previews(&self, ids: Vec<u64>) -> Result<Vec<Option<ArticleView>>> {
            let (articles, viewer) = (self.table::<Article>()?, viewer()?);
            let author = self.view_profile(viewer)?;
            let preview = |article| self.view(article, author.clone(), viewer);
            ids.iter().map(|id| articles.get(id)?.map(preview).transpose()).collect()
        }

        /// Add an article to the signed-in user's favorites, or take it out
        #[write(internal)]
        fn set_favorite(&self, slug: Slug, likes: bool) -> Result<ArticleView> {
            let mut article = self.find(&slug)?;
            let liked = set_member(self, &Favorite { article: article.id, user: me()? }, likes)?;
            article.favorites = article.favorites + u64::from(likes) - u64::from(liked);
            self.table()?.put(&article)?;
            self.view_whole(article)
        }

        /// Comment on an article
        #[write(internal)]
        fn add_comment(&self, slug: Slug, body: String) -> Result<Comment> {
            let (article, user) = (self.find(&slug)?.id, me()?);
            check("body", &body, 4000)?;
            let (id, created_ms) = (self.next_id()?, context::now_ms());
            let comment = Comment { article, id, user, body, created_ms };
            self.table()?.put(&comment)?;
            Ok(comment)
        }

        /// The comments of an article, newest first
        #[read(internal)]
        fn comments(&self, slug: Slug) -> Result<Vec<Comment>> {
            self.table()?.all().equal(self.find(&slug)?.id).reverse().limit(COMMENTS_SHOWN).rows()
        }

        /// Delete one of the signed-in user's comments
        #[write(internal)]
        fn delete_comment(&self, slug: Slug, id: u64) -> Result<()> {
            // An error undoes the deletion, because a command is a transaction.
            match self.table::<Comment>()?.delete(&(self.find(&slug)?.id, id))? {
                None => Err(Error::not_found("no such comment")),
                Some(comment) if comment.user == me()? => Ok(()),
                Some(_) => Err(Error::forbidden("this is not your comment")),
            }
        }
    }
}

impl Author {
    fn require_owner(&self) -> Result<()> {
        match me()? == self.0 {
            true => Ok(()),
            false => Err(Error::forbidden("this belongs to another user")),
        }
    }

    fn find(&self, slug: &Slug) -> Result<Article> {
        let article = self.table::<Article>()?.get(&slug.id)?;
        article
            .filter(|article| article.slug() == *slug)
            .ok_or_else(|| Error::not_found("no such article"))
    }

    /// An id for an article or a comment, which is never used again.
    fn next_id(&self) -> Result<u64> {
        let sequence = self.table::<Sequence>()?;
        let id = sequence.get(&())?.map_or(1, |Sequence(last)| last + 1);
        sequence.put(&Sequence(id))?;
        Ok(id)
    }

    fn save(&self, mut article: Article, draft: Draft) -> Result<ArticleView> {
        article.title = draft.title.unwrap_or(article.title);
        article.description = draft.description.unwrap_or(article.description);
        article.tags = draft.tag_list.map_or(article.tags, FromIterator::from_iter);
        article.updated_ms = context::now_ms().max(article.updated_ms + 1);
        check("title", &article.title, 500)?;
        check("description", &article.description, 2000)?;
        article.tags.iter().try_for_each(|tag| check("a tag", tag, 64))?;
        if article.tags.len() > TAGS_MAX {
            return Err(Error::invalid(format!("an article can have {TAGS_MAX} tags")));
        }
        if let Some(text) = draft.body {
            check("body", &text, 256 << 10)?;
            self.table()?.put(&Body { article: article.id, text })?;
        }
        let before = self.table()?.put(&article)?;
        old_lists::update(before.as_ref(), Some(&article))?;
        let before = before.unwrap_or_default();
        for tag in before.tags.symmetric_difference(&article.tags) {
            Tags.count_tag(tag, if before.tags.contains(tag) { -1 } else { 1 }).send()?;
        }
        self.view_whole(article)
    }
}
