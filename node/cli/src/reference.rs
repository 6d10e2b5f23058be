//! Generates `docs/reference/cli.md` and the schemas beside it from the commands.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use clap::{Arg, ArgAction, Args as _, Command, CommandFactory as _, Parser as _};
use serde_json::json;

use super::args::{Cli, NodeArgs};
use super::exit::Exit;
use super::verbs::{Prints, VERBS};
use super::{cluster, endpoint, password};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference");
/// Below that folder.
const SCHEMAS: &str = "cli-output";
const WRITE: &str = "WRITE_PAGE=1 cargo test -p rookery-cli reference";

const HEAD: &str = "# CLI reference

<!-- Generated. To update: WRITE_PAGE=1 cargo test -p rookery-cli reference -->

The `rookery` binary is the broker, the admin tool and an MQTT client. This reference is also available from
`rookery COMMAND --help` and `rookery man`. For shell completion, use `rookery completions SHELL`.

See also [API options](#api-options), [scripting](#scripting), [exit codes](#exit-codes),
[environment variables](#environment) and the [error reference](errors.md).
";

const FOR_PROGRAMS: &str = "
## Scripting

Data goes to stdout; progress, prompts and errors go to stderr. Table output may change between releases. With
`-o json`, a command prints one JSON document on a single line; streaming commands print JSON Lines. Each command below
links to the JSON Schema (2020-12) of its output. Later releases may add fields, so ignore unknown ones.

Text output escapes control, bidirectional and invisible characters, as in `\\u{202e}`; JSON has the exact values. If a value
would widen a table too much, it is abridged with `…` on a terminal. In a pipe it is complete, and overflows its column.

On a terminal, a command that discards messages or removes a node says what would be lost and prompts for confirmation.
`--yes` skips the prompt. If stdin is not a terminal, there is no prompt.

<!-- sh
rookery dev      # until Ctrl-C
-->
<!-- text
The cluster is ready. Try it from another terminal:
-->
```sh
rookery cluster status -o json | jq -r '.members[] | select(.state == \"down\") | .name'
```
";

const VARIABLES: &str = "
## Environment

Secrets are read from files, stdin or the environment, never from arguments, which other local users can see.

| Variable | Description |
|---|---|
";

/// Variables without an option, since everyone can read arguments.
const SECRETS: [(&str, &str); 4] = [
    (endpoint::KEY_VARIABLE, "API key, unless `--api-token-file` is given."),
    (cluster::TOKEN_VARIABLE, "Token for `rookery cluster join`, unless `--token-file` is given."),
    (password::VARIABLE, "MQTT password, unless `--password-file` is given."),
    ("ROOKERY__SECTION__KEY", "Sets a [configuration key](configuration.md), such as `ROOKERY__LOG__LEVEL`."),
];

/// All commands, as the help has them.
fn root() -> Command {
    let mut root = Cli::command().disable_help_subcommand(true);
    root.build();
    root
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set())
}

/// The command itself, unless it only groups others, and all below it.
fn verbs(command: &Command) -> Vec<&Command> {
    let itself = (!command.is_subcommand_required_set()).then_some(command);
    itself.into_iter().chain(subcommands(command).flat_map(verbs)).collect()
}

/// The command's name without `rookery`.
fn name(command: &Command) -> &str {
    let name = command.get_bin_name().expect("commands are built");
    name.strip_prefix("rookery ").unwrap_or(name)
}

fn link(command: &Command) -> String {
    format!("#rookery-{}", name(command).replace(' ', "-"))
}

fn schema_file(verb: &str) -> String {
    format!("{SCHEMAS}/{}.json", verb.replace(' ', "-"))
}

fn shown(arg: &&Arg) -> bool {
    let is_common = matches!(arg.get_id().as_str(), "help" | "version" | "output");
    !arg.is_hide_set() && !is_common
}

/// The options that say which node is asked. Most commands have them.
fn node_args() -> Vec<Arg> {
    let mut any = NodeArgs::augment_args(Command::new("any"));
    any.build();
    any.get_arguments().filter(shown).cloned().collect()
}

/// The commands without [`node_args`], as a list of links.
fn commands_without_node_args(root: &Command) -> String {
    let common = node_args();
    let is_common = |arg: &Arg| common.iter().any(|common| common.get_id() == arg.get_id());
    let links: Vec<_> = verbs(root)
        .into_iter()
        .filter(|verb| !verb.get_arguments().filter(shown).any(is_common))
        .map(|verb| format!("[{}]({})", name(verb), link(verb)))
        .collect();
    links.join(", ")
}

fn sentence(text: &str) -> String {
    let text = text.replace('\n', " ");
    if text.ends_with(['.', ':']) { text } else { text + "." }
}

/// Code in a cell of a table.
fn code(text: &str) -> String {
    format!("`{}`", text.replace('|', "\\|"))
}

fn help(arg: &Arg) -> String {
    let help = arg.get_long_help().or_else(|| arg.get_help());
    sentence(&help.map(ToString::to_string).unwrap_or_default())
}

fn row(page: &mut String, arg: &Arg) {
    let mut what = help(arg).replace('|', "\\|").replace('<', "&lt;").replace('*', "\\*");
    let takes_value = arg.get_action().takes_values();
    let values = if takes_value { arg.get_possible_values() } else { Vec::new() };
    for (i, value) in values.iter().filter(|value| !value.is_hide_set()).enumerate() {
        what += if i == 0 { " One of " } else { ", " };
        what += &code(value.get_name());
        if let Some(help) = value.get_help() {
            let _ = write!(what, " ({help})");
        }
    }
    if !values.is_empty() {
        what.push('.');
    }
    if let Some(variable) = arg.get_env() {
        let _ = write!(what, " Env: `{}`.", variable.to_string_lossy());
    }
    let is_repeatable = matches!(arg.get_action(), ArgAction::Append) && !arg.is_positional();
    if is_repeatable && !what.contains("Repeatable.") {
        what += " Repeatable.";
    }
    let defaults =
        if takes_value && !arg.is_hide_default_value_set() { arg.get_default_values() } else { &[] };
    let default = defaults.iter().map(|value| code(&value.to_string_lossy())).collect::<Vec<_>>().join(", ");
    let short = arg.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    let _ = writeln!(page, "| {short}{} | {default} | {what} |", code(&arg.to_string()));
}

fn table<'a>(page: &mut String, args: impl Iterator<Item = &'a Arg>) {
    page.push_str("\n| Argument | Default | Description |\n|---|---|---|\n");
    args.for_each(|arg| row(page, arg));
}

