//! Threads for what may take long: coverage pages, and commands of a vnode whose guest lately overran.
//!
//! A vnode comes here as a loan, does one piece of work, and goes back to its cell. Meanwhile its mailbox fills there, so
//! its commands stay serial and nobody else waits.
//!
//! Loans that [wait for the disk](vnode::cold) have threads of their own, and more than there are
//! cores.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::request::{Given, Replies, Request};
use vnode::service::CommandStats;
use vnode::{Vnode, refuse_late};
use vnode_store::vital::Vital;
use vnode_wasm::TypedCommand;

use crate::Runtime;
use crate::scheduler::executor::Executor;
use crate::scheduler::inbox::Message;

/// A loan that has lasted so long ends, so that its replies are sent and others have their turn.
const LOAN_FOR: Duration = Duration::from_millis(20);
/// How long a loan takes in the simulator, where guests take no time.
const SIMULATED_LOAN: Duration = Duration::from_millis(2);

/// Threads for loans that wait for the disk, unless there are more for the others.
const DISK_THREADS: usize = 8;

/// A page of a coverage command, and who waits for it.
pub struct PageRequest {
    /// The command.
    pub command: TypedCommand,
    /// Where the page starts.
    pub cursor: Option<Vec<u8>>,
    /// Gets the page.
    pub reply: oneshot::Sender<Result<Given, Failure>>,
}

/// What a loaned vnode shall do.
pub enum Work {
    /// Run these, each with the full budget; those for which there is no time go back.
    Commands(Vec<Box<Request>>),
    /// Run one page.
    Page(Box<PageRequest>),
}

/// A vnode away from its cell.
pub struct Loan {
    /// Its cell.
    pub cell: usize,
    /// The vnode.
    pub vnode: Box<Vnode>,
    /// The executor that lends it, which gets the replies.
    pub lender: usize,
    /// Has the cell and the executor.
    pub runtime: Arc<Runtime>,
    /// The lender's counters of its commands.
    pub stats: Arc<Vec<CommandStats>>,
    /// What to do.
    pub work: Work,
}

/// The threads. They end when the last handle is gone.
#[derive(Clone)]
pub struct BlockingPool {
    slow: Arc<Open>,
    disk: Arc<Open>,
}

/// While it is there, so are the threads.
struct Open(Arc<Shared>);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.lock().closed = true;
        self.0.more.notify_all();
    }
}

struct Shared {
    queues: Mutex<Queues>,
    more: Condvar,
    /// Threads that one service may have at once. One is always left for the others.
    most: usize,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock()
    }
}

/// Loans by the number of their service.
#[derive(Default)]
struct Queues {
    services: BTreeMap<u16, Queue>,
    /// The service that had its turn last.
    last: u16,
    closed: bool,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Loan>,
    running: usize,
}

impl Queues {
    /// The next loan of the next service that may have another thread.
    fn next(&mut self, most: usize) -> Option<(u16, Loan)> {
        let ready = |queue: &Queue| !queue.waiting.is_empty() && queue.running < most;
        let behind = (Bound::Excluded(self.last), Bound::Unbounded);
        let turn = self
            .services
            .range(behind)
            .chain(self.services.range(..=self.last))
            .find(|(_, queue)| ready(queue))
            .map(|(service, _)| *service)?;
        let queue = self.services.get_mut(&turn)?;
        let loan = queue.waiting.pop_front()?;
        queue.running += 1;
        self.last = turn;
        Some((turn, loan))
    }
}

impl BlockingPool {
    /// Starts two threads or more; none in the simulator.
    pub fn start(threads: usize) -> std::io::Result<BlockingPool> {
        BlockingPool::with_stack(
            threads,
            vnode_config::Limits::default().thread_stack_bytes(),
        )
    }

    /// The same with that much stack for each thread.
    pub fn with_stack(threads: usize, stack_bytes: usize) -> std::io::Result<BlockingPool> {
        Ok(BlockingPool {
            slow: Arc::new(Open::start("slow", threads.max(2), stack_bytes)?),
            disk: Arc::new(Open::start("disk", threads.max(DISK_THREADS), stack_bytes)?),
        })
    }

