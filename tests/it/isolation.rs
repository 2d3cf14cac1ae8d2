//! Tests the helpers that isolate the tests of one process from each other.

use actix::Arbiter;

use crate::support::system::TestSystem;

#[test]
fn panic_of_an_arbiter_is_reported_only_for_its_system() {
    let other_panics = TestSystem::new().watch_panics();
    let system = TestSystem::new();
    let panics = system.watch_panics();
    let (sender, receiver) = std::sync::mpsc::channel::<()>();
    Arbiter::new().spawn_fn(move || {
        let _dropped_by_the_panic = sender;
        panic!("on purpose");
    });
    receiver.recv().unwrap_err();
    assert!(panics.messages().concat().contains("on purpose"));
    assert!(!other_panics.messages().concat().contains("on purpose"));
}
