//! The verification requests of a storm. Like its updates, they are open-loop. None is retried.

use std::time::Duration;

use futures_util::future::join_all;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use weir_protocol::status::cluster::TimedOperation;
use weir_runtime::moment::Moment;
use weir_runtime::traced_message::Label;
use weir_session::messages::Challenge;

use super::{Storm, StormTarget};
use crate::clients::pool::MachinePool;

/// Number of rows that each request checks.
const PROBES: usize = 10;

impl Storm {
    /// Sends the storm's verification requests, each for a random target.
    pub(super) async fn verify_all(&self, rng: &mut ChaCha8Rng) {
        let client = self.machines.for_client(&format!("client/{}/verifier", self.label));
        let plan_request = |number: u32| {
            let target = self.targets.choose(rng).expect("a storm has a target");
            let due =
                self.start().after(Duration::from_secs(number.into()) / self.plan.verifications);
            self.verify(client.starting_at(self.node_of(number)), target, due)
        };
        join_all((0..self.plan.verification_count() as u32).map(plan_request)).await;
    }

    async fn verify(&self, machines: MachinePool, target: &StormTarget, due: Moment) {
        let request = self.requests.begin(TimedOperation::VerificationProbe, target.name(), due);
        let latency = self.link.sample(0.5);
        self.clock.sleep(due.after(latency).since(self.clock.now())).await;

        let process = machines.process().await;
        let Some(session) = target.session() else {
            return self.requests.reject(request, self.clock.now());
        };
        let verification = process.node.verify(session, Challenge::Random { probes: PROBES });
        let response =
            machines.request(&process, Some(session), || Label::new("Verify"), verification).await;

        let received_at = self.clock.now().after(latency);
        match response {
            Some(Ok(_)) => self.requests.complete(request, received_at),
            Some(Err(_)) | None => self.requests.reject(request, received_at),
        }
    }
}
