//! Issues in projects, with an index inside each project and one across them.

use guest_sdk::app::prelude::*;
use serde::{Deserialize, Serialize};

const IS_OLD: bool = matches!(env!("CARGO_PKG_NAME").as_bytes(), b"tracker_old");

#[derive(Serialize, Deserialize)]
struct Issue {
    id: u64,
    owner: String,
}

const BY_OWNER: Index<Issue, String> = Index::counted("owner", |issue| issue.owner.clone());
const ASSIGNED: SharedIndex<Issue, (Option<String>, u64)> = SharedIndex::new("assigned", |issue| {
    (
        Some(issue.owner.clone()).filter(|owner| owner != "nobody"),
        issue.id,
    )
});

impl Record for Issue {
    const TABLE: &'static str = "issues";
    const INDEXES: &'static [&'static dyn AnyIndex<Issue>] =
        if IS_OLD { &[] } else { &[&BY_OWNER] };
    const SHARED: &'static [&'static dyn AnySharedIndex<Issue>] =
        if IS_OLD { &[] } else { &[&ASSIGNED] };
    type Key = u64;

    fn key(&self) -> u64 {
        self.id
    }
}

entity! {
    #[key = "project:"]
    struct Project(String);

    impl Project {
        /// Store the issues from one id to another
        #[write]
        fn file(&self, first: u64, last: u64, owner: String) -> Result<()> {
            let issues = self.table()?;
            (first..=last).try_for_each(|id| issues.put(&Issue { id, owner: owner.clone() }).map(drop))
        }

        /// Delete an issue
        #[write]
        fn close(&self, id: u64) -> Result<()> {
            self.table::<Issue>()?.delete(&id).map(drop)
        }

        /// Count an owner's issues
        #[read]
        fn owned(&self, owner: String) -> Result<u64> {
            self.table()?.count_of(&BY_OWNER, &owner)
        }

        /// Add to the budget
        #[write]
        fn fund(&self, amount: i64) -> Result<i64> {
            if self.0 == "frozen" {
                return Err(Error::forbidden("it is frozen"));
            }
            let budget = store::get_int(self.key())? + amount;
            store::put(self.key(), budget.to_string()).map(|()| budget)
        }

        /// Take the budget away
        #[write(internal)]
        fn defund(&self) -> Result<bool> {
            store::delete(self.key())
        }
    }
}

procedures! {
    const PROCEDURES;

    /// An owner's issues in all projects
    #[procedure(anonymous)]
    async fn assigned(owner: String) -> Result<String> {
        let (mut all, mut next) = (Vec::new(), None);
        loop {
            let page = ASSIGNED.of(&owner).after(next).limit(2).page().await?;
            all.extend(page.rows.iter().map(|one| format!("{}#{}", one.entity, one.record.id)));
            next = page.next;
            if next.is_none() {
                return Ok(all.join(" "));
            }
        }
    }

    /// Give an issue to an owner, and list the owner's issues
    #[procedure]
    async fn assign(project: String, id: u64, owner: String) -> Result<String> {
        let project = Project(project);
        project.file(id, id, &owner).await?;
        while !project.indexed().await? {}
        assigned(owner).await
    }

    /// Create two projects in one transaction, and count all projects and the owner's issues
    #[procedure]
    async fn found(owner: String) -> Result<(usize, u64)> {
        let both = [1, 2].map(|nth| Project(format!("{owner}{nth}")));
        atomic((both[0].file(1, 1, &owner), both[1].file(1, 1, &owner))).await?;
        let indexed = async {
            while join_all(both.iter().map(Project::indexed)).await?.contains(&false) {}
            Ok(ASSIGNED.of(&owner).page().await?.count)
        };
        join(projects(), indexed).await
    }

    /// Count the projects
    #[procedure(anonymous)]
    async fn projects() -> Result<usize> {
        let (mut count, mut next) = (0, None);
        loop {
            let page = Project::list(next, 50).await?;
            (count, next) = (count + page.rows.len(), page.next);
            if next.is_none() {
                return Ok(count);
            }
        }
    }

    /// Start a job that takes all budgets away
    #[procedure]
    async fn defund_all() -> Result<String> {
        Ok(job::start("project:", Project(String::new()).defund()).await?.id)
    }
}

const PLAIN: App = App::new().entities(&[Project::COMMANDS]).procedures(&[PROCEDURES]);

app! {
    /// The service.
    pub struct Tracker as "tracker" = if IS_OLD { PLAIN } else { PLAIN.indexes(indexes![Issue]) };
}
