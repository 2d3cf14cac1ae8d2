//! The layout of the help: commands grouped by task, and a short help that fits on a screen.

use clap::Command;

/// What weir is, at the top of `weir --help` and of the man page.
pub(crate) const INTRODUCTION: &str = "\
weir keeps a sparse A x = b solved while many sources change it, and streams
verified solutions. Try `weir demo`, `weir serve` or `weir simulate --ui`.
The solver is a library too: `python -m weir program.py` speeds up SciPy.";

/// The commands for one task.
#[derive(Debug)]
pub struct CommandGroup {
    pub title: &'static str,
    pub commands: &'static [&'static str],
}

/// All commands, the most common first.
pub const COMMAND_GROUPS: &[CommandGroup] = &[
    CommandGroup {
        title: "Run a server or a swarm",
        commands: &["demo", "serve", "cluster", "mcp", "workflow"],
    },
    CommandGroup { title: "Simulate failures", commands: &["simulate", "replay"] },
    CommandGroup {
        title: "Monitor and back up",
        commands: &["status", "show", "health", "report", "backup", "restore"],
    },
    CommandGroup {
        title: "Manage keys and certificates",
        commands: &["key", "keygen", "verify-certificate"],
    },
    CommandGroup { title: "Solve files", commands: &["solve", "what-if", "analyze", "generate"] },
    CommandGroup { title: "Get help", commands: &["man", "completions"] },
];

/// Applies the layout to the definition of `weir`.
///
/// Man pages need the plain definition, because `clap_mangen` omits the description of a flag that
/// is hidden from `-h`.
pub(crate) fn with_layout(weir: Command) -> Command {
    let overview = overview(&weir);
    weir.override_help(overview)
        .mut_subcommand("solve", |solve| abridge(solve, &["output", "json", "method", "tolerance"]))
        .mut_subcommand("simulate", |simulate| {
            abridge(simulate, &["ui", "seed", "seeds", "trace", "report", "histograms"])
        })
        .mut_subcommand("serve", |serve| {
            abridge(serve, &["bind", "port", "workflow", "access", "store"])
        })
}

/// Returns the text of `weir --help`. clap itself cannot group commands.
fn overview(weir: &Command) -> String {
    let header = weir.get_styles().get_header();
    let literal = weir.get_styles().get_literal();
    let width = weir.get_subcommands().map(|command| command.get_name().len()).fold(0, usize::max);
    let mut text = format!("{INTRODUCTION}\n\n{header}Usage:{header:#} weir <COMMAND>\n");
    for CommandGroup { title, commands } in COMMAND_GROUPS {
        text += &format!("\n{header}{title}:{header:#}\n");
        for name in *commands {
            let about = weir.find_subcommand(name).and_then(Command::get_about);
            let about = about.expect("a group lists only documented commands");
            text += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }
    text + "\nRun `weir COMMAND -h` for its options, or `weir --version` for the version."
}

/// Restricts the `-h` of `command` to its positional arguments and the `common` flags.
fn abridge(command: Command, common: &[&str]) -> Command {
    let name = command.get_name();
    let hint = format!("Run `weir {name} --help` for all options, and for examples.");
    command.after_help(hint).mut_args(|argument| {
        let is_rare = argument.get_long().is_some_and(|flag| !common.contains(&flag));
        argument.hide_short_help(is_rare)
    })
}
