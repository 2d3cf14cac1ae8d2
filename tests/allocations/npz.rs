//! Hostile NumPy archives. Each array of each kind of archive takes each element type in turn.

use std::collections::BTreeMap;
use std::io::Write;

use flate2::Compression;
use flate2::write::DeflateEncoder;
use rawzip::{CompressionMethod, ZipArchiveWriter};
use weir_http::request::raw::RawRequest;
use weir_http::router::ALL_ROUTES_DOCUMENT;
use weir_policy::ids::SessionName;
use weir_protocol::costs::CostUpdate;
use weir_protocol::queries::block::RightHandSides;
use weir_protocol::solve::SolveRequest;
use weir_protocol::solve::options::RequestOptions;
use weir_session::prepared::PreparedSession;
use weir_solver::advanced::analysis::Analysis;

use crate::server::{Head, Server};
use crate::{Decode, peak_bytes};

const NPZ: &str = "application/x-npz";
/// Longer than an array in JSON, because an element may take as little as one byte.
const LENGTH: usize = 4 * crate::LENGTH;

#[derive(Debug, Clone, Copy)]
enum Element {
    Byte,
    /// A byte, in an array whose header is as long as NumPy allows.
    ByteAfterLongHeader,
    /// The index of the element in its array.
    Position,
    Float,
    EqualLabel,
    DistinctLabel,
    InvalidText,
}

impl Element {
    const ALL: [Self; 7] = [
        Self::Byte,
        Self::ByteAfterLongHeader,
        Self::Position,
        Self::Float,
        Self::EqualLabel,
        Self::DistinctLabel,
        Self::InvalidText,
    ];

    fn dtype(self) -> &'static str {
        match self {
            Self::Byte | Self::ByteAfterLongHeader => "|u1",
            Self::Position => "<u2",
            Self::Float => "<f8",
            Self::EqualLabel | Self::DistinctLabel => "<U1",
            Self::InvalidText => "|S16",
        }
    }

    fn encode(self, position: usize) -> Vec<u8> {
        match self {
            Self::Byte | Self::ByteAfterLongHeader => vec![1],
            Self::Position => (position as u16).to_le_bytes().into(),
            Self::Float => 1_f64.to_le_bytes().into(),
            Self::EqualLabel => u32::from('n').to_le_bytes().into(),
            Self::DistinctLabel => (0x1_0000 + position as u32).to_le_bytes().into(),
            Self::InvalidText => vec![0xff; 16],
        }
    }

    /// Returns an `.npy` file of this shape.
    fn array(self, shape: &[usize]) -> Vec<u8> {
        let length = shape.iter().product();
        let data = Vec::from_iter((0..length).flat_map(|position| self.encode(position)));
        let padding = if matches!(self, Self::ByteAfterLongHeader) { 9_900 } else { 0 };
        npy(self.dtype(), shape, padding, &data)
    }
}

/// Returns an `.npy` file whose header ends with `padding` spaces.
fn npy(dtype: &str, shape: &[usize], padding: usize, data: &[u8]) -> Vec<u8> {
    let shape = String::from_iter(shape.iter().map(|length| format!("{length},")));
    let header = format!("{{'descr': '{dtype}', 'fortran_order': True, 'shape': ({shape})}}");
    let header = header + &" ".repeat(padding);
    let length = u16::try_from(header.len()).unwrap().to_le_bytes();
    [b"\x93NUMPY\x01\x00", &length[..], header.as_bytes(), data].concat()
}

fn indices(values: &[usize]) -> Vec<u8> {
    let data = Vec::from_iter(values.iter().flat_map(|&value| (value as u32).to_le_bytes()));
    npy("<u4", &[values.len()], 0, &data)
}

/// The `.npy` files of an archive, by name.
type Arrays = BTreeMap<&'static str, Vec<u8>>;

fn zip(arrays: &Arrays, method: CompressionMethod) -> Vec<u8> {
    let mut archive = ZipArchiveWriter::new(vec![]);
    for (name, array) in arrays {
        let name = format!("{name}.npy");
        let file = archive.new_file(name.as_str()).compression_method(method);
        let (mut entry, config) = file.start().unwrap();

        let output: Box<dyn Write> = match method {
            CompressionMethod::STORE => Box::new(&mut entry),
            _ => Box::new(DeflateEncoder::new(&mut entry, Compression::fast())),
        };
        let mut writer = config.wrap(output);
        writer.write_all(array).unwrap();
        let (output, descriptor) = writer.finish().unwrap();
        drop(output);
        entry.finish(descriptor).unwrap();
    }
    archive.finish().unwrap()
}

/// Returns an update for each group of arrays that the API reference names.
fn updates() -> Vec<Arrays> {
    let operation = &ALL_ROUTES_DOCUMENT["paths"]["/api/v1/swarm/costs"]["post"];
    let description = &operation["requestBody"]["content"][NPZ]["schema"]["description"];
    let mut groups = BTreeMap::<&str, Arrays>::new();
    for name in description.as_str().unwrap().split('`').skip(1).step_by(2) {
        if let Some((group, _)) = name.rsplit_once('_') {
            groups.entry(group).or_default().insert(name, Element::Byte.array(&[LENGTH]));
        }
    }
    assert!(groups.len() >= 4, "{description}");
    groups.into_values().collect()
}

