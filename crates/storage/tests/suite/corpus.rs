//! Replays the committed inputs of the fuzz target.

use crate::decoders;

#[test]
fn a_damaged_log_invents_no_record() {
    testkit::corpus::replay("storage_write_ahead", decoders::write_ahead);
}
