//! The first step of an update: additions to entries of `A` that cancel become assignments of 0.
//!
//! Everything after this step, including a validator's replica, only needs plain arithmetic.

use std::borrow::Cow;

use super::rounding::{NewErrors, Resolved, RoundingErrors};
use super::target::Target;
use super::{Applied, Network};
use crate::error::Error;
use crate::types::update::{EntryIndex, Update};

/// Applies `update` atomically to `target`, to its `network` and to its `rounding` errors.
pub(crate) fn apply_update<'u>(
    update: &'u Update,
    target: &mut dyn Target,
    network: &mut Option<Network>,
    rounding: &mut RoundingErrors,
) -> Result<Applied<'u>, Error> {
    let entry = |EntryIndex { row, col }| target.entry(row, col).unwrap_or(0.0);
    let Resolved { update, errors } =
        resolve_additions(update, target.b().len(), entry, network.as_ref(), rounding);

    let applied = match update {
        Cow::Borrowed(update) => Network::apply(network, update, target)?,
        Cow::Owned(update) => {
            let Applied { edits, nodes, limits } = Network::apply(network, &update, target)?;
            Applied { edits: Cow::Owned(edits.into_owned()), nodes, limits }
        }
    };
    rounding.commit(&applied.edits, errors);
    Ok(applied)
}

/// Finds the additions of `update` that cancel, in a system of this `order` whose matrix has `entry`.
pub(crate) fn resolve_additions<'u>(
    update: &'u Update,
    order: usize,
    entry: impl Fn(EntryIndex) -> f64,
    network: Option<&Network>,
    rounding: &RoundingErrors,
) -> Resolved<'u> {
    if !update.adds_to_matrix() {
        return Resolved { update: Cow::Borrowed(update), errors: NewErrors::default() };
    }

    // A node that the update removes is reset first, and a new one may take its position.
    let removed = update.network_edits().into_iter().flat_map(|edits| edits.removed_nodes());
    let mut reset = Vec::from_iter(removed.filter_map(|node| network?.unknown(node).ok()));
    reset.sort_unstable();
    let exists = |index: usize| index < order && reset.binary_search(&index).is_err();

    let indexed = network.map_or(Cow::Borrowed(update), |network| network.index_edits(update));
    let current = |position: EntryIndex| {
        // An addition changes the own value of an entry that has inputs.
        let own = || network.and_then(|network| network.inputs.own(&position.into()));
        (exists(position.row) && exists(position.col))
            .then(|| own().unwrap_or_else(|| entry(position)))
    };
    rounding.resolve(update, &indexed, current)
}
