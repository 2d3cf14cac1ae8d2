//! Endpoints that list what a backup contains, and export and import one item of it.

use actix_web::http::Method;
use actix_web::http::header::LOCATION;
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use weir_node::OnDamage;
use weir_policy::access::{Permission, Tenant};
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::status::SessionStatus;
use weir_protocol::storage::backup::{
    BackupError, BackupManifest, EXPORT_MEDIA_TYPE, ImportedFeed, ImportedKeys, decode_feed,
    decode_roster, from_export,
};
use weir_session::import::ImportedSession;

use crate::access::{Access, AccessRule};
use crate::api::download::{download_slot, reserved_json, reserved_response};
use crate::api::feeds::{feed_not_found, parse_feed_name};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;
use crate::request::params::{
    TenantParams, VersionParams, params, parse_session_name, path_prefix,
};

#[derive(Debug, Deserialize, JsonSchema)]
struct ExportParams {
    #[serde(flatten)]
    #[expect(dead_code, reason = "`in_requested_tenant` reads it")]
    tenant: TenantParams,
    #[serde(flatten)]
    version: VersionParams,
    /// If the session is damaged in the store, export it at the last version that is intact.
    #[serde(default)]
    salvage: bool,
}

pub(crate) const EXPORT_SESSION: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/export",
    // An export names the senders of updates, which a reader or a signed link does not see.
    access: AccessRule::requires(Permission::Solve),
    handler: |route| route.to(export),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("exportSession", Tag::Sessions, "Export a session")
            .description(
                "Returns a backup of one live session, for `POST /api/v1/import` or `weir \
                 restore`. An evicted session stays in the store.",
            )
            .query::<ExportParams>()
            .response(200, "The exported session")
            .content(200, EXPORT_MEDIA_TYPE, json!({ "type": "string", "format": "binary" }))
            .problems(&[UnknownSession, NotAcceptable, NotLive, SessionEnded, SolutionNotReady])
            .problems(&[Busy, TooManySessions, InsufficientMemory])
    },
};

async fn export(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &[EXPORT_MEDIA_TYPE])?;
    let ExportParams { version, salvage, .. } = params(&request)?;
    let access = access.at_least(version.at_least).in_requested_tenant(&request)?;
    let session = access.authorize_session(parse_session_name(&path)?).await?;
    let slot = download_slot(&access).await?;
    let (export, memory) = if salvage {
        access.node.salvage(session).await?
    } else {
        access.node.export(session).await?
    };
    access.revalidate().await?;
    Ok(reserved_response(&access, export_head(), export, memory, slot))
}

fn export_head() -> HttpResponseBuilder {
    let mut head = HttpResponse::Ok();
    head.content_type(EXPORT_MEDIA_TYPE).insert_header(("cache-control", "no-store"));
    head
}

pub(crate) const IMPORT_SESSION: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/import",
    access: AccessRule::requires(Permission::Solve),
    handler: |route| route.to(import),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("importSession", Tag::Sessions, "Import a session")
            .description(
                "Creates a live session from an exported one, with the same name and tenant and a \
                 new internal ID. It never replaces a session. If the server has a store, the \
                 import succeeds only once the session is durable. `tenant` overrides the \
                 exported tenant. The keys of its agents are registered, except for names that \
                 have one. A new key requires the `change` permission.",
            )
            .query::<TenantParams>()
            .body(EXPORT_MEDIA_TYPE, json!({ "type": "string", "format": "binary" }))
            .json::<SessionStatus>(201, "The new session")
            .header(201, "Location", "The URL of the session.", json!({ "type": "string" }))
            .problems(&[InvalidQuery, InvalidSystem, UnknownSession, SessionExists, OutcomeUnknown])
            .problems(&[TooManySessions, InsufficientMemory, TooManyFeeds, StoredLimitReached])
            .problems(&[UpgradeIncomplete])
            .problems(&[AgentConflict, TooManyAgents])
    },
};

async fn import(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let TenantParams { tenant } = params(&request)?;
    access.authorize()?;
    let (mut imported, _memory) =
        access.decoder.read_export(&request, payload, ImportedSession::from_export).await?;
    access.revalidate().await?;

    imported.tenant = tenant.map_or(imported.tenant, |name| Tenant::new(&name));
    let session = access.node.import(imported).await;
    let session = session.map_err(|error| explain_import_error(error.into()))?;
    let status = access.node.status(session).await?;

    // The name would be looked up in the caller's tenant, which may be another one.
    let location = format!("{}/api/v1/sessions/{session}", path_prefix(&request));
    Ok(HttpResponse::Created().insert_header((LOCATION, location)).json(status))
}

