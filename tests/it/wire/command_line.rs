//! Generates the command-line reference from the definitions of the commands.

use clap::{Arg, Command, CommandFactory};
use weir::cli::{COMMAND_GROUPS, Cli};

pub(crate) fn reference() -> String {
    let mut weir = Cli::command().disable_help_subcommand(true);
    weir.build();
    let mut page = String::new();
    let mut earlier = vec![];
    for group in COMMAND_GROUPS {
        page += &format!("\n## {}\n", group.title);
        for name in group.commands {
            let command = weir.find_subcommand(name).unwrap();
            page += &section(command, &earlier);
            earlier.push(command);
        }
    }
    page
}

fn section(command: &Command, earlier: &[&Command]) -> String {
    let name = command.get_name();
    let mut text = format!("\n### weir {name}\n\n{}.\n\n", command.get_about().unwrap());
    for kind in command.get_subcommands() {
        text += &subcommand_item(kind);
    }
    let mut arguments = Vec::from_iter(command.get_arguments());
    arguments.retain(|argument| !matches!(argument.get_long(), Some("help" | "version")));
    arguments.retain(|argument| !argument.is_hide_set());
    arguments.sort_by_key(|argument| argument.get_help_heading().is_some());
    for group in
        arguments.chunk_by(|left, right| left.get_help_heading() == right.get_help_heading())
    {
        if let Some(heading) = group[0].get_help_heading() {
            text += &format!("\n**{heading}**\n\n");
        }
        text.extend(group.iter().map(|argument| item(argument, earlier)));
    }
    text
}

/// Describes a subcommand in one line, with the flags that it does not share with its command.
fn subcommand_item(command: &Command) -> String {
    let is_own =
        |flag: &&Arg| !flag.is_global_set() && !matches!(flag.get_long(), Some("help" | "version"));
    let flags = command.get_arguments().filter(is_own).map(|flag| format!(" [{flag}]"));
    let about = command.get_about().unwrap();
    format!("- `{}{}`: {about}.\n", command.get_name(), String::from_iter(flags))
}

/// Describes an argument, or links to the first of the `earlier` commands that has it too.
fn item(argument: &Arg, earlier: &[&Command]) -> String {
    let own = description(argument);
    let has_it = |command: &Command| command.get_arguments().any(|other| description(other) == own);
    let text = match earlier.iter().find(|command| has_it(command)) {
        Some(command) => format!("See [`{0}`](#weir-{0}).", command.get_name()),
        None => own,
    };
    let short = argument.get_short().map(|letter| format!("`-{letter}`, ")).unwrap_or_default();
    let variable = argument.get_env().map(|name| format!(" (`{}`)", name.display()));
    format!("- {short}`{argument}`{}: {text}\n", variable.unwrap_or_default())
}

fn description(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help()).unwrap().to_string();
    let help = help.replace("\n\n", ". ").replace(" [default", ". Default");
    let words = Vec::from_iter(help.trim_end_matches([']', '.']).split(' ').map(quote_if_code));
    let mut text = words.join(" ") + ".";
    if argument.is_required_set() && !argument.is_positional() {
        text += " Required.";
    }
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let names = Vec::from_iter(values.iter().map(|value| value.get_name()));
        if !names.is_empty() && names != ["true", "false"] {
            text += &format!(" Values: `{}`.", names.join("`, `"));
        }
        if let [default] = argument.get_default_values() {
            text += &format!(" Default: `{}`.", default.display());
        }
    }
    text
}

/// Formats a flag, a wildcard or a URL as code, so that Markdown leaves it unchanged.
fn quote_if_code(word: &str) -> String {
    let bare = word.trim_matches(['(', ')', ',', ';', '.']);
    let is_code = bare.starts_with(['-', '*', '$', '~']) || bare.contains("://");
    if is_code && !bare.contains('`') {
        word.replace(bare, &format!("`{bare}`"))
    } else {
        word.to_owned()
    }
}
