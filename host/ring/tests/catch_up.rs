//! Tests a follower that catches up while the primary writes as fast as it may.

use vnode_ring::strong::{
    Admission, Answer, Batch, Context, Effect, Group, Installed, Machine, Page, Position, Rows,
    Span,
};

const TERM: u64 = 5;
const PATIENCE: u16 = 8;
const PAGES: usize = 100;

/// A range whose copies differ in `PAGES` pages. Counts how often they are compared.
#[derive(Default)]
struct Differing {
    comparisons: usize,
}

impl Rows for Differing {
    fn install(&mut self, _: &[Batch], _: &Page, _: Option<Position>) -> Installed {
        Installed::Done
    }

    fn summarize(&mut self) -> Option<Vec<u8>> {
        Some(Vec::new())
    }

    fn compare(&mut self, _: &[u8]) -> Option<Vec<Span>> {
        self.comparisons += 1;
        let (from, until) = (Vec::new(), None);
        Some(vec![Span { from, until }; PAGES])
    }

    fn read_page(&mut self, spans: &mut Vec<Span>) -> Option<Page> {
        spans.pop();
        Some(Page::default())
    }
}

/// A primary that is the only member of its in-sync set, and an empty copy that should join it.
struct Pair {
    primary: Machine<()>,
    joining: Machine<()>,
    rows: Differing,
    position: Position,
    to_joining: Vec<Effect>,
}

impl Pair {
    fn new() -> Pair {
        let context = |me| Context {
            me,
            group: Group {
                term: TERM,
                members: vec![1],
                min: 1,
                ..Group::default()
            },
            started: 1,
            wanted: vec![1, 2],
            down: Vec::new(),
            can_reconfigure: true,
            is_resigning: false,
            is_sealing: false,
            patience: PATIENCE,
        };
        let position = Position { term: 1, number: 9 };
        let mut pair = Pair {
            primary: Machine::new(context(1), Some(position)),
            joining: Machine::new(context(2), None),
            rows: Differing::default(),
            position,
            to_joining: Vec::new(),
        };
        pair.advance();
        pair
    }

    /// Advances the primary. Its disk syncs at once.
    fn advance(&mut self) {
        let mut effects = Vec::new();
        self.primary.advance(&mut self.rows, &mut effects);
        for effect in effects {
            if let Effect::Sync { term } = effect {
                self.primary
                    .on_answer(1, (term, 0), Answer::Installed, &mut self.rows);
                self.advance();
            } else {
                self.to_joining.push(effect);
            }
        }
    }

    /// Offers 10 MiB of writes, and returns whether the primary accepted them all.
    fn write(&mut self) -> bool {
        (0..40).all(|_| {
            let is_admitted = self.primary.admission() == Admission::Run(TERM);
            if is_admitted {
                self.position = self.position.next(TERM);
                let (position, rows) = (self.position, vec![0; 256 << 10].into());
                self.primary.wrote(Batch { position, rows });
                self.primary.hold(());
                self.advance();
            }
            is_admitted
        })
    }

    /// Lets the joining copy answer the request that it has got.
    fn answer(&mut self) {
        if let Some(Effect::Send(to, request)) = self.to_joining.pop() {
            let id = (request.term, request.seq);
            let answer = self.joining.on_request(request, &mut self.rows);
            self.primary.on_answer(to, id, answer, &mut self.rows);
            self.advance();
        }
    }
}

#[test]
fn a_follower_catches_up_in_one_pass_however_fast_clients_write() {
    let mut pair = Pair::new();
    for _ in 0..PAGES + 10 {
        pair.write();
        pair.primary.tick();
        pair.answer();
        while pair.primary.release().is_some() {}
    }
    assert_eq!(pair.rows.comparisons, 1);
    let proposed = pair.primary.proposal().map(|one| one.members.clone());
    assert_eq!(proposed, Some(vec![1, 2]));
    assert!(pair.position.number > 2 * PAGES as u64);
}

#[test]
fn a_follower_that_stalls_while_it_catches_up_delays_commands_no_longer_than_a_member() {
    let mut pair = Pair::new();
    (0..5).for_each(|_| pair.answer());
    for _ in 0..PATIENCE {
        assert!(!pair.write());
        pair.primary.tick();
        pair.advance();
    }
    assert!(pair.write() && pair.write());
}