fn explain_import_error(problem: Problem) -> Problem {
    match problem.kind {
        kind @ ProblemKind::SessionExists => Problem::new(kind, "a session of that name exists")
            .with_hint("delete it first to replace it"),
        _ if problem == Problem::forbidden(Permission::Change) => {
            problem.with_hint("the session has keys of agents, which the import would register")
        }
        _ if problem == Problem::forbidden(Permission::Admin) => {
            problem.with_hint("pass your own tenant as `?tenant=NAME`")
        }
        _ => problem,
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
struct FeedExportParams {
    #[serde(flatten)]
    #[expect(dead_code, reason = "`in_requested_tenant` reads it")]
    tenant: TenantParams,
    /// Leave out the updates that are damaged in the store, instead of failing.
    #[serde(default)]
    salvage: bool,
}

pub(crate) const EXPORT_FEED: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/feeds/{name}/export",
    access: AccessRule::requires(Permission::Admin),
    handler: |route| route.to(export_feed),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("exportFeed", Tag::Updates, "Export a feed")
            .description(
                "Returns a backup of one feed, with its retained updates and their idempotency \
                 keys, for `POST /api/v1/import/feed` or `weir restore`.",
            )
            .query::<FeedExportParams>()
            .response(200, "The exported feed")
            .content(200, EXPORT_MEDIA_TYPE, json!({ "type": "string", "format": "binary" }))
            .problems(&[NotFound, NotAcceptable, FeedDamaged, Busy, InsufficientMemory])
    },
};

async fn export_feed(
    request: HttpRequest,
    name: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &[EXPORT_MEDIA_TYPE])?;
    let FeedExportParams { salvage, .. } = params(&request)?;
    access.authorize()?;
    let access = access.in_requested_tenant(&request)?;
    let feed = parse_feed_name(&name)?;
    let on_damage = if salvage { OnDamage::Salvage } else { OnDamage::Fail };

    let slot = download_slot(&access).await?;
    let Some((export, memory)) = access.node.export_feed(feed, on_damage).await? else {
        return Err(feed_not_found(format!("feed `{name}` not found")).into());
    };
    access.revalidate().await?;
    Ok(reserved_response(&access, export_head(), export, memory, slot))
}

pub(crate) const IMPORT_FEED: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/import/feed",
    access: AccessRule::requires(Permission::Admin),
    handler: |route| route.to(import_feed),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("importFeed", Tag::Updates, "Import a feed")
            .description(
                "Creates a feed from an exported one, with all its updates or not at all. A retry \
                 of one of them is then a duplicate, but no session receives them. It never \
                 changes a feed that exists or has followers.",
            )
            .body(EXPORT_MEDIA_TYPE, json!({ "type": "string", "format": "binary" }))
            .json::<ImportedFeed>(200, "The feed was created")
            .problems(&[FeedExists, TooManyFeeds, InsufficientMemory, StoreFull])
    },
};

async fn import_feed(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.authorize()?;
    let decode = |export: &[u8]| from_export(export).and_then(decode_feed).map_err(malformed);
    let (feed, _memory) = access.decoder.read_export(&request, payload, decode).await?;
    access.revalidate().await?;
    Ok(HttpResponse::Ok().json(access.node.import_feed(feed).await?))
}

pub(crate) const IMPORT_AGENT_KEYS: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/import/agent-keys",
    access: AccessRule::requires(Permission::Admin),
    handler: |route| route.to(import_agent_keys),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("importAgentKeys", Tag::Updates, "Import the registered keys of a tenant")
            .description(
                "Registers the keys in a backup that has only those of one tenant. A name that has \
                 a key keeps it, and a server with a static roster registers none.",
            )
            .body(EXPORT_MEDIA_TYPE, json!({ "type": "string", "format": "binary" }))
            .json::<ImportedKeys>(200, "The other keys are registered")
            .problems(&[AgentConflict, TooManyAgents, InsufficientMemory, StoreFull])
    },
};

async fn import_agent_keys(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.authorize()?;
    let decode = |export: &[u8]| from_export(export).and_then(decode_roster).map_err(malformed);
    let ((tenant, keys), _memory) = access.decoder.read_export(&request, payload, decode).await?;
    access.revalidate().await?;
    Ok(HttpResponse::Ok().json(access.node.import_keys(tenant, keys).await?))
}

fn malformed(error: BackupError) -> Problem {
    Problem::new(ProblemKind::MalformedBody, error.to_string())
        .with_hint("send an export unchanged, as with `curl --data-binary`")
}

pub(crate) const GET_MANIFEST: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/backup-manifest",
    access: AccessRule::requires(Permission::Admin),
    handler: |route| route.to(manifest),
    operation: |operation| {
        operation
            .named("getBackupManifest", Tag::Sessions, "List what to back up")
            .description("Lists the live sessions of all tenants, even if no node has loaded them, and their \
                 feeds and registered keys.")
            .json::<BackupManifest>(200, "The contents of a complete backup")
            .problems(&[ProblemKind::NotAcceptable, ProblemKind::InsufficientMemory])
            .problems(&[ProblemKind::OwnerUnreachable])
    },
};

async fn manifest(request: HttpRequest, access: Access) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.authorize()?;
    let manifest = access.node.backup_manifest(access.configured_tenants()).await?;
    Ok(reserved_json(&access, &manifest)?)
}
