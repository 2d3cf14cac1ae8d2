//! Problem details (RFC 9457), the format of all error responses, and conversions from the errors
//! of lower layers. The problem types are defined in `kind`.

mod category;
mod kind;
pub mod warning;

use std::time::Duration;

pub use category::ProblemCategory;
pub use kind::ProblemKind;
pub(crate) use kind::ProblemType;
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use weir_policy::access::Permission;
use weir_policy::request_memory::MemoryError;
use weir_policy::tenant_quota::{QuotaError, QuotaKind};
use weir_solver::advanced::{Diagnosis, MethodError};
use weir_solver::{Error, NetworkError, NetworkField};

use crate::json::{FieldError, FieldErrors, finite, is_default, to_vec};

/// An error response, in the problem details format (RFC 9457).
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct Problem {
    #[serde(flatten)]
    #[schemars(with = "ProblemType")]
    pub kind: ProblemKind,
    /// Human-readable explanation of this occurrence of the problem.
    pub detail: String,
    /// The validation errors in individual fields of the rejected request, each with its location.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<ProblemEntry>,
    /// Number of further field errors that are not listed in `errors`.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1))]
    pub errors_omitted: u64,
    /// A suggestion to the client for how to fix the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Seconds after which a retry may succeed. Also sent as the `Retry-After` header.
    #[serde(rename = "retry_after_s", serialize_with = "serialize_seconds")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<f64>")]
    pub retry_after: Option<Duration>,
    #[serde(flatten)]
    pub extensions: Option<Box<ProblemExtensions>>,
}

fn serialize_seconds<S: Serializer>(
    duration: &Option<Duration>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    duration.map(|duration| duration.as_secs_f64()).serialize(serializer)
}

/// Extra fields of an RFC 9457 error response that only some errors have: the session's owner, the
/// missing permission, the exceeded rate limits or quota, or a similar name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ProblemExtensions {
    /// URL of the node that owns the session, if that is not the responding node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(url)]
    pub owner: Option<String>,
    /// The permission that the caller lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub required_permission: Option<Permission>,
    /// The rate limits that were exceeded.
    #[serde(rename = "violated-policies", skip_serializing_if = "Vec::is_empty")]
    pub violated_policies: Vec<&'static str>,
    /// The tenant's quota that would be exceeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<QuotaKind>,
    /// The value of that quota: a count, or a size in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// The existing name that is most similar to an unknown one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub closest: Option<String>,
}

/// An error in one field of a request.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct ProblemEntry {
    /// JSON pointer into the body; `?name` for a query parameter.
    pub pointer: String,
    pub detail: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub found: Option<String>,
    /// The current value of the entry of `A` or `b` that a rejected edit targets. Present if
    /// `old_value` was stale or an addition would overflow, and the caller has the `read`
    /// permission.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "finite")]
    pub current: Option<f64>,
}

impl From<&FieldError> for ProblemEntry {
    fn from(FieldError { pointer, expected, found }: &FieldError) -> Self {
        Self {
            pointer: pointer.clone(),
            detail: format!("expected {expected}, found {found}"),
            expected: Some(expected.clone()),
            found: Some(found.clone()),
            current: None,
        }
    }
}

