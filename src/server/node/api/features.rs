//! The gate that a request passes before it uses a feature. `weir_policy::formats` has the rules.
//!
//! The node that the client has reached asks, and not the session's owner, because an owner of an earlier
//! version could not even decode the relayed request.

use weir_policy::access::Permission;
use weir_policy::formats::Feature;
use weir_protocol::stream::options::StreamOptions;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::error::NodeError;
use weir_session::solve::{SourcedUpdate, UpdateContent};
use weir_solver::{Network, Solver};
use weir_store::{Contact, Peer};

use crate::Node;
use crate::messages::RequireFormat;

impl Node {
    /// Enables the features that a new session needs.
    pub(crate) async fn use_features_of_session(
        &self,
        solver: &Solver,
        stream: &StreamOptions,
    ) -> Result<(), NodeError> {
        let of_options = stream.min_reporters.map(|_| Feature::Inputs);
        match of_options.or(solver.network().map(feature_of_network)) {
            Some(feature) => self.use_feature(feature).await,
            None => Ok(()),
        }
    }

    /// Enables the features that any of `updates` needs.
    pub(crate) async fn use_features_of_updates(
        &self,
        updates: &[SourcedUpdate],
    ) -> Result<(), NodeError> {
        let features = updates.iter().filter_map(feature_of_update);
        if let Some(feature) = features.max_by_key(|feature| feature.format()) {
            // A caller that may not update must not end the way back either.
            self.require(Permission::Change)?;
            self.use_feature(feature).await?;
        }
        Ok(())
    }

    /// Makes the store require the format of `feature`. Only the first use waits for the store.
    ///
    /// # Errors
    /// [`NodeError::UpgradeIncomplete`] while a node lacks that format; [`NodeError::Store`].
    pub(crate) async fn use_feature(&self, feature: Feature) -> Result<(), NodeError> {
        let format = feature.format();
        let own = self.inner.formats;
        if format > own.newest {
            return Err(upgrade_incomplete(feature));
        }

        let Some(store) = &self.inner.store else { return Ok(()) };
        if format <= own.oldest.max(store.health.required_format()) {
            return Ok(());
        }
        if self.has_seeded_bug(SeededBug::TrustsKnownPeers)
            && store.health.find_peer(|peer| peer.formats.newest < format).is_none()
        {
            return Ok(());
        }

        // Boxed, so that the future of every update does not pay for its size.
        let required = Box::pin(store.address.send(RequireFormat(format))).await??;
        if format <= required { Ok(()) } else { Err(upgrade_incomplete(feature)) }
    }

    /// Checks that `peer` can decode a read that needs `feature`. A read leaves nothing in the store,
    /// so it does not raise the format.
    pub(crate) fn check_peer_has(&self, peer: Contact, feature: Feature) -> Result<(), NodeError> {
        let lacks_it =
            |other: &Peer| other.contact() == peer && other.formats.newest < feature.format();
        match self.inner.store.as_ref().and_then(|store| store.health.find_peer(lacks_it)) {
            Some(_) => Err(upgrade_incomplete(feature)),
            None => Ok(()),
        }
    }
}

fn upgrade_incomplete(feature: Feature) -> NodeError {
    NodeError::UpgradeIncomplete { feature: feature.name().into(), format: feature.format() }
}

/// Returns the newest feature that a network needs.
fn feature_of_network(network: &Network) -> Feature {
    if network.has_inputs() { Feature::Inputs } else { Feature::Networks }
}

/// Returns the newest feature that an update needs, if any.
fn feature_of_update(update: &SourcedUpdate) -> Option<Feature> {
    match &update.content {
        UpdateContent::Edits(edits) if edits.input_edits().is_some() => Some(Feature::Inputs),
        UpdateContent::Edits(edits) => edits.network_edits().map(|_| Feature::Networks),
        UpdateContent::Report(report) if !report.inputs.is_empty() => Some(Feature::Inputs),
        UpdateContent::Report(report) => (!report.labels.is_empty()).then_some(Feature::Networks),
        UpdateContent::Replacement(replacement) => {
            replacement.network.as_deref().map(feature_of_network)
        }
    }
}
