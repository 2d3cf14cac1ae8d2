//! Deployment with Redis: the Kubernetes manifests and the probes.

mod kubernetes;
mod probes;
