//! Lock voters of the released build and of today's elect each other.
//!
//! Each election is forced. One voter is stopped and falls behind. Then the leader is stopped, and the first voter returns. Only
//! the third can win, and it needs the vote of the one that returned, which is of the other build.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use testkit::{Fleet, until};

use super::nodes::IDS;

/// One upgrade, in which each build wins an election with the other's vote.
pub(super) fn upgrade(released: &Path, today: &Path, folder: &Path) -> Result<()> {
    let [ash, birch, cedar] = IDS;
    let mut voters = Voters { fleet: Fleet::new(folder, released, &IDS)?, command_line: today };
    for id in IDS {
        voters.start(id, released)?;
    }
    voters.leader(ash, 3)?;
    voters.force_election((ash, today), released).context("a released voter is to win")?;
    voters.fleet.stop(birch)?;
    voters.start(birch, today)?;
    voters.leader(ash, 3)?;
    voters.force_election((cedar, released), today).context("a new voter is to win")?;
    // Without its disk, it joins as a new voter under a leader of today's build.
    voters.fleet.stop(cedar)?;
    std::fs::remove_file(folder.join(cedar).join("locks.redb"))?;
    voters.start(cedar, released)?;
    voters.leader(ash, 3).map(drop).context("a released voter is to rejoin")
}

struct Voters<'a> {
    fleet: Fleet,
    command_line: &'a Path,
}

impl Voters<'_> {
    /// The two others run `winner`. The lagging voter returns with the given program.
    fn force_election(&mut self, (lagging, program): (&'static str, &Path), winner: &Path) -> Result<()> {
        self.fleet.stop(lagging)?;
        let others: Vec<&str> = IDS.into_iter().filter(|id| *id != lagging).collect();
        let leader = self.leader(others[0], 2)?;
        let follower = *others.iter().find(|id| **id != leader).context("there are three voters")?;
        // The release fails, and is committed to the log all the same.
        let released = self.fleet.ask(self.command_line, leader, &["locks", "free", "--release", "1"]);
        ensure!(
            released.as_ref().is_err_and(|error| error.to_string().contains("does not hold")),
            "{released:?}"
        );
        self.fleet.stop(leader)?;
        self.start(lagging, program)?;
        let elected = self.leader(follower, 2)?;
        ensure!(elected == follower, "`{elected}` has won although it lacked a committed entry");
        self.start(leader, winner)?;
        self.leader(follower, 3).map(drop)
    }

    /// Waits until a leader has so many voters that are up to date.
    fn leader(&self, via: &str, voters: usize) -> Result<&'static str> {
        until(ELECTED_WITHIN, || {
            let status = self.fleet.ask(self.command_line, via, &["locks"])?;
            let all = status["voters"].as_array().into_iter().flatten();
            let current = all.filter(|voter| voter["behind"] == 0).count();
            ensure!(current == voters, "no leader with {voters} voters: {status}");
            IDS.into_iter().find(|id| status["leader"] == *id).context("the leader is a voter")
        })
    }

    fn start(&mut self, id: &str, program: &Path) -> Result<()> {
        self.fleet.start(program, id, &["--locks", &IDS.join(",")])
    }
}

const ELECTED_WITHIN: Duration = Duration::from_secs(30);
