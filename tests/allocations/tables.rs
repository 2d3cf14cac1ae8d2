//! Hostile tables of edges, injections and vectors, as they are and compressed.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use weir_formats::matrix_file::read_b;
use weir_protocol::solve::SolveRequest;
use weir_protocol::solve::options::RequestOptions;

use crate::server::{Head, Server};
use crate::{Decode, LENGTH, peak_bytes};

/// The name and the content of a part of a form.
type FormPart = (&'static str, &'static [u8]);

const EDGE: &[u8] = b"from,to,ohm\na,b,1\n";

fn decode_network(edges: &[u8], injections: &[&[u8]]) {
    let options = RequestOptions::default();
    let request = SolveRequest::from_edge_table(edges, &[], vec![], injections, options);
    drop(request.map(SolveRequest::assemble));
}

fn form(parts: &[(&str, &[u8])]) -> Vec<u8> {
    let mut body = vec![];
    for (name, content) in parts {
        write!(body, "--B\r\ncontent-disposition: form-data; name=\"{name}\"\r\n\r\n").unwrap();
        body.extend_from_slice(content);
        body.extend_from_slice(b"\r\n");
    }
    body.extend_from_slice(b"--B--\r\n");
    body
}

fn gzip(file: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(vec![], Compression::fast());
    encoder.write_all(file).unwrap();
    encoder.finish().unwrap()
}

/// Returns files with many rows, many cells, and names that grow as they are decoded or normalized.
fn hostile_files(header: &str, row: fn(&str) -> String) -> Vec<Vec<u8>> {
    let rows = |prefix: &str, count: usize| {
        let rows = (0..count).map(|index| row(&format!("{prefix}{index}")));
        format!("{header}{}", String::from_iter(rows))
    };
    let commas = ",".repeat(1 << 13);
    let euros = rows(&"?".repeat(1 << 10), 16).into_bytes();
    vec![
        rows("", LENGTH).into_bytes(),
        rows("", LENGTH).replace('\n', "\r").into_bytes(),
        rows(&"n".repeat(1 << 12), 16).into_bytes(),
        rows(&"\u{fb2c}".repeat(1 << 9), 16).into_bytes(),
        euros.iter().map(|&byte| if byte == b'?' { 0x80 } else { byte }).collect(),
        rows("", 1).replace('\n', &format!("{commas}\n")).into_bytes(),
    ]
}

#[test]
fn tables_reserve_what_they_allocate() {
    let matrix = b"%%MatrixMarket matrix coordinate real general\n1 1 1\n1 1 1\n";
    let kinds: [(&str, FormPart, Decode, _); 3] = [
        (
            "edges",
            ("inject", b"a=1"),
            |file| decode_network(file, &[]),
            hostile_files("from,to,ohm\n", |name| format!("a{name},b{name},1\n")),
        ),
        (
            "inject",
            ("edges", EDGE),
            |file| decode_network(EDGE, &[file]),
            hostile_files("node,load,note\n", |name| format!("a,1,{name}\n")),
        ),
        (
            "vector",
            ("matrix", matrix),
            |file| drop(read_b(file, LENGTH)),
            hostile_files("i,b\n", |name| format!("{name},1\n")),
        ),
    ];

    let mut server = Server::start();
    let head = Head::new("POST /api/v1/solve-stream", "multipart/form-data; boundary=B");
    for (part, other_part, decode, files) in kinds {
        for (index, file) in files.iter().enumerate() {
            let allocated = peak_bytes(decode, file);
            for content in [file, &gzip(file)] {
                let body = form(&[other_part, (part, &content[..])]);
                server.check(head, &body, allocated, &format!("file {index} as `{part}`"));
            }
        }
    }
    server.finish();
}
