//! A session's whole system on the wire: the copy that a client reads, the JSON body that replaces
//! it, and their encoding on links between nodes.

mod network;

use std::borrow::Cow;

use network::NetworkResponse;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_formats::numpy;
use weir_policy::ids::SystemVersion;
use weir_policy::request_memory::{MemoryError, Reservation};
use weir_policy::stored_bytes::checkpoint_bytes;
use weir_solver::advanced::{LinearSystem, Rows};
use weir_solver::{CsrMatrix, Network};

use crate::json::{is_default, to_reserved_vec, write_f64, write_u64};
use crate::parse::Json;
use crate::problem::Problem;
use crate::problem::warning::Warning;
use crate::solve::matrix::Matrix;
use crate::solve::options::RequestOptions;
use crate::solve::{PreparedSolve, SolveBody};

/// Number of array items per chunk of JSON text, which is then at most 200 KiB long.
const ITEMS_PER_CHUNK: usize = 8_192;

/// A copy of a session's `A` and `b` at one version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SystemSnapshot {
    pub system_version: SystemVersion,
    #[serde(with = "matrix_arrays")]
    pub matrix: CsrMatrix,
    pub b: Vec<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Network>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
}

/// A session's `A` and `b` at one version, in the form of a solve request.
// Only the schema is derived from this type. `SystemSnapshot::json_chunks` writes the text.
#[derive(JsonSchema)]
pub struct SystemResponse {
    pub system_version: SystemVersion,
    /// Absent if the system is built from `edges`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub matrix: Option<CsrMatrixResponse>,
    /// The right-hand side `b`; with `edges`, the injection at each node.
    pub vector: Vec<f64>,
    #[serde(flatten)]
    pub network: NetworkResponse,
}

#[derive(JsonSchema)]
#[schemars(inline)]
pub struct CsrMatrixResponse {
    pub rows: u32,
    pub cols: u32,
    /// Number of stored entries.
    pub nnz: u32,
    #[schemars(extend("const" = "csr"))]
    pub format: String,
    pub data: CsrArraysResponse,
}

/// The arrays of the matrix in CSR form. Column indices ascend within each row.
#[derive(JsonSchema)]
#[schemars(inline)]
pub struct CsrArraysResponse {
    pub row_pointers: Vec<u32>,
    pub col_indices: Vec<u32>,
    pub values: Vec<f64>,
}

impl SystemSnapshot {
    pub fn memory_bytes(&self) -> u64 {
        checkpoint_bytes(self.b.len(), self.matrix.nnz())
            + self.network.as_ref().map_or(0, Network::memory_bytes)
    }

    /// Returns the system as a request gives it, for [`json_chunks`](Self::json_chunks). It has its own
    /// values without the inputs, and with edges, `b` is the injection. O(nnz).
    #[must_use]
    pub fn into_given(self) -> Self {
        let Some(network) = &self.network else { return self };
        if let Some(injection) = network.b() {
            return Self { b: injection.into_owned(), ..self };
        }
        if !network.has_inputs() {
            return self;
        }
        let system = LinearSystem::new(self.matrix, self.b).expect("a session's system is valid");
        let (matrix, b) = network.exclude_inputs(system).into_parts();
        Self { matrix, b, ..self }
    }

    /// Renders the network's fields for [`json_chunks`](Self::json_chunks), and adds their size to
    /// `memory`.
    ///
    /// # Errors
    /// Fails if they do not fit into the budget.
    pub fn network_fields(&self, memory: &mut Reservation) -> Result<Vec<u8>, MemoryError> {
        let Some(network) = &self.network else { return Ok(vec![]) };
        let before = memory.bytes();
        // The definition of the network, and its columns.
        memory.grow(3 * network.memory_bytes())?;
        let mut text = to_reserved_vec(&NetworkResponse::from(network), memory)?;
        memory.shrink_to(before + text.len() as u64);

        // Turn `{…}` into `,…`, so that the fields continue the enclosing object.
        text[0] = b',';
        text.pop();
        Ok(if text.len() > 1 { text } else { vec![] })
    }