/// The lines of the long help that are commands.
fn examples(command: &Command) -> Vec<String> {
    let text = command.get_after_long_help().map(ToString::to_string).unwrap_or_default();
    text.lines()
        .filter_map(|line| line.strip_prefix("  rookery "))
        .map(|line| format!("rookery {line}"))
        .collect()
}

fn about(command: &Command) -> String {
    let about = command.get_long_about().or_else(|| command.get_about());
    sentence(&about.map(ToString::to_string).unwrap_or_default())
}

/// A command that does something.
fn verb(page: &mut String, command: &Command, level: &str) {
    let name = name(command);
    let _ = write!(page, "\n{level} `rookery {name}`\n\n{}\n\n```\n", about(command));
    let usage = command.clone().render_usage().to_string();
    for line in usage.trim_start_matches("Usage:").lines() {
        let _ = writeln!(page, "{}", line.trim());
    }
    page.push_str("```\n");
    let common = node_args();
    let is_common = |arg: &Arg| common.iter().any(|common| common.get_id() == arg.get_id());
    let mut own: Vec<_> = command.get_arguments().filter(shown).filter(|arg| !is_common(arg)).collect();
    own.sort_by_key(|arg| !arg.is_positional());
    if !own.is_empty() {
        table(page, own.into_iter());
    }
    let examples = examples(command);
    if !examples.is_empty() {
        let _ = write!(page, "\n```\n{}\n```\n", examples.join("\n"));
    }
    let prints = VERBS.iter().find(|(verb, _)| *verb == name).map(|(_, prints)| prints);
    let schema = format!("[schema]({})", schema_file(name));
    let note = match prints {
        Some(Prints::Document(_)) => format!("JSON: {schema}."),
        Some(Prints::Lines(_)) => format!("JSON Lines: {schema}."),
        Some(Prints::File(kind)) => format!("Prints {kind}, not JSON."),
        Some(Prints::Nothing) | None => return,
    };
    let _ = write!(page, "\n{note}\n");
}

