//! The conformance suite for [`Store`].

use crate::store::Store;

/// Checks a [`Store`], which must be new. Each load must return exactly the bytes of the last save.
///
/// # Panics
///
/// Panics if the store does not conform.
pub fn store(store: &dyn Store) {
    for _ in 0..2 {
        assert!(load(store).is_none(), "a new store must load `None`");
    }
    for state in states() {
        store.save(&state).expect("a save must succeed");
        let bytes = state.len();
        assert!(load(store).as_ref() == Some(&state), "a load must return the last save, of {bytes} bytes");
        assert!(load(store) == Some(state), "a load must not change the state");
    }
}

/// Runs [`store`], and checks that the state survives a restart. Each call of `open` must open the same storage, which is empty
/// at first. The previous store is dropped before that.
///
/// It cannot cut the power, so it does not show that a save is atomic or synced.
///
/// # Panics
///
/// Panics if the store does not conform.
pub fn durable_store<S: Store>(mut open: impl FnMut() -> S) {
    store(&open());
    let mut last = states().pop();
    for state in states() {
        let reopened = open();
        assert!(load(&reopened) == last, "a reopened store must return the last save");
        reopened.save(&state).expect("a save must succeed");
        last = Some(state);
    }
}

fn load(store: &dyn Store) -> Option<Vec<u8>> {
    store.load().expect("a load must succeed")
}

/// States that repeat, keep their length, are not text, grow and shrink.
fn states() -> Vec<Vec<u8>> {
    let binary = (0..=u8::MAX).collect();
    let large = (0..251).cycle().take(LARGE_BYTES).collect();
    vec![b"one".to_vec(), b"one".to_vec(), b"two".to_vec(), binary, large, b"\0 short \n\0".to_vec()]
}

/// The state of some thousand members.
const LARGE_BYTES: usize = 1 << 20;
