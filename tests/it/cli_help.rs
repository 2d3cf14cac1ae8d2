//! Tests the overview of the commands, and the short help, long help and man page of each.

use std::process::Output;

use clap::{Arg, CommandFactory};
use weir::cli::Cli;

use crate::support::deploy;

const SCREEN_COLUMNS: usize = 80;
const SCREEN_LINES: usize = 30;

fn weir(arguments: &[&str]) -> Output {
    // The help shows the values of environment variables.
    let mut weir = deploy::weir();
    weir.args(arguments).env("COLUMNS", SCREEN_COLUMNS.to_string()).output().unwrap()
}

fn printed(arguments: &[&str]) -> String {
    let output = weir(arguments);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn width(text: &str) -> usize {
    text.lines().map(|line| line.chars().count()).max().unwrap()
}

#[test]
fn every_command_has_one_line_in_exactly_one_group() {
    let overview = printed(&["--help"]);
    assert!(width(&overview) <= SCREEN_COLUMNS, "{overview}");
    for command in Cli::command().get_subcommands() {
        let start = format!("  {} ", command.get_name());
        let descriptions = overview.lines().filter_map(|line| line.strip_prefix(&start));
        let about = command.get_about().unwrap().to_string();
        assert_eq!(Vec::from_iter(descriptions.map(str::trim)), [about]);
    }
}

#[test]
fn overview_puts_the_service_before_the_library() {
    let overview = printed(&["--help"]);
    let parts =
        ["weir serve", "simulate --ui", "python -m weir", "  serve ", "  simulate ", "  solve "];
    assert!(parts.map(|part| overview.find(part).unwrap()).is_sorted(), "{overview}");
    assert_eq!(printed(&["-h"]), overview);
    assert_eq!(printed(&["help"]), overview);
    assert_eq!(String::from_utf8(weir(&[]).stderr).unwrap(), overview);
}

#[test]
fn short_help_of_every_command_fits_on_a_screen() {
    for command in Cli::command().get_subcommands() {
        let help = printed(&[command.get_name(), "-h"]);
        assert!(help.lines().count() <= SCREEN_LINES && width(&help) <= SCREEN_COLUMNS, "{help}");
    }
    assert!(printed(&["serve", "-h"]).contains("weir serve --help"));
}

#[test]
fn long_help_and_man_page_describe_every_flag() {
    // Ignores line breaks, and the escapes of roff.
    let letters = |text: &str| {
        text.replace(r"\*(Aq", "").replace(|letter: char| !letter.is_ascii_alphabetic(), "")
    };
    for command in Cli::command().get_subcommands() {
        let name = command.get_name();
        for arguments in [[name, "--help"], ["man", name]] {
            let text = letters(&printed(&arguments));
            let visible = command.get_arguments().filter(|argument| !argument.is_hide_set());
            for help in visible.filter_map(Arg::get_help) {
                assert!(text.contains(&letters(&help.to_string())), "{arguments:?} lacks: {help}");
            }
        }
    }
}
