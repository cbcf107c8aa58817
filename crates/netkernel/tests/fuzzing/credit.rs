//! Credit at both its ends: casts on their way to a few servers, and what is given back for them.

use std::collections::VecDeque;

use netcore::ServerName;

use crate::proto::credit::{CAST_OVERHEAD_BYTES, Credit, LINK_BYTES, Load, WINDOW};
use crate::proto::due::{Due, Grants};

/// Events of three bytes each: casts are sent as credit allows, taken or refused by their servers, and given back in grants that
/// are read late. No more is under way than the windows allow, nothing is given twice, and a sender whose casts were all taken
/// may send again.
pub fn credit(data: &[u8]) {
    let mut ends = Ends::default();
    for event in data.as_chunks::<3>().0 {
        let server = usize::from(event[1]) % SERVERS;
        match event[0] % 8 {
            0..3 => ends.send(server, SIZES[usize::from(event[2]) % SIZES.len()], usize::from(event[1]) * 8),
            3..6 => ends.take(usize::from(event[2]) * 8, event[1] % 16 == 0),
            6 => ends.read_grants(),
            _ => ends.session_lost(),
        }
        ends.check();
    }
    ends.take(usize::MAX, false);
    ends.read_grants();
    for server in 0..SERVERS {
        assert!(ends.credit.is_open(&name(server)), "all was taken, and it may not send");
    }
}

#[derive(Default)]
struct Ends {
    credit: Credit,
    /// The casts that the receiver has yet to take.
    under_way: VecDeque<(usize, usize)>,
    due: Due,
    grants: Grants,
    /// What was taken and is not given back yet.
    taken: Load,
}

impl Ends {
    fn send(&mut self, server: usize, bytes: usize, count: usize) {
        for _ in 0..count {
            if !self.credit.spend(&name(server), bytes) {
                return;
            }
            self.under_way.push_back((server, bytes));
        }
    }

    fn take(&mut self, count: usize, refuses: bool) {
        for _ in 0..count {
            let Some((server, bytes)) = self.under_way.pop_front() else { break };
            self.due.took(&name(server), Load::cast(bytes), u64::from(refuses));
            self.taken.add(Load::cast(bytes));
        }
        self.due.grants().into_iter().for_each(|grant| self.grants.add(grant));
    }

    fn read_grants(&mut self) {
        for grant in self.grants.take() {
            let given = self.credit.refund(&grant.server, grant.load);
            assert_eq!(given, grant.load, "it was spent");
            assert!(self.taken.messages >= given.messages && self.taken.bytes >= given.bytes, "given twice");
            self.taken = self.taken.less(given);
        }
    }

    fn session_lost(&mut self) {
        self.credit.clear();
        *self = Self::default();
    }

    fn check(&self) {
        let outstanding = self.credit.outstanding();
        let mut under_way = self.taken;
        self.under_way.iter().for_each(|(_, bytes)| under_way.add(Load::cast(*bytes)));
        assert_eq!(outstanding, under_way);
        let largest = SIZES[SIZES.len() - 1] as u64 + CAST_OVERHEAD_BYTES;
        assert!(outstanding.cost_bytes() < LINK_BYTES + largest);
        for server in 0..SERVERS {
            let spent = self.credit.spent(&name(server));
            assert!(spent.messages <= WINDOW.messages && spent.bytes < WINDOW.bytes + largest);
        }
    }
}

fn name(server: usize) -> ServerName {
    ServerName::new(["a", "b", "c"][server]).expect("a good name")
}

const SERVERS: usize = 3;
/// From what costs more than its bytes to what exceeds a window.
const SIZES: [usize; 7] = [0, 1, 520, 16_000, 100_000, 1 << 20, 4 << 20];
