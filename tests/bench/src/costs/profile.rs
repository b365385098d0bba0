//! Parses callgrind's profile of one thread, and separates the cost of useful work from the cost of
//! polling and yielding.

/// The functions whose calls count as an executor's work. An executor spends the rest of its time
/// polling and yielding, and that cost depends on timing.
const WORK: [&str; 3] = [
    PASS,
    "<vnode_runtime::executor::Executor>::receive",
    "tokio::runtime::task::raw::poll",
];
/// The name of a function that only executor threads call.
const PASS: &str = "<vnode_runtime::executor::Executor>::pass";
/// The function in which another thread runs a procedure. Valgrind makes some procedures too slow
/// for an executor.
const PRIVATE_STEP: [&str; 1] = ["<vnode::procedure::Execution>::step_private"];
const ALLOCATORS: [&str; 4] = [
    "mi_malloc",
    "mi_malloc_aligned",
    "mi_zalloc_aligned",
    "mi_realloc_aligned",
];
/// The function with which executors periodically read their load from `/proc`. Its instructions
/// are excluded from the measured cost.
const SAMPLING: [&str; 1] = ["std::fs::read_to_string::inner"];
/// The system calls that read or write a socket or a table.
const TRANSFERS: [&str; 5] = ["recv", "send", "writev", "pread", "preadv64v2"];
const SOCKET_WRITES: [&str; 2] = ["send", "writev"];

/// The calls to a function from one call site. The instruction count includes the functions that it
/// calls.
#[derive(Debug, PartialEq)]
struct Calls {
    callee: String,
    count: u64,
    instructions: u64,
}

/// Shortens `poll::<Task>` to `poll`, so that one name matches all instances of a generic function.
/// A recursive call (`poll::<Task>'2`) keeps its name, because the outer call includes its cost.
fn without_type_arguments(name: &str) -> &str {
    match name.split_once("::<") {
        Some((function, arguments)) if arguments.ends_with('>') => function,
        _ => name,
    }
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Profile(Vec<Calls>);

impl Profile {
    /// Parses a callgrind profile of instruction counts. The profile must not use name compression.
    pub(super) fn parse(text: &str) -> Profile {
        let (mut all, mut callee, mut lines) = (Vec::new(), "", text.lines());
        // Callgrind omits trailing fields that are zero, so a missing field is read as 0.
        let field = |line: &str, nth| line.split(' ').nth(nth).map_or(Ok(0), str::parse);
        while let Some(line) = lines.next() {
            match line.split_once('=') {
                Some(("cfn", name)) => callee = without_type_arguments(name),
                Some(("calls", counts)) => {
                    let costs = lines
                        .next()
                        .expect("a cost line should follow each `calls=` line");
                    all.push(Calls {
                        callee: callee.into(),
                        count: field(counts, 0).expect("a number of calls"),
                        instructions: field(costs, 1).expect("a number of instructions"),
                    });
                }
                _ => {}
            }
        }
        Profile(all)
    }

    fn sum(&self, callees: &[&str], cost: impl Fn(&Calls) -> u64) -> u64 {
        let is_wanted = |calls: &&Calls| callees.contains(&&*calls.callee);
        self.0.iter().filter(is_wanted).map(cost).sum()
    }

    /// Totals the instructions, allocations, system calls and socket writes of all executors. The
    /// instructions exclude polling and yielding, and include procedures on other threads.
    pub(super) fn total(profiles: &[Profile]) -> [f64; 4] {
        let count = |calls: &Calls| calls.count;
        let mut total = [0.0; 4];
        for executor in profiles.iter().filter(|one| one.sum(&[PASS], count) > 0) {
            let instructions = |callees| executor.sum(callees, |calls| calls.instructions) as f64;
            total[0] += instructions(&WORK) - instructions(&SAMPLING);
            total[1] += executor.sum(&ALLOCATORS, count) as f64;
            total[2] += executor.sum(&TRANSFERS, count) as f64;
            total[3] += executor.sum(&SOCKET_WRITES, count) as f64;
        }
        let private = |one: &Profile| one.sum(&PRIVATE_STEP, |calls| calls.instructions);
        total[0] += profiles.iter().map(private).sum::<u64>() as f64;
        total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_profile_totals_count_only_executor_threads() {
        let tasks = "cfn=tokio::runtime::task::raw::poll::<a::B<c::D>>\ncalls=3 0\n0 700\n\
                     cfn=tokio::runtime::task::raw::poll::<a::B<c::D>>'2\ncalls=1 0\n0 60\n";
        let executor = format!(
            "events: Ir\nfn=drive\n0 55\ncfn={PASS}\ncalls=2 0\n0 1000\n\
             cfn=sched_yield\ncalls=50 0\n0 250\n{tasks}\
             fn={PASS}\ncfn=mi_malloc_aligned\ncalls=4 0\n0 80\ncfn=send\ncalls=1 0\n0 20\n\
             cfn=recv\ncalls=2 0\n0 40\ncfn=std::fs::read_to_string::inner\ncalls=2 0\n0 90\n"
        );
        let profiles = [&executor, tasks].map(Profile::parse);
        assert_eq!(Profile::total(&profiles), [1610.0, 4.0, 3.0, 1.0]);
    }
}