    /// Returns the system as a JSON solve request, in chunks that are rendered on demand. Every
    /// number parses back to the same bits.
    pub fn json_chunks(&self, network_fields: Vec<u8>) -> impl Iterator<Item = Vec<u8>> {
        let rows = Rows::from_matrix(&self.matrix);
        let n = self.b.len();
        let version = self.system_version.0;
        let nnz = self.matrix.nnz();
        let head = format!(r#"{{"system_version":{version}"#);
        let dimensions = format!(r#","matrix":{{"rows":{n},"cols":{n},"nnz":{nnz},"#);
        let has_edges = self.network.as_ref().is_some_and(Network::has_edges);
        let text = |text: &str| std::iter::once(text.as_bytes().to_vec());
        let write_index = |out: &mut Vec<u8>, index: u32| write_u64(out, index.into());

        let matrix = std::iter::once(dimensions.into_bytes())
            .chain(text(r#""format":"csr","data":{"row_pointers":["#))
            .chain(item_chunks(rows.pointers(), write_index))
            .chain(text(r#"],"col_indices":["#))
            .chain(item_chunks(rows.indices(), write_index))
            .chain(text(r#"],"values":["#))
            .chain(item_chunks(rows.values(), write_f64))
            .chain(text("]}}"));
        // A system with edges has them and its injections in place of `A` and `b`.
        let matrix = (!has_edges).then_some(matrix);

        std::iter::once(head.into_bytes())
            .chain(matrix.into_iter().flatten())
            .chain([network_fields])
            .chain(text(r#","vector":["#))
            .chain(item_chunks(&self.b, write_f64))
            .chain(text("]}"))
    }

    /// Returns the system as an `.npz` archive for `scipy.sparse.load_npz`. O(nnz).
    pub fn to_npz(&self) -> Vec<u8> {
        let mut archive = Vec::with_capacity(12 * (self.matrix.nnz() + self.b.len()) + 4_096);
        let rows = Rows::from_matrix(&self.matrix);
        numpy::write_system(&mut archive, rows, &self.b, self.system_version.0)
            .expect("writing to a Vec cannot fail");
        archive
    }
}

/// Renders the comma-separated items of a JSON array in chunks.
fn item_chunks<T: Copy>(items: &[T], write: fn(&mut Vec<u8>, T)) -> impl Iterator<Item = Vec<u8>> {
    items.chunks(ITEMS_PER_CHUNK).enumerate().map(move |(number, chunk)| {
        let mut out = vec![];
        for &item in chunk {
            if number > 0 || !out.is_empty() {
                out.push(b',');
            }
            write(&mut out, item);
        }
        out
    })
}

/// A validated system that is to replace a session's system.
#[derive(Debug)]
pub struct ReplacementRequest {
    pub system: LinearSystem,
    pub network: Option<Network>,
    pub warnings: Vec<Warning>,
}

impl ReplacementRequest {
    /// Parses a JSON body and assembles its system. O(nnz).
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        let parsed = Json::new(body).read(|ReplacementBody(body), findings| {
            body.validate(RequestOptions::default(), findings)
        })?;
        Ok(Self::from(parsed.into_request()?.assemble()?))
    }
}

impl From<PreparedSolve> for ReplacementRequest {
    /// Takes the system of a solve request, with a warning if that also sets options.
    fn from(request: PreparedSolve) -> Self {
        let PreparedSolve { system, network, initial_guess, options, stream, mut warnings } =
            request;
        if initial_guess.is_some() {
            warnings.push(ignored_options("/initial_guess"));
        }
        let defaults = RequestOptions::default();
        if options != defaults.solve || stream != defaults.stream {
            warnings.push(ignored_options("/options"));
        }
        Self { system, network, warnings }
    }
}

/// A solve request whose options have no effect.
#[derive(Deserialize)]
#[serde(transparent)]
pub struct ReplacementBody(SolveBody);

impl ReplacementBody {
    pub fn example() -> Value {
        json!({ "matrix": Matrix::example(), "vector": [1, 2, 3] })
    }
}

impl JsonSchema for ReplacementBody {
    fn schema_name() -> Cow<'static, str> {
        "System".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let description = "A system `A x = b` that replaces the system of a session. The options \
                           and the initial guess of a solve request are ignored, with a warning.";
        let mut schema = SolveBody::json_schema(generator);
        schema.insert("description".into(), description.into());
        schema.insert("examples".into(), json!([Self::example()]));
        schema
    }
}

fn ignored_options(pointer: &str) -> Warning {
    let detail = "ignored: the session keeps its options and starts from its current `x`";
    Warning { pointer: pointer.to_owned(), detail: detail.to_owned() }
}

/// Returns the square matrix with these CSR arrays, or `None` if they are invalid.
fn checked_matrix(pointers: Vec<u32>, indices: Vec<u32>, values: Vec<f64>) -> Option<CsrMatrix> {
    if pointers.first() != Some(&0) {
        return None;
    }
    let order = pointers.len() - 1;
    CsrMatrix::try_new((order, order), pointers, indices, values).ok()
}

/// Encodes a square matrix as CSR arrays.
mod matrix_arrays {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

    use super::{CsrMatrix, Rows, checked_matrix};

    pub(crate) fn serialize<S: Serializer>(
        matrix: &CsrMatrix,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let rows = Rows::from_matrix(matrix);
        (rows.pointers(), rows.indices(), rows.values()).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<CsrMatrix, D::Error> {
        let (pointers, indices, values) = Deserialize::deserialize(deserializer)?;
        checked_matrix(pointers, indices, values)
            .ok_or_else(|| de::Error::custom("the arrays are not a valid matrix"))
    }
}

/// Encodes a system as CSR arrays and `b`. Decoding validates them like any other input system.
pub mod system_arrays {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

    use super::{LinearSystem, checked_matrix};

    pub fn serialize<S: Serializer>(
        system: &LinearSystem,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let rows = system.rows();
        (rows.pointers(), rows.indices(), rows.values(), system.b()).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>, T: From<LinearSystem>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        let (pointers, indices, values, b) = Deserialize::deserialize(deserializer)?;
        checked_matrix(pointers, indices, values)
            .and_then(|matrix| LinearSystem::new(matrix, b).ok())
            .map(T::from)
            .ok_or_else(|| de::Error::custom("the arrays are not a valid linear system"))
    }
}
