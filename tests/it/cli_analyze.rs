//! End-to-end tests of `weir analyze` and `weir generate`.

use std::process::{Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;
use weir_formats::matrix_market::{ReadLimits, read_b, read_matrix};

fn weir(directory: &TempDir, arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(arguments)
        .current_dir(directory.path())
        .stdin(Stdio::null())
        .output()
        .expect("Cargo builds the binary for integration tests")
}

fn grid_path(name: &str) -> String {
    format!("{}/scenarios/systems/{name}.mtx", env!("CARGO_MANIFEST_DIR"))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[test]
fn report_shows_the_decisive_matrix_properties() {
    let output = weir(&TempDir::new().unwrap(), &["analyze", &grid_path("case9241pegase")]);
    assert_eq!(output.status.code(), Some(0));
    let report = text(&output.stdout);
    for part in [
        "9,240 by 9,240, 37,644 nonzeros",
        "violated in 25 of 9,240 rows",
        "cg            impossible",
        "(322, 322) is -87.72",
    ] {
        assert!(report.contains(part), "`{part}` not found in:\n{report}");
    }
    assert!(report.lines().all(|line| line.chars().count() <= 110), "{report}");
}

/// A three-bus grid without a slack bus is singular, but rounding makes one row sum to 7e-15.
#[test]
fn rounding_error_does_not_prove_strict_dominance() {
    let case = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/cases/no-slack-unbalanced.mtx");
    let output = weir(&TempDir::new().unwrap(), &["analyze", case]);
    let report = text(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(report.contains("weakly dominant: strict in 0 of 3 rows"), "{report}");
    for claim in ["certain", "M-matrix", "H-matrix (", "nonsingular:", "definiteness positive"] {
        assert!(!report.contains(claim), "unexpected `{claim}` in:\n{report}");
    }
}

#[test]
fn report_names_the_class_of_textbook_matrices() {
    // The entries of a matrix of order 2, by columns, and a part of its report.
    let cases = [
        ([2.0, -1.0, -1.0, 2.0], "nonsingular M-matrix (strictly dominant rows)"),
        ([2.0, 1.0, 1.0, 2.0], "nonsingular H-matrix (strictly dominant rows)"),
        ([1.0, 5.0, 0.0, 1.0], "nonsingular H-matrix (triangular)"),
        ([1.0, 5.0, 0.0, 1.0], "pattern not symmetric, values not symmetric"),
        ([-2.0, 1.0, 1.0, -2.0], "negative definite"),
        ([1.0, 3.0, 3.0, 1.0], "is 3, too large for the diagonal entries 1 and 1"),
        ([1.0, 0.0, 0.0, 1.0], "2; unknowns in the largest: 1"),
        ([1.0, 1.0, 0.0, 0.0], "singular: structural rank 1 of 2"),
    ];

    let directory = TempDir::new().unwrap();
    for (entries, part) in cases {
        let lines = entries.map(|entry: f64| entry.to_string()).join("\n");
        let file = format!("%%MatrixMarket matrix array real general\n2 2\n{lines}\n");
        std::fs::write(directory.path().join("a.mtx"), file).unwrap();

        let output = weir(&directory, &["analyze", "a.mtx"]);
        let report = text(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(report.contains(part), "`{part}` not found for {entries:?} in:\n{report}");
    }
}

#[test]
fn json_report_rates_every_method() {
    let output = weir(&TempDir::new().unwrap(), &["analyze", "--json", &grid_path("ieee118")]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["order"], 117);
    assert_eq!(report["symmetry"]["values"], true);
    assert_eq!(report["row_dominance"]["kind"], "irreducible");
    let methods: Vec<&str> = report["suitability"]
        .as_array()
        .unwrap()
        .iter()
        .map(|suitability| suitability["method"].as_str().unwrap())
        .collect();
    assert_eq!(methods, ["jacobi", "gauss_seidel", "cg", "bicgstab", "gmres", "direct", "hybrid"]);
}

#[test]
fn sparsity_pattern_renders_as_svg_and_png() {
    let directory = TempDir::new().unwrap();
    for name in ["pattern.svg", "pattern.png"] {
        let output = weir(&directory, &["analyze", &grid_path("ieee118"), "--picture", name]);
        assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    }
    let svg = std::fs::read_to_string(directory.path().join("pattern.svg")).unwrap();
    assert!(svg.starts_with("<svg"));
    assert!(svg.contains("n = 117   463 nonzeros"));
    let png = std::fs::File::open(directory.path().join("pattern.png")).unwrap();
    let mut reader = png::Decoder::new(std::io::BufReader::new(png)).read_info().unwrap();
    let mut pixels = vec![0; reader.output_buffer_size().unwrap()];
    let frame = reader.next_frame(&mut pixels).unwrap();
    assert!(frame.width > 700);
    assert!(frame.height > 700);
    assert!(pixels.iter().any(|channel| *channel < 0x30), "the image has no dark pixels");
}

#[test]
fn picture_has_a_legend_only_if_entries_share_a_cell() {
    let directory = TempDir::new().unwrap();
    for (grid, has_legend) in [("ieee118", false), ("case9241pegase", true)] {
        weir(&directory, &["analyze", &grid_path(grid), "--picture", "pattern.svg"]);
        let svg = std::fs::read_to_string(directory.path().join("pattern.svg")).unwrap();
        assert_eq!(svg.contains("nonzeros per cell"), has_legend, "{grid}");
    }
}

#[test]
fn invalid_input_reports_what_to_fix() {
    let directory = TempDir::new().unwrap();
    std::fs::write(
        directory.path().join("wide.mtx"),
        "%%MatrixMarket matrix coordinate real general\n2 3 1\n1 1 1\n",
    )
    .unwrap();
    for (arguments, message) in [
        (&["analyze", "absent.mtx"][..], "absent.mtx: "),
        (&["analyze", "wide.mtx"], "cols: expected 2 (the matrix must be square), found 3"),
        (&["analyze", "wide.mtx", "--picture", "x.jpg"], "ends in .svg or .png"),
        (&["generate", "poisson-2d", "--side", "0"], "--side must be from 1 to "),
        (&["generate", "poisson-2d", "-o", "no/such/place.mtx"], "cannot write no/such/place.mtx"),
        (&["generate", "dominant", "-o", "-", "--known-solution"], "writes only the matrix"),
    ] {
        let output = weir(&directory, arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        let stderr = text(&output.stderr);
        assert!(stderr.contains(message), "{arguments:?}: {stderr}");
    }
}

#[test]
fn every_generated_kind_round_trips() {
    let directory = TempDir::new().unwrap();
    for (kind, sizes, order) in [
        ("poisson-2d", &["--side", "5"][..], 25),
        ("poisson-3d", &["--side", "3"], 27),
        ("heat-step", &["--side", "4", "--time", "0.5"], 16),
        ("convection-diffusion", &["--side", "4", "--peclet", "9"], 16),
        ("dominant", &["--order", "30", "--seed", "5"], 30),
        ("page-rank", &["--scale", "5"], 32),
        ("resistor-grid", &["--side", "4"], 15),
        ("resistor-graph", &["--nodes", "20"], 19),
    ] {
        let output = weir(&directory, &[&["generate", kind], sizes].concat());
        assert_eq!(output.status.code(), Some(0), "{kind}: {}", text(&output.stderr));
        let matrix = std::fs::read(directory.path().join(format!("{kind}.mtx"))).unwrap();
        let parsed = read_matrix(&matrix[..], ReadLimits::default()).unwrap();
        assert_eq!(parsed.rows, order, "{kind}");
        let b = std::fs::read(directory.path().join(format!("{kind}_b.mtx"))).unwrap();
        assert_eq!(read_b(&b[..], order).unwrap().len(), order, "{kind}");
        let streamed = weir(&directory, &[&["generate", kind, "-o", "-"], sizes].concat());
        assert_eq!(streamed.stdout, matrix, "{kind}: the same seed gives the same bytes");
    }
}

#[test]
fn solve_recovers_generated_known_solution() {
    let directory = TempDir::new().unwrap();
    let generated = weir(
        &directory,
        &["generate", "dominant", "--order", "50", "--known-solution", "-o", "d.mtx"],
    );
    assert_eq!(generated.status.code(), Some(0), "{}", text(&generated.stderr));
    let solved = weir(&directory, &["solve", "d.mtx", "--tolerance", "1e-12", "-o", "found.mtx"]);
    assert_eq!(solved.status.code(), Some(0), "{}", text(&solved.stderr));
    let vector =
        |name: &str| read_b(&std::fs::read(directory.path().join(name)).unwrap()[..], 50).unwrap();
    let errors = vector("found.mtx")
        .into_iter()
        .zip(vector("d_x.mtx"))
        .map(|(actual, expected)| (actual - expected).abs());
    assert!(errors.fold(0.0, f64::max) < 1e-9);
}
