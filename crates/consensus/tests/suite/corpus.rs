//! Replays the committed inputs of the fuzz targets.

#[path = "../decoders/mod.rs"]
mod decoders;

#[test]
fn no_request_stops_a_replica() {
    testkit::corpus::replay("consensus_request", decoders::requests);
}

#[test]
fn no_response_stops_a_replica() {
    testkit::corpus::replay("consensus_response", decoders::responses);
}
