//! Tests the planned handover of a strong range from one primary to another.

use vnode_ring::strong::{
    Admission, Answer, Batch, Context, Effect, Group, Installed, Machine, Page, Position, Rows,
    Span,
};

const TERM: u64 = 5;

/// A range without rows.
struct Empty;

impl Rows for Empty {
    fn install(&mut self, _: &[Batch], _: &Page, _: Option<Position>) -> Installed {
        Installed::Done
    }

    fn summarize(&mut self) -> Option<Vec<u8>> {
        Some(Vec::new())
    }

    fn compare(&mut self, _: &[u8]) -> Option<Vec<Span>> {
        Some(Vec::new())
    }

    fn read_page(&mut self, _: &mut Vec<Span>) -> Option<Page> {
        Some(Page::default())
    }
}

fn context(me: u64, wanted: [u64; 2]) -> Context {
    Context {
        me,
        group: Group {
            term: TERM,
            members: vec![1, 2],
            min: 2,
            ..Group::default()
        },
        started: 1,
        wanted: wanted.into(),
        down: Vec::new(),
        can_reconfigure: true,
        is_resigning: false,
        is_sealing: false,
        patience: 1,
    }
}

/// Runs the protocol until the primary has nothing left to send.
fn settle(primary: &mut Machine<()>, follower: &mut Machine<()>) {
    let mut effects = Vec::new();
    primary.advance(&mut Empty, &mut effects);
    while let Some(effect) = effects.pop() {
        let (from, id, answer) = match effect {
            Effect::Sync { term } => (1, (term, 0), Answer::Installed),
            Effect::Send(to, request) => {
                let id = (request.term, request.seq);
                (to, id, follower.on_request(request, &mut Empty))
            }
        };
        primary.on_answer(from, id, answer, &mut Empty);
        primary.advance(&mut Empty, &mut effects);
    }
}

#[test]
fn primary_stops_running_commands_after_proposing_another_node_as_primary() {
    let start = Some(Position { term: 1, number: 0 });
    let [mut primary, mut follower] = [1, 2].map(|me| Machine::new(context(me, [2, 1]), start));
    let proposed = |primary: &Machine<()>| primary.proposal().map(|one| one.members.clone());
    settle(&mut primary, &mut follower);
    assert_eq!(primary.admission(), Admission::Run(TERM));
    primary.tick();
    settle(&mut primary, &mut follower);
    assert_eq!(proposed(&primary), Some(vec![2, 1]));

    // Make the current primary the preferred primary again. Its proposal to hand over to another
    // node is still uncommitted.
    assert!(primary.configure(context(1, [1, 2])).is_empty());
    settle(&mut primary, &mut follower);
    assert_eq!(primary.admission(), Admission::Wait);
    assert_eq!(proposed(&primary), Some(vec![1, 2]));
}
