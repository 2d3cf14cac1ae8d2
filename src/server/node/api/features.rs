//! The gate that a request passes before it uses a feature. `weir_policy::formats` has the rules.
//!
//! The node that the client has reached asks, and not the session's owner, because an owner of an earlier
//! version could not even decode the relayed request.

use weir_policy::formats::Feature;
use weir_policy::ids::SessionId;
use weir_protocol::stream::options::StreamOptions;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::error::NodeError;
use weir_session::history::HistoryError;
use weir_session::solve::{SourcedUpdate, UpdateContent};
use weir_solver::{Network, Solver};
use weir_swarm::message::SessionRequest;

use crate::Node;
use crate::messages::RequireFormat;
use crate::store_handle::StoreHandle;

impl Node {
    /// Enables the features that a new session needs.
    pub(crate) async fn use_features_of_session(
        &self,
        solver: &Solver,
        stream: &StreamOptions,
    ) -> Result<(), NodeError> {
        if stream.has_history() && self.inner.store.is_none() {
            return Err(HistoryError::NoStore.into());
        }
        match stream.feature().or(solver.network().map(feature_of_network)) {
            Some(feature) => self.use_feature(feature).await,
            None => Ok(()),
        }
    }

    /// Enables the features that any of `updates` needs. The caller must be allowed to send them.
    pub(crate) async fn use_features_of_updates(
        &self,
        updates: &[SourcedUpdate],
    ) -> Result<(), NodeError> {
        match feature_of_updates(updates) {
            Some(feature) => self.use_feature(feature).await,
            None => Ok(()),
        }
    }

    /// Enables the features that any of `updates` needs, if the caller may send them to `session`.
    /// Raising the format ends the way back to the previous version, so no other caller may do it.
    pub(crate) async fn use_features_in_session(
        &self,
        session: SessionId,
        updates: &[SourcedUpdate],
    ) -> Result<(), NodeError> {
        let Some(feature) = feature_of_updates(updates) else { return Ok(()) };
        self.require(SourcedUpdate::required_permission(updates))?;

        let store = self.inner.store.as_ref();
        let is_first_use = store.is_some_and(|store| self.format_in_use(store) < feature.format());
        if is_first_use && self.caller.session_names.is_some() {
            // Only the owner knows the name behind an internal ID.
            Box::pin(self.request(session, SessionRequest::Update(vec![]))).await?;
        }
        self.use_feature(feature).await
    }

    fn format_in_use(&self, store: &StoreHandle) -> u8 {
        self.inner.formats.oldest.max(store.health.required_format())
    }

    /// Makes the store require the format of `feature`. Only the first use waits for the store.
    ///
    /// # Errors
    /// [`NodeError::UpgradeIncomplete`] while a node lacks that format; [`NodeError::Store`].
    pub(crate) async fn use_feature(&self, feature: Feature) -> Result<(), NodeError> {
        let format = feature.format();
        if format > self.inner.formats.newest {
            return Err(upgrade_incomplete(feature));
        }

        let Some(store) = &self.inner.store else { return Ok(()) };
        if format <= self.format_in_use(store) {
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
}

pub(crate) fn upgrade_incomplete(feature: Feature) -> NodeError {
    NodeError::UpgradeIncomplete { feature: feature.name().into(), format: feature.format() }
}

/// Returns the newest feature that a network needs.
fn feature_of_network(network: &Network) -> Feature {
    if network.has_inputs() { Feature::Inputs } else { Feature::Networks }
}

/// Returns the newest feature that any of `updates` needs.
fn feature_of_updates(updates: &[SourcedUpdate]) -> Option<Feature> {
    updates.iter().filter_map(feature_of_update).max_by_key(|feature| feature.format())
}

/// Returns the newest feature that an update needs, if any.
fn feature_of_update(update: &SourcedUpdate) -> Option<Feature> {
    match &update.content {
        UpdateContent::Edits(edits) if edits.input_edits().is_some() => Some(Feature::Inputs),
        UpdateContent::Edits(edits) => edits.network_edits().map(|_| Feature::Networks),
        UpdateContent::Report(report) if !report.inputs.is_empty() => Some(Feature::Inputs),
        UpdateContent::Report(report) => (!report.labels.is_empty()).then_some(Feature::Networks),
        UpdateContent::Replacement(replacement) if !replacement.rounding.is_empty() => {
            Some(Feature::History)
        }
        UpdateContent::Replacement(replacement) => {
            replacement.network.as_deref().map(feature_of_network)
        }
    }
}
