//! The SDK's view of the server: its tools and resources, as far as the caller may see them.

use std::borrow::Cow;

use futures_util::FutureExt;
use rmcp::model::{
    CacheScope, CallToolRequestParams, CallToolResponse, Implementation,
    ListResourceTemplatesResult, ListResourcesResult, ListToolsResult, PaginatedRequestParams,
    ReadResourceRequestParams, ReadResourceResponse, ReadResourceResult, Resource,
    ResourceContents, ResourceTemplate, ServerCapabilities, ServerConfig,
};
use rmcp::service::RequestContext;
use rmcp::{ErrorData, RoleServer, ServerHandler};
use rmcp_actix_web::transport::on_request_extensions;
use serde_json::json;
use weir_http::access::Access;
use weir_http::error::HttpProblem;
use weir_protocol::problem::ProblemKind;
use weir_runtime::tasks::race;

use crate::executor::Executor;
use crate::files::FileRoot;
use crate::output::{describe, shorten, to_result};
use crate::pages;
use crate::summary::resource_uri;
use crate::tool::{Call, Outcome, Tool};
use crate::tools::{TOOLS, list_page};

const INSTRUCTIONS: &str = "weir solves sparse linear systems A x = b, and the flows in networks. \
    Use it instead of doing linear algebra yourself. `sublinear_solver_stream` solves a system \
    and keeps it in a session. `update_session` changes entries of A or b and returns the new \
    solution, which is often faster than solving again. `solver_verification` checks a solution. \
    `what_if` evaluates changes without applying them. Indices start at 0. An error bound is \
    `proven` or `estimated`, or has the kind `none` if it is unknown. Report it, or that it is \
    unknown, with any number that you quote, and say if it rests on doubtful inputs. Text is \
    rounded to seven significant digits; the bounds apply to the structured content, which has \
    all digits.";

/// How long a client may cache the tools and templates. They change only with its permissions.
const LIST_TTL_MS: u64 = 60_000;

/// Over HTTP both fields are `None`, and each request brings its own executor.
#[derive(Debug, Clone, Default)]
pub(crate) struct Handler {
    pub executor: Option<Executor>,
    pub files: Option<FileRoot>,
}

type Context = RequestContext<RoleServer>;

impl Handler {
    /// Runs `job` with the caller's access, until it completes or the client cancels the request.
    async fn run<T: Send + 'static>(
        &self,
        context: &Context,
        job: impl AsyncFnOnce(Access) -> T + Send + 'static,
    ) -> Result<T, ErrorData> {
        let executor = on_request_extensions(&context.extensions)
            .and_then(|extensions| extensions.get::<Executor>());
        let executor = executor.or(self.executor.as_ref()).expect("each transport has an executor");
        let output = race(context.ct.cancelled().map(|()| None), executor.run(job)).await;
        output.ok_or_else(|| {
            ErrorData::internal_error("the request was cancelled or has failed", None)
        })
    }
}

impl ServerHandler for Handler {
    fn get_info(&self) -> ServerConfig {
        ServerConfig::new(ServerCapabilities::builder().enable_tools().enable_resources().build())
            .with_server_info(Implementation::new("weir", env!("CARGO_PKG_VERSION")))
            .with_instructions(INSTRUCTIONS)
    }

    async fn list_tools(
        &self,
        _: Option<PaginatedRequestParams>,
        context: Context,
    ) -> Result<ListToolsResult, ErrorData> {
        let permitted = async |access: Access| {
            Vec::from_iter(TOOLS.iter().filter(|tool| access.node.require(tool.permission).is_ok()))
        };
        let tools = self.run(&context, permitted).await?;
        let tools = tools.into_iter().map(|tool| tool.describe(self.files.as_ref())).collect();
        let list = ListToolsResult::with_all_items(tools);
        Ok(list.with_ttl_ms(LIST_TTL_MS).with_cache_scope(CacheScope::Private))
    }

