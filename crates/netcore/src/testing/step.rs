//! A time limit for each step of a suite.

/// Awaits the check of `rule`. An implementation that never answers then fails with the rule, and does not hang the test.
pub async fn step<T>(rule: &str, check: impl Future<Output = T>) -> T {
    let checked = tokio::time::timeout(3 * super::PATIENCE, check).await;
    checked.unwrap_or_else(|_elapsed| panic!("timed out: {rule}"))
}
