//! Tests of the WebSocket API with third-party clients.

mod real_clients;
