//! Counts of the requests that are in progress, by key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use crate::name_registry::lock;

/// The slots in use. Their number for a key is the reference count of its [`Slot`].
#[derive(Debug)]
pub(crate) struct Slots<K>(Mutex<BTreeMap<K, Weak<()>>>);

/// Counts as one request until it is dropped.
#[derive(Debug)]
pub struct Slot {
    _count: Arc<()>,
}

impl<K: Ord> Slots<K> {
    pub(crate) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Takes a slot, unless `key` already has `limit`.
    pub(crate) fn take(&self, key: K, limit: u64) -> Option<Slot> {
        let mut counts = lock(&self.0);
        counts.retain(|_, count| count.strong_count() > 0);
        let count = counts.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        counts.insert(key, Arc::downgrade(&count));
        (Arc::strong_count(&count) as u64 <= limit).then_some(Slot { _count: count })
    }
}