/// Returns the identity in each of SciPy's formats, and a system of one unknown.
fn systems() -> Vec<Arrays> {
    let system = |format: &str,
                  order: usize,
                  data_shape: &[usize],
                  index_arrays: &[(&'static str, &[u8])]| {
        let mut arrays = Arrays::from([
            ("format", npy("|S3", &[], 0, format.as_bytes())),
            ("shape", indices(&[order, order])),
            ("data", Element::Byte.array(data_shape)),
            ("b", Element::Byte.array(&[order])),
        ]);
        arrays.extend(index_arrays.iter().map(|(name, array)| (*name, array.to_vec())));
        arrays
    };
    let positions = Element::Position.array(&[LENGTH]);
    let pointers = Element::Position.array(&[LENGTH + 1]);
    let compressed = [("indptr", &pointers[..]), ("indices", &positions)];
    vec![
        system("csr", LENGTH, &[LENGTH], &compressed),
        system("csc", LENGTH, &[LENGTH], &compressed),
        system("bsr", LENGTH, &[LENGTH, 1, 1], &compressed),
        system("coo", LENGTH, &[LENGTH], &[("row", &positions), ("col", &positions)]),
        system("dia", LENGTH, &[1, LENGTH], &[("offsets", &indices(&[0]))]),
        system("dia", LENGTH, &[3, LENGTH], &[("offsets", &indices(&[0, 1, 2]))]),
        system("csr", 1, &[1], &[("indptr", &indices(&[0, 1])), ("indices", &indices(&[0]))]),
    ]
}

fn blocks() -> Vec<Arrays> {
    let block = |element: Element| Arrays::from([("b", element.array(&[LENGTH / 2, 2]))]);
    Element::ALL.map(block).into()
}

fn check_endpoint(server: &mut Server, operation: &str) {
    let (archives, decode): (_, Decode) = match operation.rsplit('/').next().unwrap() {
        "costs" => (updates(), |body| {
            drop(CostUpdate::from_npz(body, SessionName::new("a").unwrap(), None));
        }),
        // Many of these are singular. The copy that their solver makes is not request memory.
        "sessions" | "solve-stream" | "system" => (systems(), |body| {
            let request = SolveRequest::from_files(body, None, RequestOptions::default());
            if let Ok(assembled) = request.and_then(SolveRequest::assemble) {
                drop(Analysis::new(&assembled.system));
            }
        }),
        "solve" => (blocks(), |body| drop(RightHandSides::from_npz(body))),
        _ => panic!("add the archives of {operation}"),
    };

    let operation = operation.replace("swarm/costs", "swarm/costs?session_id=a");
    let mut check = |arrays: &Arrays, method, description: &str| {
        let body = zip(arrays, method);
        let description = format!("{:?} with {description}, {method:?}", arrays.keys());
        server.check(Head::new(&operation, NPZ), &body, peak_bytes(decode, &body), &description);
    };

    let replacements = Element::ALL.map(|element| (element, element.array(&[LENGTH])));
    for arrays in archives {
        check(&arrays, CompressionMethod::STORE, "no change");
        check(&arrays, CompressionMethod::DEFLATE, "no change");
        for &name in arrays.keys() {
            for (element, array) in &replacements {
                let mut changed = arrays.clone();
                changed.insert(name, array.clone());
                check(&changed, CompressionMethod::DEFLATE, &format!("{name} of {element:?}"));
            }
        }
    }
}

#[test]
fn every_archive_reserves_what_it_allocates() {
    let mut server = Server::start();
    for (path, methods) in ALL_ROUTES_DOCUMENT["paths"].as_object().unwrap() {
        for (method, description) in methods.as_object().unwrap() {
            if description["requestBody"]["content"].get(NPZ).is_some() {
                check_endpoint(&mut server, &format!("{} {path}", method.to_uppercase()));
            }
        }
    }
    server.finish();
}

#[test]
fn data_before_an_archive_does_not_hide_its_size() {
    let archive = zip(&updates()[0], CompressionMethod::DEFLATE);
    let body = [b"#", &archive[..]].concat();
    assert!(CostUpdate::from_npz(&body, SessionName::new("a").unwrap(), None).is_err());
}

#[test]
fn empty_rows_of_a_matrix_file_are_reserved() {
    let file = b"%%MatrixMarket matrix coordinate real general\n100000 100000 1\n1 1 1\n";
    let build = || {
        let matrix = file.to_vec();
        let options = RequestOptions::default();
        let raw = RawRequest::Files { matrix, vector: None, initial_guess: None, options };
        drop(PreparedSession::try_from(raw.decode().unwrap().assemble().unwrap()));
    };
    let allocated = allocation_counter::measure(build).bytes_max;
    assert!(allocated > 1 << 20, "{allocated}");

    let mut server = Server::start();
    let head = Head::new("POST /api/v1/sessions", "application/x-matrix-market");
    server.check(head, file, allocated, "100,000 empty rows");
    server.finish();
}