    async fn call_tool(
        &self,
        request: CallToolRequestParams,
        context: Context,
    ) -> Result<CallToolResponse, ErrorData> {
        let tool = TOOLS.iter().find(|tool| tool.name == request.name).ok_or_else(|| {
            let known = Vec::from_iter(TOOLS.iter().map(|tool| tool.name)).join(", ");
            let message = format!("unknown tool `{}`; use one of: {known}", shorten(&request.name));
            ErrorData::invalid_params(message, None)
        })?;
        let arguments = request.arguments.unwrap_or_default();
        let files = self.files.clone();
        let progress = context.meta.get_progress_token().map(|token| (context.peer.clone(), token));

        let job = async move |access: Access| {
            let call = Call { access: access.clone(), arguments, files, progress };
            let outcome = run_tool(tool, call).await.map_err(|HttpProblem(problem)| *problem);
            if let Err(problem) = &outcome {
                access.record_denial(problem.kind);
            }
            to_result(outcome)
        };
        Ok(self.run(&context, job).await?.into())
    }

    async fn list_resource_templates(
        &self,
        _: Option<PaginatedRequestParams>,
        _: Context,
    ) -> Result<ListResourceTemplatesResult, ErrorData> {
        let template = ResourceTemplate::new(pages::TEMPLATE, "solution")
            .with_description(pages::DESCRIPTION)
            .with_mime_type("application/json");
        let list = ListResourceTemplatesResult::with_all_items(vec![template]);
        Ok(list.with_ttl_ms(LIST_TTL_MS).with_cache_scope(CacheScope::Public))
    }

    async fn list_resources(
        &self,
        request: Option<PaginatedRequestParams>,
        context: Context,
    ) -> Result<ListResourcesResult, ErrorData> {
        let after = request.and_then(|request| request.cursor);
        let list = async move |access: Access| {
            let page = async {
                access.check_rate_limit()?;
                list_page(&access, after.as_deref()).await
            };
            page.await.map_err(|problem| to_error(&access, &problem, None))
        };
        let page = self.run(&context, list).await??;
        let resources = page.sessions.iter().map(|session| {
            let name = session.position().name;
            Resource::new(resource_uri(name), format!("x of {name}"))
                .with_mime_type("application/json")
        });
        let mut list = ListResourcesResult::with_all_items(resources.collect());
        list.next_cursor = page.next;
        Ok(list.with_ttl_ms(0).with_cache_scope(CacheScope::Private))
    }

    async fn read_resource(
        &self,
        ReadResourceRequestParams { uri, .. }: ReadResourceRequestParams,
        context: Context,
    ) -> Result<ReadResourceResponse, ErrorData> {
        let read = async move |access: Access| match pages::read(&access, &uri).await {
            Ok(page) => {
                Ok(ResourceContents::text(page, shorten(&uri)).with_mime_type("application/json"))
            }
            Err(problem) => Err(to_error(&access, &problem, Some(&uri))),
        };
        let result = ReadResourceResult::new(vec![self.run(&context, read).await??]);
        Ok(result.with_ttl_ms(0).with_cache_scope(CacheScope::Private).into())
    }
}

/// Runs a tool for as long as its caller has the permission for it.
async fn run_tool(tool: &Tool, call: Call) -> Outcome {
    let access = call.access.clone();
    access.node.require(tool.permission)?;
    if tool.is_rate_limited {
        access.check_rate_limit()?;
    }
    race(access.revoked().map(|problem| Err(problem.into())), (tool.run)(call)).await
}

fn to_error(access: &Access, HttpProblem(problem): &HttpProblem, uri: Option<&str>) -> ErrorData {
    access.record_denial(problem.kind);
    let message = Cow::from(describe(problem));
    let data = uri.map(|uri| json!({ "uri": shorten(uri) }));
    match problem.kind {
        ProblemKind::UnknownSession | ProblemKind::NotFound => {
            ErrorData::resource_not_found(message, data)
        }
        kind if kind.status() < 500 => ErrorData::invalid_params(message, data),
        _ => ErrorData::internal_error(message, data),
    }
}