    /// Lends a vnode. It goes back to its cell when it is done.
    pub fn lend(&self, loan: impl Into<Loan>) {
        self.slow.lend(loan.into());
    }

    /// The same for work that mostly waits for the disk.
    pub(crate) fn lend_for_disk(&self, loan: Loan) {
        self.disk.lend(loan);
    }
}

impl Open {
    #[allow(clippy::disallowed_methods, reason = "the simulator asks for none")]
    fn start(name: &str, threads: usize, stack_bytes: usize) -> std::io::Result<Open> {
        let open = Open(Arc::new(Shared {
            queues: Mutex::default(),
            more: Condvar::new(),
            most: threads - 1,
        }));
        let started = if vnode_cluster::simulation::is_active() {
            0
        } else {
            threads
        };
        for number in 0..started {
            let shared = Arc::clone(&open.0);
            std::thread::Builder::new()
                .name(format!("{name}-{number}"))
                .stack_size(stack_bytes)
                .spawn(move || work(&shared))?;
        }
        Ok(open)
    }

    fn lend(&self, loan: Loan) {
        if vnode_cluster::simulation::is_active() {
            // Its one thread has the loan a moment later.
            drop(tokio::task::spawn_local(async {
                tokio::time::sleep(SIMULATED_LOAN).await;
                run(loan);
            }));
            return;
        }
        let service = loan.vnode.service().index;
        let mut queues = self.0.lock();
        let queue = queues.services.entry(service).or_default();
        queue.waiting.push_back(loan);
        drop(queues);
        self.0.more.notify_one();
    }
}

fn work(shared: &Shared) {
    let _vital = Vital("slow");
    let mut queues = shared.lock();
    loop {
        if queues.closed {
            return;
        }
        let Some((service, loan)) = queues.next(shared.most) else {
            shared.more.wait(&mut queues);
            continue;
        };
        drop(queues);
        run(loan);
        queues = shared.lock();
        if let Some(queue) = queues.services.get_mut(&service) {
            queue.running -= 1;
        }
        // Its place may be what another thread waits for.
        shared.more.notify_one();
    }
}

fn run(loan: Loan) {
    let mut vnode = loan.vnode;
    let mut replies = Replies::default();
    let mut rest = VecDeque::new();
    let mut page = None;
    let budget = vnode.guest_version().guest.limits().command_budget;
    match loan.work {
        Work::Commands(requests) => {
            let begun = Instant::now();
            rest.extend(requests);
            while vnode.admit(&mut rest, &mut replies)
                && let Some(request) = rest.pop_front()
            {
                if request.is_late(Instant::now()) {
                    refuse_late(vnode.guest_version(), request, &mut replies, &loan.stats);
                    continue;
                }
                vnode.run_one(request, &mut replies, &loan.stats, budget);
                if begun.elapsed() > LOAN_FOR {
                    break;
                }
            }
        }
        Work::Page(asked) if asked.reply.is_closed() => {}
        Work::Page(asked) => {
            let cursor = asked.cursor.as_deref();
            let answer = vnode.cover(&asked.command, cursor, budget, &mut replies);
            page = Some((asked, answer));
        }
    }
    let number = loan.cell;
    // The vnode returns after its replies are sent, so that later ones cannot overtake them.
    let give_back = move |lender: &mut Executor| {
        lender.settle(&mut replies);
        if let Some(mut cell) = lender.runtime.scheduler.cells().lock(number) {
            cell.unread(&mut rest);
            cell.put_back(vnode);
        }
        if let Some((page, answer)) = page {
            // Nobody waits any more when the client went away.
            drop(page.reply.send(answer));
        }
        lender.schedule(number);
    };
    if let Some(lender) = loan.runtime.scheduler.inboxes().get(loan.lender) {
        lender.send(Message::Inspect(Box::new(give_back)));
    }
}