impl Problem {
    pub fn new(kind: ProblemKind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            detail: detail.into(),
            errors: vec![],
            errors_omitted: 0,
            hint: None,
            retry_after: None,
            extensions: None,
        }
    }

    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    pub fn with_retry_after(self, retry_after: Duration) -> Self {
        Self { retry_after: Some(retry_after), ..self }
    }

    /// Adds the URL of the node that owns the session, or is presumed to.
    pub fn with_owner(self, owner: String) -> Self {
        let extensions = ProblemExtensions { owner: Some(owner), ..ProblemExtensions::default() };
        Self { extensions: Some(Box::new(extensions)), ..self }
    }

    /// Returns the problem for a caller that lacks `permission`.
    pub fn forbidden(permission: Permission) -> Self {
        let detail = format!(
            "the API key or token lacks the `{permission}` permission; ask the operator to grant it"
        );
        Self {
            extensions: Some(Box::new(ProblemExtensions {
                required_permission: Some(permission),
                ..ProblemExtensions::default()
            })),
            ..Self::new(ProblemKind::InsufficientPermissions, detail)
        }
    }

    /// Returns a problem of `kind` with the one error "expected …, found …" at `pointer`.
    pub fn at(
        kind: ProblemKind,
        pointer: impl Into<String>,
        expected: impl Into<String>,
        found: impl Into<String>,
    ) -> Self {
        let mut errors = FieldErrors::default();
        let error =
            FieldError { pointer: pointer.into(), expected: expected.into(), found: found.into() };
        errors.push(error);
        Self::from_field_errors(kind, &errors)
    }

    /// Returns a problem of `kind` that lists `field_errors` and summarizes the first one in
    /// `detail`.
    pub fn from_field_errors(kind: ProblemKind, field_errors: &FieldErrors) -> Self {
        let errors: Vec<ProblemEntry> =
            field_errors.list().iter().map(ProblemEntry::from).collect();
        let total = field_errors.count();
        let detail = match errors.as_slice() {
            [only] => format!("{}: {}", describe_pointer(&only.pointer), only.detail),
            [first, ..] => {
                format!(
                    "{total} errors; the first is at {}: {}",
                    describe_pointer(&first.pointer),
                    first.detail
                )
            }
            [] => kind.title().to_owned(),
        };
        Self { errors, errors_omitted: field_errors.omitted(), ..Self::new(kind, detail) }
    }

    /// Returns the problem for `error` in the value at `pointer`: `unknown-name` if a name is
    /// unknown, and otherwise `kind`.
    pub fn from_network_error(kind: ProblemKind, pointer: String, error: &NetworkError) -> Self {
        let kind = if error.is_unknown_name { ProblemKind::UnknownName } else { kind };
        let NetworkError { expected, found, closest, .. } = error.clone();
        let problem = Self::at(kind, pointer, expected, found);
        let Some(closest) = closest else { return problem };

        let hint = format!("did you mean `{closest}`?");
        let extensions = ProblemExtensions { closest: Some(closest), ..Default::default() };
        Self { extensions: Some(Box::new(extensions)), ..problem.with_hint(hint) }
    }

    /// Encodes the problem as `application/problem+json`.
    pub fn to_json(&self) -> Vec<u8> {
        to_vec(self)
    }
}

fn describe_pointer(pointer: &str) -> &str {
    if pointer.is_empty() { "request body" } else { pointer }
}

/// Locates the error in a solve request. For an update or a query, whose caller knows the location
/// better, the problem has no `errors`.
impl From<&NetworkError> for Problem {
    fn from(error: &NetworkError) -> Self {
        let index = error.index;
        let pointer = match error.field {
            NetworkField::Labels => format!("/labels/{index}"),
            NetworkField::B => format!("/vector/{index}"),
            NetworkField::Ground => format!("/ground/{index}"),
            NetworkField::Outputs => format!("/outputs/{index}"),
            NetworkField::Inputs => format!("/inputs/{index}"),
            // The edges are given as columns, so no pointer selects one of them.
            NetworkField::Edges => {
                let problem =
                    Self::from_network_error(ProblemKind::InvalidSystem, "/edges".into(), error);
                return Self { detail: error.to_string(), ..problem };
            }
            NetworkField::BEdits
            | NetworkField::Entries
            | NetworkField::EdgeEdits
            | NetworkField::NewOutputs
            | NetworkField::RemoveEdges
            | NetworkField::RemoveNodes
            | NetworkField::AddNodes
            | NetworkField::NewGround
            | NetworkField::AddEdges
            | NetworkField::LimitEdits
            | NetworkField::RemoveInputs
            | NetworkField::AddInputs
            | NetworkField::InputValues
            | NetworkField::Selection => {
                let problem =
                    Self::from_network_error(ProblemKind::InvalidRequest, String::new(), error);
                return Self { detail: error.to_string(), errors: vec![], ..problem };
            }
        };
        Self::from_network_error(ProblemKind::InvalidSystem, pointer, error)
    }
}

