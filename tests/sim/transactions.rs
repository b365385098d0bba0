//! Clients that make transactions across entities during the faults of [`strong`](crate::strong).

use std::cell::Cell;
use std::rc::Rc;

use tests::dice::Dice;
use tests::workload::lists::Lists;

use crate::strong::{RECOVER_WITHIN, sender};
use crate::world::World;

pub(crate) struct Tellers {
    lists: Rc<Lists>,
    stop: Rc<Cell<bool>>,
}

impl Tellers {
    pub(crate) fn start(world: &mut World, nodes: &[&'static str], seed: u64) -> Tellers {
        let (lists, stop) = (Rc::<Lists>::default(), Rc::<Cell<bool>>::default());
        for (number, name) in (0..).zip(["t0", "t1", "t2", "t3"]) {
            let (lists, stop) = (Rc::clone(&lists), Rc::clone(&stop));
            let mut send = sender(nodes.to_vec(), Dice::of(seed, 40 + number));
            let mut dice = Dice::of(seed, 50 + number);
            world.start_client(name, async move {
                while !stop.get() {
                    lists.turn(&mut dice, &mut send).await;
                }
                lists.read_all(send).await;
                Ok(())
            });
        }
        let tellers = Tellers { lists, stop };
        tellers.await_progress(world);
        tellers
    }

    fn await_progress(&self, world: &mut World) {
        let wanted = self.lists.committed() + 20;
        world.until("more transactions", RECOVER_WITHIN, |_| {
            self.lists.committed() >= wanted
        });
    }

    /// Stops the clients once they succeed again, and checks their history.
    pub(crate) fn finish(self, world: &mut World) {
        self.await_progress(world);
        self.stop.set(true);
        world.until("every list to be read", RECOVER_WITHIN, |_| {
            Rc::strong_count(&self.lists) == 1
        });
        self.lists.require_valid();
    }
}
