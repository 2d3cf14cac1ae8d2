//! End-to-end tests of `weir solve`: input and output files, exit codes and JSON reports.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use weir_formats::matrix_market::{read_b, write_matrix, write_vector};
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery;

use crate::support::residual_norm;
use crate::support::wait::eventually;

fn weir(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .expect("Cargo builds the binary for integration tests")
}

/// Runs `weir solve … --json` and returns the exit code and the JSON report.
fn solve(arguments: &[&str]) -> (Option<i32>, Value) {
    let output = weir(&[&["solve", "--json"], arguments].concat());
    let report = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| {
        panic!("{error}: {output:?}");
    });
    (output.status.code(), report)
}

/// Example 9.1 of the specification, corrected. With [`B_3X3`], the solution is x = (2.5, 4,
/// 3.5).
const MATRIX_3X3: &str = "%%MatrixMarket matrix coordinate real symmetric
3 3 5
1 1 2
2 1 -1
2 2 2
3 2 -1
3 3 2
";
const B_3X3: &str = "1\n2\n3\n";

struct TempFiles {
    directory: TempDir,
}

impl TempFiles {
    fn new() -> Self {
        Self { directory: TempDir::new().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write_text(&self, name: &str, content: &str) -> String {
        let path = self.path(name);
        fs::write(&path, content).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// Writes `NAME.mtx` and `NAME_b.mtx`, and returns the path of the matrix file.
    fn write_system(&self, name: &str, system: &LinearSystem) -> String {
        let path = self.path(&format!("{name}.mtx"));
        write_matrix(&mut fs::File::create(&path).unwrap(), system.matrix(), &[]).unwrap();
        let b = self.path(&format!("{name}_b.mtx"));
        write_vector(&mut fs::File::create(b).unwrap(), system.b(), &[]).unwrap();
        path.to_str().unwrap().to_owned()
    }
}

fn grid_path(name: &str) -> String {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("scenarios/systems/{name}.mtx"))
        .to_str()
        .unwrap()
        .to_owned()
}

#[test]
fn small_example_is_solved_and_written() {
    let files = TempFiles::new();
    let matrix = files.write_text("three.mtx", MATRIX_3X3);
    let b = files.write_text("right.txt", B_3X3);
    let solution = files.path("x.mtx");
    let (code, report) = solve(&[&matrix, &b, "-o", solution.to_str().unwrap()]);
    assert_eq!(code, Some(0));
    assert_eq!(report["converged"], true);
    assert_eq!(report["b_source"], "explicit");
    let x = read_b(fs::read(solution).unwrap().as_slice(), 3).unwrap();
    for (found, expected) in x.iter().zip([2.5, 4.0, 3.5]) {
        assert!((found - expected).abs() < 1e-6, "{x:?}");
    }
}

#[test]
fn b_defaults_to_sibling_file_or_ones() {
    let files = TempFiles::new();
    let matrix = files.write_text("three.mtx", MATRIX_3X3);
    assert_eq!(solve(&[&matrix]).1["b_source"], "ones");
    let output = weir(&["solve", &matrix]);
    assert!(String::from_utf8_lossy(&output.stdout).contains("all ones"), "{output:?}");
    files.write_text("three_b.mtx", B_3X3);
    let (_, report) = solve(&[&matrix]);
    assert_eq!(report["b_source"], "sibling");
    assert!(report["b"].as_str().unwrap().ends_with("three_b.mtx"));
}

#[test]
fn dash_writes_solution_to_stdout_and_summary_to_stderr() {
    let files = TempFiles::new();
    let matrix = files.write_text("three.mtx", MATRIX_3X3);
    files.write_text("three_b.mtx", B_3X3);
    let output = weir(&["solve", &matrix, "-o", "-"]);
    let x = read_b(output.stdout.as_slice(), 3).unwrap();
    assert!((x[1] - 4.0).abs() < 1e-6, "{x:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("converged"), "{output:?}");
    let both = weir(&["solve", &matrix, "-o", "-", "--json"]);
    assert_eq!(both.status.code(), Some(2));
}

#[test]
fn piped_solve_has_no_progress_bar() {
    let files = TempFiles::new();
    let matrix = files.write_system("poisson", &gallery::poisson_2d(40, 1).unwrap());
    let output = weir(&["solve", &matrix]);
    assert_eq!(output.status.code(), Some(0));
    assert!(output.stderr.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(!output.stdout.contains(&0x1b), "piped output must not contain ANSI escapes");
}

#[test]
fn iteration_limit_reports_reason_and_last_state() {
    let files = TempFiles::new();
    let matrix = files.write_system("poisson", &gallery::poisson_2d(40, 1).unwrap());
    let (code, report) = solve(&[&matrix, "--method", "jacobi", "--max-iterations", "5"]);
    assert_eq!(code, Some(1));
    assert_eq!(report["end_reason"], "max_iterations");
    assert_eq!(report["iterations"], 5);
    let relative = report["relative_residual"].as_f64().unwrap();
    assert!(relative > 1e-8 && relative < 1.0, "{relative}");
}

#[test]
fn time_budget_is_enforced() {
    let files = TempFiles::new();
    let matrix = files.write_system("poisson", &gallery::poisson_2d(300, 1).unwrap());
    let arguments = ["--method", "jacobi", "--max-iterations", "1000000000", "--time-budget", "1s"];
    let (code, report) = solve(&[&[matrix.as_str()][..], &arguments].concat());
    assert_eq!(code, Some(1));
    assert_eq!(report["end_reason"], "time_budget");
    let iterate = report["seconds"]["iterate"].as_f64().unwrap();
    // A busy machine may be slow to stop. Without the time budget, the solve would take weeks.
    assert!((0.9..60.0).contains(&iterate), "{iterate} s");
    assert!(report["iterations"].as_u64().unwrap() > 10);
}

#[test]
fn interrupted_solve_writes_its_last_iterate() {
    let files = TempFiles::new();
    let system = gallery::poisson_2d(300, 1).unwrap();
    let matrix = files.write_system("poisson", &system);
    let solution = files.path("x.npy");
    let mut child = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["solve", "--json", &matrix, "--method", "jacobi", "--max-iterations", "1000000000"])
        .args(["-o", solution.to_str().unwrap()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();

    let pid = child.id();
    eventually("the solve handles SIGINT", || {
        assert_eq!(child.try_wait().unwrap(), None, "the solve must run until it is interrupted");
        has_sigint_handler(pid).then_some(())
    });
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();

    let output = child.wait_with_output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((output.status.code(), &report["end_reason"]), (Some(1), &"interrupted".into()));

    // Progress depends on the machine, so check only that the reported residual is that of the
    // written x.
    let x = weir_formats::numpy::read_b(&fs::read(solution).unwrap(), 90_000).unwrap();
    let relative = residual_norm(&system, &x) / residual_norm(&system, &vec![0.0; x.len()]);
    let reported = report["relative_residual"].as_f64().unwrap();
    assert!(
        (relative - reported).abs() < 1e-9,
        "reported residual {reported}, but the written x has {relative}"
    );
}

/// Returns whether the process has installed a SIGINT handler yet.
fn has_sigint_handler(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    let caught = caught.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // Signal n has bit n − 1, and SIGINT is signal 2.
    caught.is_some_and(|mask| mask & 0b10 != 0)
}

#[test]
fn edge_table_is_solved_as_a_network() {
    let files = TempFiles::new();
    // Solved by hand: 2 ohms to `a`, then 4 and 6 ohms in parallel, which gives 2.4 ohms.
    let edges = "from,to,ohm\nbattery,a,2\na,b,1\nb,earth,3\na,earth,6\n";
    let table = files.write_text("edges.csv", edges);
    let solution = files.path("x.csv");

    let flags = ["--ground", "earth", "--inject", "battery=1", "-o", solution.to_str().unwrap()];
    let (code, report) = solve(&[&[table.as_str()][..], &flags].concat());
    assert_eq!(code, Some(0));

    let expected = [("battery", 4.4), ("a", 2.4), ("b", 1.8), ("earth", 0.0)];
    let written = fs::read_to_string(solution).unwrap();
    let potentials = report["potentials"].as_array().unwrap();
    let outputs = potentials.iter().zip(written.lines().skip(1));
    for ((node, potential), (reported, line)) in expected.iter().zip(outputs) {
        assert_eq!(reported["node"], *node);
        assert!((reported["potential"].as_f64().unwrap() - potential).abs() < 1e-12, "{reported}");
        let (name, value) = line.split_once(',').unwrap();
        assert_eq!((name, value.parse().ok()), (*node, reported["potential"].as_f64()));
    }

    let (code, report) = solve(&[&table, "--inject", "battery=1"]);
    let detail = report["detail"].as_str().unwrap();
    let hint = report["hint"].as_str().unwrap();
    assert!(code == Some(1) && hint.contains("--ground"), "{hint}");
    assert!(detail.contains("battery, a, b, earth are not grounded"), "{detail}");

    assert_input_error(&[&table, "--ground", "earth"], &["--inject battery=1"]);
    assert_input_error(
        &[&table, "--ground", "earht", "--inject", "a=1"],
        &["did you mean `earth`"],
    );
    let matrix = files.write_text("three.mtx", MATRIX_3X3);
    assert_input_error(&[&matrix, "--ground", "1"], &["edge table"]);

    // Badly scaled: 1 A flows through 1e-3 ohms and 1e7 ohms in series.
    let badly_scaled = files.write_text("uneven.csv", "from,to,ohm\nbattery,a,1e-3\na,earth,1e7\n");
    let (code, report) = solve(&[&badly_scaled, "--ground", "earth", "--inject", "battery=1"]);
    let battery = report["potentials"][0]["potential"].as_f64().unwrap();
    let error = (battery - 10_000_000.001).abs();
    assert!(code == Some(0) && error < 1e-5, "{report}");
}

#[test]
fn network_is_read_from_compressed_tables_and_from_its_own_output() {
    let files = TempFiles::new();
    let edges = files.path("edges.tsv.gz");
    let mut encoder = flate2::write::GzEncoder::new(vec![], flate2::Compression::fast());
    std::io::Write::write_all(&mut encoder, b"From\tTo\tOhm\n=a\tb\t0,5\nb\tg\t2\n").unwrap();
    fs::write(&edges, encoder.finish().unwrap()).unwrap();
    let loads = files.write_text("loads.csv", "node,load\nb,1\n");
    let solution = files.path("x.csv");
    let solution = solution.to_str().unwrap();
    let network = [edges.to_str().unwrap(), &loads, "--ground", "g", "--inject", "=a=3"];

    // 3 A flow through 0.5 ohms, and then 2 A through 2 ohms.
    let (_, report) = solve(&[&network[..], &["-o", solution]].concat());
    assert!((report["potentials"][0]["potential"].as_f64().unwrap() - 5.5).abs() < 1e-12);
    assert_eq!(report["columns"], "`From`, `To`, `Ohm`");

    let (code, report) = solve(&[&network[..], &["--initial-guess", solution]].concat());
    assert_eq!((code, &report["iterations"]), (Some(0), &0.into()));
}

#[test]
fn names_are_case_insensitive_and_errors_are_json() {
    let files = TempFiles::new();
    let matrix = files.write_text("three.mtx", MATRIX_3X3);
    let (code, report) = solve(&[&matrix, "--method", "GMRES", "--preconditioner", "ILU"]);
    assert_eq!((code, &report["method"]), (Some(0), &"gmres".into()));
    for arguments in [&["missing.mtx"][..], &[&matrix, "--tolerance", "0"], &[&matrix, "--colour"]]
    {
        let (code, report) = solve(arguments);
        assert_eq!(code, Some(2));
        assert!(!report["error"].as_str().unwrap().is_empty());
    }
}

#[test]
fn strictly_dominant_system_has_proven_error_bound() {
    let files = TempFiles::new();
    let system = gallery::diagonally_dominant(500, 2_500, 3).unwrap();
    let (system, expected) = gallery::with_known_solution(system, 4);
    let matrix = files.write_system("dominant", &system);
    let solution = files.path("x.mtx");
    let (code, report) = solve(&[&matrix, "-o", solution.to_str().unwrap()]);
    assert_eq!(code, Some(0));
    let bound = report["error_bound"]["absolute"].as_f64().expect("the report has an error bound");
    let x = read_b(fs::read(solution).unwrap().as_slice(), 500).unwrap();
    let error = x.iter().zip(&expected).map(|(a, b)| (a - b).abs()).fold(0.0, f64::max);
    assert!(error <= bound && bound < 1e-5, "error {error:e}, bound {bound:e}");

    let text = weir(&["solve", &matrix]).stdout;
    assert!(String::from_utf8_lossy(&text).contains("in every entry of x (proven)"), "{text:?}");
    // Only weakly diagonally dominant.
    let weak = files.write_system("weak", &gallery::poisson_2d(10, 1).unwrap());
    assert_eq!(solve(&[&weak]).1["error_bound"]["kind"], "estimated");
}

#[test]
fn unsuitable_method_is_rejected_with_an_alternative() {
    let files = TempFiles::new();
    let matrix = files.write_system("dominant", &gallery::diagonally_dominant(50, 250, 3).unwrap());
    let (code, report) = solve(&[&matrix, "--method", "cg"]);
    assert_eq!(code, Some(1));
    assert_eq!(report["end_reason"], "rejected");
    let detail = report["detail"].as_str().unwrap();
    assert!(detail.contains("symmetric") && detail.contains("try "), "{detail}");
}

#[test]
fn exact_initial_guess_needs_no_iterations() {
    let files = TempFiles::new();
    let matrix = files.write_text("three.mtx", MATRIX_3X3);
    files.write_text("three_b.mtx", B_3X3);
    let guess = files.write_text("x0.txt", "2.5\n4\n3.5\n");
    let (code, report) =
        solve(&[&matrix, "--initial-guess", &guess, "--method", "jacobi", "--max-iterations", "1"]);
    assert_eq!((code, &report["iterations"]), (Some(0), &Value::from(0)));
}

#[test]
fn hybrid_solves_every_real_grid() {
    for (name, unknowns) in [
        ("ieee118", 117),
        ("case300", 299),
        ("case1354pegase", 1_353),
        ("case2869pegase", 2_868),
        ("case6470rte", 6_469),
        ("case6515rte", 6_514),
        ("case9241pegase", 9_240),
    ] {
        let (code, report) = solve(&[&grid_path(name)]);
        assert_eq!(code, Some(0), "{report}");
        assert_eq!(report["unknowns"], unknowns);
        assert_eq!(report["b_source"], "sibling");
        assert!(report["relative_residual"].as_f64().unwrap() <= 1e-8, "{report}");
        assert!(
            !report["reasons"].as_array().unwrap().is_empty(),
            "the method choice must be explained"
        );
    }
}

#[test]
fn unsuitable_methods_reject_indefinite_grids_with_evidence() {
    for name in ["case300", "case6470rte", "case6515rte", "case9241pegase"] {
        for (method, class) in [
            ("cg", "requires a positive definite matrix"),
            ("jacobi", "not an H-matrix"),
            ("gauss_seidel", "not an H-matrix"),
        ] {
            let output = weir(&["solve", &grid_path(name), "--method", method]);
            assert_eq!(output.status.code(), Some(1));
            let text = String::from_utf8_lossy(&output.stdout);
            for part in ["NOT CONVERGED", class, "entry", " is -", "use method `hybrid`"] {
                assert!(text.contains(part), "{name}, {method}: `{part}` not found in: {text}");
            }
        }
    }
}

/// Asserts that `weir solve` exits with code 2, prints nothing to stdout, and prints every string
/// in `expected` to stderr.
fn assert_input_error(arguments: &[&str], expected: &[&str]) {
    let output = weir(&[&["solve"], arguments].concat());
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{arguments:?}: {error}");
    assert!(output.stdout.is_empty(), "{arguments:?}");
    for part in expected {
        assert!(error.contains(part), "{arguments:?}: `{part}` not found in: {error}");
    }
}

#[test]
fn file_errors_report_path_and_location() {
    let files = TempFiles::new();
    let matrix = files.write_text("three.mtx", MATRIX_3X3);
    assert_input_error(&["nowhere.mtx"], &["nowhere.mtx", "No such file"]);
    assert_input_error(&[files.directory.path().to_str().unwrap()], &["directory"]);

    let garbage = files.write_text("garbage.mtx", "hello\n");
    assert_input_error(&[&garbage], &["garbage.mtx", "line 1"]);
    let out_of_range = files.write_text("outside.mtx", &MATRIX_3X3.replace("3 3 2", "4 3 2"));
    assert_input_error(&[&out_of_range], &["outside.mtx", "line 7"]);
    let wide =
        files.write_text("wide.mtx", "%%MatrixMarket matrix array real general\n1 2\n1\n2\n");
    assert_input_error(&[&wide], &["wide.mtx", "cols"]);

    let short = files.write_text("short.txt", "1\n2\n");
    assert_input_error(&[&matrix, &short], &["short.txt", "3"]);
    let nan = files.write_text("nan.txt", "1\nNaN\n3\n");
    assert_input_error(&[&matrix, &nan], &["nan.txt", "line 2", "finite"]);
    assert_input_error(&[&matrix, "--initial-guess", &short], &["short.txt"]);

    let general = "%%MatrixMarket matrix coordinate real general\n4294967295";
    let oversized = files.write_text("claim.mtx", &format!("{general} 4294967295 1\n1 1 1\n"));
    files.write_text("claim_b.mtx", &format!("{general} 1 1\n1 1 1\n"));
    assert_input_error(&[&oversized], &["claim.mtx", "rows"]);
}

#[test]
fn option_errors_name_the_flag() {
    let files = TempFiles::new();
    let matrix = files.write_text("three.mtx", MATRIX_3X3);
    assert_input_error(&[&matrix, "--tolerance", "0"], &["--tolerance", "found 0"]);
    assert_input_error(&[&matrix, "--max-iterations", "0"], &["--max-iterations"]);
    assert_input_error(&[&matrix, "--damping", "2.5"], &["--damping", "2.5"]);
    assert_input_error(&[&matrix, "--restart", "0"], &["--restart"]);
    assert_input_error(&[&matrix, "--max-memory", "0MiB"], &["--max-memory"]);
    assert_input_error(&[&matrix, "--method", "magic"], &["--method", "hybrid"]);
    assert_input_error(&[&matrix, "--time-budget", "5"], &["--time-budget", "unit"]);
    let missing = files.path("missing/x.mtx");
    assert_input_error(&[&matrix, "-o", missing.to_str().unwrap()], &["cannot write", "missing"]);
    assert_input_error(&[], &["A.mtx"]);
}

#[test]
fn completions_are_printed_for_every_shell() {
    for shell in ["bash", "zsh", "fish"] {
        let output = weir(&["completions", shell]);
        let script = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(0));
        assert!(script.contains("time-budget"), "{shell}: the flags of `solve` are missing");
    }
    let page = weir(&["man", "solve"]);
    assert!(String::from_utf8_lossy(&page.stdout).contains(".SH SYNOPSIS"));
    assert_eq!(weir(&["man", "solv"]).status.code(), Some(2));
}
