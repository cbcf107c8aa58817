//! Places keys like the libmemcached clients of an existing cache, skips a down server, and plans a new one.

use hashring::{NodeSpec, Op, Ring, RingError};

fn main() -> Result<(), RingError> {
    // The same names, weights and order as in the other clients.
    let ring = Ring::ketama([("10.0.0.1:11211", 1), ("10.0.0.2:11211", 1), ("10.0.0.3:11211", 2)])?;
    let owner = ring.owner("user:42").expect("the ring has servers");
    println!("user:42 is on {owner}");

    let up = ring.filter(|server| server != owner);
    let fallback = up.owner("user:42").expect("two servers are up");
    println!("while that server is down, use {fallback}");

    let plan = ring.plan(&[Op::Insert(NodeSpec::new("10.0.0.4:11211"))])?;
    println!("a fourth server would move {:.0} of the keys", plan.moved());
    Ok(())
}