impl From<QuotaError> for Problem {
    fn from(error: QuotaError) -> Self {
        // Sessions end or become idle without the client's help, but stored data stays.
        let is_temporary = !error.is_permanent() && error.kind != QuotaKind::StoredBytes;
        let quota = Some(error.kind);
        let limit = Some(error.limit);
        Self {
            retry_after: is_temporary.then_some(Duration::from_secs(2)),
            extensions: Some(Box::new(ProblemExtensions { quota, limit, ..Default::default() })),
            ..Self::new(ProblemKind::TenantOverQuota, error.to_string()).with_hint(error.hint())
        }
    }
}

impl From<MemoryError> for Problem {
    fn from(error: MemoryError) -> Self {
        let problem = Self::new(ProblemKind::InsufficientMemory, error.to_string());
        if error.is_permanent() {
            problem.with_hint(
                "send or request less at a time, or ask the operator to raise \
                 `--max-request-memory` or the tenant's `memory` quota",
            )
        } else {
            problem
                .with_hint("retry when other responses have been read, or close unused watches")
                .with_retry_after(Duration::from_secs(1))
        }
    }
}

impl From<MethodError> for Problem {
    fn from(rejection: MethodError) -> Self {
        let detail = rejection.to_string();
        let hint = Error::from(Diagnosis::Rejected(rejection.clone())).hint().map(str::to_owned);

        let (kind, pointer) = match &rejection {
            MethodError::ZeroDiagonal { .. }
            | MethodError::NotSymmetric { .. }
            | MethodError::NotPositiveDefinite { .. }
            | MethodError::UnsuitableMatrix { .. } => {
                (ProblemKind::UnsuitableMethod, "/method".to_owned())
            }
            MethodError::UnsupportedPreconditioner { .. } => {
                (ProblemKind::UnsuitableMethod, "/options/preconditioner".to_owned())
            }
            MethodError::GuessLength { .. } => {
                (ProblemKind::InvalidRequest, "/initial_guess".to_owned())
            }
            MethodError::GuessNotFinite { index, .. } => {
                (ProblemKind::InvalidRequest, format!("/initial_guess/{index}"))
            }
            MethodError::Option(error) => {
                (ProblemKind::InvalidRequest, format!("/options/{}", error.field))
            }
        };
        let (expected, found) = match rejection {
            MethodError::Option(error) => (Some(error.expected.to_owned()), Some(error.found)),
            MethodError::GuessLength { expected, found } => {
                (Some(format!("length {expected}")), Some(format!("length {found}")))
            }
            _ => (None, None),
        };

        let entry =
            ProblemEntry { pointer, detail: detail.clone(), expected, found, current: None };
        Self { errors: vec![entry], hint, ..Self::new(kind, detail) }
    }
}

#[cfg(test)]
mod tests {
    use weir_solver::MethodName;

    use super::*;

    #[test]
    fn rejection_includes_field_and_hint() {
        let problem = Problem::from(MethodError::NotPositiveDefinite {
            row: 3,
            value: -1.0,
            alternative: MethodName::Hybrid,
        });
        let text = String::from_utf8(problem.to_json()).unwrap();
        insta::assert_snapshot!(text, @r#"{"type":"/problems/unsuitable-method","title":"Unsuitable method","status":422,"category":"unsolvable","detail":"cg requires a positive definite matrix, but diagonal entry 3 is -1","errors":[{"pointer":"/method","detail":"cg requires a positive definite matrix, but diagonal entry 3 is -1"}],"hint":"use method `hybrid`, which selects a suitable method automatically"}"#);
    }
}
