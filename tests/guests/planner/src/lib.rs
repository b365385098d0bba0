//! Tasks in lists. The feature `other` adds a field, an argument, an index and a table. It also has
//! two faults, which the titles `wrong` and `trap` bring out.

use guest_sdk::app::prelude::*;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const IS_NEW: bool = cfg!(feature = "other");

#[derive(Serialize, Deserialize, JsonSchema)]
struct Task {
    id: u64,
    title: String,
    #[cfg(feature = "other")]
    #[serde(default)]
    owner: String,
}

impl Task {
    /// A task that the calling user owns.
    fn new(id: u64, title: String) -> Task {
        Task {
            id,
            title,
            #[cfg(feature = "other")]
            owner: identity::user().map_or("nobody".into(), |user| user.id()),
        }
    }
}

const BY_TITLE: Index<Task, String> = Index::new("title", |task| task.title.clone());
const TITLED: SharedIndex<Task, (String, u64)> =
    SharedIndex::new("titled", |task| (task.title.clone(), task.id));

impl Record for Task {
    const TABLE: &'static str = "tasks";
    const INDEXES: &'static [&'static dyn AnyIndex<Task>] = if IS_NEW { &[&BY_TITLE] } else { &[] };
    const SHARED: &'static [&'static dyn AnySharedIndex<Task>] = &[&TITLED];
    type Key = u64;

    fn key(&self) -> u64 {
        self.id
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Renaming {
    task: u64,
}

record!(Renaming in "renamings", u64, |one| one.task);

macro_rules! list {
    ($($limit:ident)?) => {
        entity! {
            #[key = "list:"]
            struct List(String);

            impl List {
                /// Store a task
                #[write(anonymous)]
                fn put(&self, task: Task) -> Result<()> {
                    self.table()?.put(&task).map(drop)
                }

                /// Read a task
                #[read(internal)]
                fn task(&self, id: u64) -> Result<Option<Task>> {
                    self.table::<Task>()?.get(&id)
                }

                /// List the tasks
                #[read(anonymous)]
                fn tasks(&self $(, $limit: Option<usize>)?) -> Result<Vec<Task>> {
                    let all = self.table()?.all().rows()?.into_iter();
                    Ok(all $(.take($limit.unwrap_or(usize::MAX)))? .collect())
                }

                /// Write all tasks again, and mark the first
                #[write(anonymous)]
                fn rewrite(&self) -> Result<()> {
                    let tasks = self.table::<Task>()?;
                    let mut all = tasks.all().rows()?;
                    all[0].title.push('!');
                    all.iter().try_for_each(|task| tasks.put(task).map(drop))
                }

                /// Change a title, and send the task to the list `renamed`
                #[write(anonymous)]
                fn rename(&self, id: u64, title: String) -> Result<()> {
                    self.set_title(id, title)
                }
            }
        }
    };
}

#[cfg(feature = "other")]
list!(limit);
#[cfg(not(feature = "other"))]
list!();

impl List {
    fn set_title(&self, id: u64, title: String) -> Result<()> {
        let tasks = self.table::<Task>()?;
        let mut task = tasks.get(&id)?.ok_or(Error::not_found("no such task"))?;
        task.title = title;
        if IS_NEW {
            assert_ne!(task.title, "trap");
            task.title = task.title.replace("wrong", "WRONG");
            self.table()?.put(&Renaming { task: id })?;
        }
        tasks.put(&task)?;
        List("renamed".into()).put(task).send()
    }
}

procedures! {
    const PROCEDURES;

    /// Sign in without a password
    #[procedure(anonymous)]
    async fn sign_in(name: String) -> Result<String> {
        identity::sign_token(name, std::time::Duration::from_secs(3600)).await
    }

    /// Make a task without storing it
    #[procedure(anonymous)]
    async fn draft() -> Result<Task> {
        Ok(Task::new(0, "draft".into()))
    }

    /// Copy a task to the lists `left` and `right` in one transaction
    #[procedure(anonymous)]
    async fn copy(list: String, id: u64) -> Result<()> {
        let task = List(list).task(id).await?.ok_or(Error::not_found("no such task"))?;
        atomic((List("left".into()).put(&task), List("right".into()).put(&task))).await.map(drop)
    }

    /// Find the tasks with a title in all lists
    #[procedure(anonymous)]
    async fn titled(title: String) -> Result<Vec<Task>> {
        Ok(TITLED.of(&title).page().await?.rows.into_iter().map(|one| one.record).collect())
    }
}

workflows! {
    const WORKFLOWS;

    /// Store a task in the list `later`
    #[workflow(anonymous)]
    async fn postpone(_id: String, task: Task) -> Result<Task> {
        workflow::step("put", List("later".into()).put(&task)).await?;
        Ok(task)
    }
}

async fn create(request: Request) -> Result<Response> {
    let (list, id) = (List(request.param("list")?), request.param("id")?);
    list.put(Task::new(id, "new".into())).await?;
    Response::json(&list.task(id).await?)
}

app! {
    /// The service.
    pub struct Planner as "planner" = App::new()
        .entities(&[List::COMMANDS])
        .indexes(if IS_NEW { indexes![Task, Renaming] } else { indexes![Task] })
        .procedures(&[PROCEDURES])
        .workflows(&[WORKFLOWS])
        .routes(routes![POST "/lists/{list}/{id}" => create for anyone]);
}
