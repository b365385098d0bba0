//! A cluster in memory, with a clock that the test advances.

use std::cell::RefCell;
use std::collections::BTreeMap;

use vnode_api::backup::{CatalogEntry, ReadQuery};
use vnode_ring::service::Mode;
use vnode_store::{Batch, RowKey};

use crate::continuous::{Description, Source};
use crate::format::Page;
use crate::lines::tests::object;
use crate::{ClusterError, Repository};

pub(super) const STRONG: &str = "shop";
pub(super) const CAUSAL: &str = "cache";
const PAGE_ROWS: usize = 4;

/// The objects of each service, by their hashes.
pub(super) type State = BTreeMap<String, BTreeMap<u64, Vec<u8>>>;

#[derive(Default)]
pub(super) struct Fake {
    pub(super) now_ms: u64,
    pub(super) cluster: Description,
    component: Vec<u8>,
    pub(super) state: State,
    /// The changes of each followed service.
    pub(super) changes: BTreeMap<String, Batch>,
    /// The state at each cut.
    pub(super) cuts: BTreeMap<u64, State>,
    pub(super) fails_cuts: bool,
    pub(super) interrupts_reads: bool,
    pub(super) pages_read: usize,
}

fn row(hash: u64) -> RowKey<'static> {
    RowKey { hash, key: b"k" }
}

impl Fake {
    pub(super) fn new() -> RefCell<Fake> {
        let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/backup");
        let golden = Repository::open(golden, false, |_| None).unwrap();
        let model = golden.find(None).unwrap().services.remove(0);
        let mut fake = Fake {
            component: golden.chunk(&model.component).unwrap(),
            ..Fake::default()
        };
        fake.now_ms = 1_800_000_000_000;
        fake.cluster.catalog.cluster = "ours".into();
        for (name, mode) in [(STRONG, Mode::Strong), (CAUSAL, Mode::Causal)] {
            let mut definition = model.definition.clone();
            (definition.name, definition.settings.mode) = (name.into(), mode);
            fake.cluster.catalog.services.push(CatalogEntry {
                definition,
                generation: 0,
                keeps_siblings: false,
                is_restoring: false,
                obstacle: None,
                shortfall: None,
            });
            fake.state.insert(name.into(), BTreeMap::new());
        }
        RefCell::new(fake)
    }

    pub(super) fn write(&mut self, service: &str, hash: u64, value: Option<&[u8]>) {
        let (rows, object) = (self.state.get_mut(service).unwrap(), value.map(object));
        match (self.changes.get_mut(service), &object) {
            (Some(changes), Some(object)) => changes.pass_on(row(hash), object),
            (Some(changes), None) => changes.remove(row(hash), false).unwrap(),
            (None, _) => {}
        }
        match object {
            Some(object) => rows.insert(hash, object),
            None => rows.remove(&hash),
        };
    }
}

impl Source for &RefCell<Fake> {
    fn now_ms(&self) -> u64 {
        self.borrow().now_ms
    }

    fn describe(&mut self) -> Result<Description, ClusterError> {
        Ok(self.borrow().cluster.clone())
    }

    fn component(&mut self, _: &str) -> Result<Vec<u8>, ClusterError> {
        Ok(self.borrow().component.clone())
    }

    fn read(
        &mut self,
        service: &str,
        _: &ReadQuery,
        position: &[u8],
    ) -> Result<Option<Vec<u8>>, ClusterError> {
        self.borrow_mut().pages_read += 1;
        let (fake, mut rows) = (self.borrow(), Batch::new());
        let from = position.try_into().map_or(0, u64::from_be_bytes);
        let mut rest = fake.state[service].range(from..);
        for (hash, object) in rest.by_ref().take(PAGE_ROWS) {
            rows.pass_on(row(*hash), object);
        }
        let next = rest.next().map(|(hash, _)| hash.to_be_bytes().to_vec());
        let page = Page {
            next: &next.unwrap_or_default(),
            corrections: &[],
            rows: rows.as_bytes(),
        };
        Ok((!fake.interrupts_reads).then(|| page.encode()))
    }

    fn follow(&mut self, service: &str, _: u64) -> Result<(), ClusterError> {
        (self.borrow_mut().changes).insert(service.into(), Batch::new());
        Ok(())
    }

    fn forget(&mut self, service: &str) {
        self.borrow_mut().changes.remove(service);
    }

    fn catch_up(&mut self) -> Result<bool, ClusterError> {
        Ok(true)
    }

    fn cut(&mut self) -> Result<Option<u64>, ClusterError> {
        let mut fake = self.borrow_mut();
        let (now_ms, state) = (fake.now_ms, fake.state.clone());
        fake.cuts.insert(now_ms, state);
        Ok((!fake.fails_cuts).then_some(now_ms))
    }

    fn take(&mut self, service: &str) -> Option<Vec<u8>> {
        let mut fake = self.borrow_mut();
        let changes = std::mem::replace(fake.changes.get_mut(service)?, Batch::new());
        Some(changes.as_bytes().to_vec())
    }

    fn is_unchanged(&mut self, service: &str) -> bool {
        (self.borrow().changes.get(service)).is_some_and(Batch::is_empty)
    }
}