/// The generated page.
fn page() -> String {
    let root = root();
    let mut page = HEAD.to_owned();
    page.push_str("\n| Command | Description | Subcommands |\n|---|---|---|\n");
    for command in subcommands(&root) {
        let verbs = subcommands(command).flat_map(verbs).map(|verb| {
            let (_, words) = name(verb).split_once(' ').expect("a subcommand");
            format!("[{words}]({})", link(verb))
        });
        let verbs = verbs.collect::<Vec<_>>().join(", ");
        let _ = writeln!(page, "| [{}]({}) | {} | {verbs} |", name(command), link(command), about(command));
    }
    page.push_str("\n## API options\n\nMost commands call the HTTP API, on any node of the cluster.\n");
    table(&mut page, node_args().iter());
    let _ = write!(page, "\nAll commands accept these, except {}.\n", commands_without_node_args(&root));
    page.push_str(FOR_PROGRAMS);
    page.push_str("\n## Exit codes\n\n| Code | Meaning |\n|---|---|\n");
    for (exit, meaning) in Exit::ALL {
        let _ = writeln!(page, "| {} | {meaning} |", exit as u8);
    }
    page.push_str(VARIABLES);
    let mut variables = BTreeMap::new();
    for arg in verbs(&root).into_iter().flat_map(Command::get_arguments) {
        if let (Some(variable), Some(long)) = (arg.get_env(), arg.get_long()) {
            variables.insert(variable.to_string_lossy().into_owned(), format!("Default for `--{long}`."));
        }
    }
    variables.extend(SECRETS.map(|(variable, what)| (variable.to_owned(), what.to_owned())));
    for (variable, what) in variables {
        let _ = writeln!(page, "| `{variable}` | {what} |");
    }
    for command in subcommands(&root) {
        if command.is_subcommand_required_set() {
            let _ = write!(page, "\n## `rookery {}`\n\n{}\n", name(command), about(command));
        } else {
            verb(&mut page, command, "##");
        }
        subcommands(command).flat_map(verbs).for_each(|command| verb(&mut page, command, "###"));
    }
    page
}

/// The generated files, by their paths below [`FOLDER`].
fn files() -> BTreeMap<String, String> {
    let schemas = VERBS.iter().filter_map(|(verb, prints)| {
        let (Prints::Document(schema) | Prints::Lines(schema)) = prints else { return None };
        let mut schema = schema();
        schema.insert("title".to_owned(), json!(format!("rookery {verb} -o json")));
        Some((schema_file(verb), serde_json::to_string_pretty(&schema).expect("JSON") + "\n"))
    });
    schemas.chain([("cli.md".to_owned(), page())]).collect()
}

#[test]
fn the_reference_is_up_to_date() {
    let (folder, files) = (Path::new(FOLDER), files());
    let schemas = folder.join(SCHEMAS);
    if std::env::var_os("WRITE_PAGE").is_some() {
        // Also removes the schemas of deleted commands.
        let _ = fs::remove_dir_all(&schemas);
        fs::create_dir_all(&schemas).expect("a folder");
        for (path, text) in &files {
            fs::write(folder.join(path), text).expect("the reference can be written");
        }
    }
    for (path, text) in &files {
        let found = fs::read_to_string(folder.join(path)).unwrap_or_default();
        assert!(&found == text, "docs/reference/{path} is out of date: {WRITE}");
    }
    let found = fs::read_dir(schemas).expect("the schemas").count();
    assert_eq!(found, files.len() - 1, "there are schemas of deleted commands: {WRITE}");
}

#[test]
fn every_command_is_in_the_table() {
    let root = root();
    let found: Vec<_> = verbs(&root).into_iter().map(name).collect();
    let listed: Vec<_> = VERBS.iter().map(|(verb, _)| *verb).collect();
    assert_eq!(found, listed, "verbs.rs says what each command prints");
}

#[test]
fn every_command_and_option_has_a_help_text() {
    fn check(command: &Command) {
        assert!(command.get_about().is_some(), "{}", name(command));
        for arg in command.get_arguments().filter(shown) {
            assert!(arg.get_help().is_some(), "{} {arg}", name(command));
        }
        subcommands(command).for_each(check);
    }
    check(&root());
}

/// The words of a command as a shell passes them, without redirections.
fn words(typed: &str) -> Vec<String> {
    let (mut words, mut quoted) = (vec![String::new()], false);
    for c in typed.chars() {
        match c {
            '\'' => quoted = !quoted,
            ' ' if !quoted => words.push(String::new()),
            '>' if !quoted => break,
            c => words.last_mut().expect("a word").push(c),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

#[test]
fn examples_parse_and_belong_to_their_command() {
    let root = root();
    let mut count = 0;
    for command in verbs(&root) {
        for example in examples(command) {
            assert!(example.starts_with(&format!("rookery {}", name(command))), "{example}");
            if let Err(error) = Cli::try_parse_from(words(&example)) {
                panic!("{example}: {error}");
            }
            count += 1;
        }
    }
    assert!(count > 20, "{count} examples");
}
