//! `rookery rules …` and `rookery acl …`

use std::path::Path;

use api::keys::Me;
use api::settings::{CheckRequest, Checked, RuleList};
use auth::Rule;
use import::mosquitto;
use mqtt::Tenant;
use schemars::JsonSchema;
use serde::Serialize;
use util::text;

use super::args::{AclCommand, Format, RulesCommand};
use super::client::Api;
use super::definitions::Request;
use super::exit::{Exit, Failure};
use super::{input, out, warnings};

pub(super) const PATH: &str = "/api/v1/rules";
const OVERRIDABLE: &str = "note: the first matching rule wins, so an earlier allow rule may override this deny rule for \
                           some clients.\nVerify with `rookery acl check`, or insert it first with `rookery rules add --at 1`.";

/// The rules of an ACL file.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Imported {
    /// The revision of the cluster's ACL; absent with --dry-run.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    /// In order; the first match wins.
    rules: Vec<String>,
}

pub async fn run(command: RulesCommand, format: Format) -> Result<(), Failure> {
    match command {
        RulesCommand::Ls(api) => {
            let api = Api::new(api.api);
            show(&api.get(PATH).await?, format)?;
            note_cluster_rules(&api).await
        }
        RulesCommand::Set { api, file, allow_empty } => {
            let rules =
                parse_file(&input::text(&file)?).map_err(|lines| input::usage_error(&file, &lines))?;
            replace(&Api::new(api.api), &rules, &file, allow_empty, format).await
        }
        RulesCommand::Add { api, at, rule } => {
            let tenant = api.api.tenant.clone();
            let rule = parse_arguments(&rule, tenant.as_ref())?;
            let api = Api::new(api.api).cluster_wide().await;
            let list: RuleList = api.get(PATH).await?;
            // A second copy would never decide anything, and a script may run this again.
            if at.is_none() && is_in_force(&list, &rule) {
                return show(&list, format);
            }
            let RuleList { revision, mut rules, warnings, .. } = list;
            warnings::mute(&warnings);
            let is_overridable = at.is_none() && is_overridable(&rules, &rule);
            let at = at.map_or(rules.len(), |at| at - 1);
            if at > rules.len() {
                return Err(no_such_rule(at + 1, rules.len()));
            }
            rules.insert(at, rule);
            set(&api, rules, Some(revision), format).await?;
            if is_overridable {
                out::say(OVERRIDABLE);
            }
            if let Some(tenant) = tenant
                && is_operator(&api).await
            {
                out::say(&format!(
                    "note: this is rule {} of the cluster's ACL, which `rookery rules ls` lists. {tenant}'s own list is \
                     unchanged",
                    at + 1
                ));
            }
            Ok(())
        }
        RulesCommand::Rm { api, number } => {
            if api.api.tenant.is_some() {
                let what =
                    "the key decides whose rules are numbered: omit --tenant, and unset ROOKERY_TENANT";
                return Err(Failure::new(Exit::Usage, what));
            }
            let api = Api::new(api.api);
            let RuleList { revision, mut rules, warnings, .. } = api.get(PATH).await?;
            warnings::mute(&warnings);
            if number > rules.len() {
                return Err(no_such_rule(number, rules.len()));
            }
            rules.remove(number - 1);
            set(&api, rules, Some(revision), format).await
        }
        RulesCommand::Import { api, file, dry_run, allow_empty } => {
            let read =
                mosquitto::rules(&input::text(&file)?).map_err(|lines| input::usage_error(&file, &lines))?;
            input::note(&file, &read.skipped);
            if dry_run {
                let rules = read.found.iter().map(ToString::to_string).collect();
                let imported = Imported { revision: None, rules };
                return match format {
                    Format::Table => out::file(format, "an ACL", &(imported.rules.join("\n") + "\n")),
                    Format::Json => out::done(format, &imported),
                };
            }
            replace(&Api::new(api.api), &read.found, &file, allow_empty, format).await
        }
    }
}

/// Parses the rules of a file: one on each line, or the output of `rules ls`.
pub(super) fn parse_file(text: &str) -> Result<Vec<Rule>, Vec<(usize, String)>> {
    if text.trim_start().starts_with('{') {
        let list: RuleList = text::json(text.as_bytes()).map_err(|error| vec![(1, error.to_string())])?;
        // An index into the array is not a line number.
        return read(list.rules.iter().map(String::as_str).enumerate()).map_err(|errors| {
            errors.into_iter().map(|(index, error)| (1, format!("rules[{index}]: {error}"))).collect()
        });
    }
    read(text::lines(text).map(|(number, line)| {
        // A row of the table begins with the rule's number.
        let rule = line.trim_start_matches(|c: char| c.is_ascii_digit());
        (number, if rule.starts_with(char::is_whitespace) { rule.trim_start() } else { line })
    }))
}

fn read<'a>(lines: impl Iterator<Item = (usize, &'a str)>) -> Result<Vec<Rule>, Vec<(usize, String)>> {
    let (mut rules, mut wrong) = (Vec::new(), Vec::new());
    for (number, line) in lines {
        match Rule::read(line) {
            Ok(rule) => rules.push(rule),
            Err(error) => wrong.push((number, error.to_string())),
        }
    }
    if wrong.is_empty() { Ok(rules) } else { Err(wrong) }
}

/// Replaces all rules by those of a file. A file without rules is probably the wrong one, or truncated.
async fn replace(
    api: &Api,
    rules: &[Rule],
    file: &Path,
    allow_empty: bool,
    format: Format,
) -> Result<(), Failure> {
    if rules.is_empty() && !allow_empty {
        let what = "has no rules, so nothing was changed; to clear the ACL, pass --allow-empty";
        return Err(Failure::new(Exit::Usage, format!("{}: {what}", file.display())));
    }
    set(api, rules.iter().map(ToString::to_string).collect(), None, format).await
}

pub async fn run_acl(command: AclCommand, format: Format) -> Result<(), Failure> {
    let AclCommand::Check { api, client_id, user, common_name, address, qos, retain, action, topic } =
        command;
    let action = action.name().to_owned();
    let tenant = api.api.tenant.as_ref().map(ToString::to_string);
    let request = CheckRequest { tenant, client_id, user, common_name, address, action, topic, qos, retain };
    let checked: Checked = Api::new(api.api).cluster_wide().await.post("/api/v1/acl/check", &request).await?;
    out::show(format, &checked, |checked| {
        let verdict = if checked.allowed { "allowed" } else { "denied" };
        let by = checked.rule.as_deref().map_or("no rule matches".to_owned(), |rule| format!("by: {rule}"));
        format!("{verdict}; {by}\n")
    })?;
    if checked.allowed { Ok(()) } else { Err(Failure::new(Exit::Unauthorized, "not allowed")) }
}

/// Parses a rule given as one argument, or as one argument per word.
fn parse_arguments(words: &[String], tenant: Option<&Tenant>) -> Result<String, Failure> {
    let rule: Result<Rule, _> = match words {
        [line] => Rule::read(line),
        words => Rule::from_words(words),
    };
    in_tenant(rule.map_err(|error| Failure::new(Exit::Usage, error.to_string()))?, tenant)
}

/// The text of a rule, limited to the tenant of `--tenant`.
fn in_tenant(rule: Rule, tenant: Option<&Tenant>) -> Result<String, Failure> {
    match tenant {
        None => Ok(rule.to_string()),
        Some(tenant) if rule.tenant().is_some_and(|own| own != tenant.name()) => {
            Err(Failure::new(Exit::Usage, format!("the rule names another tenant than --tenant {tenant}")))
        }
        Some(tenant) => Ok(rule.for_tenant(tenant.name()).to_string()),
    }
}

/// Parses the values of `--rule`.
pub(super) fn parse_options(lines: &[String], tenant: Option<&Tenant>) -> Result<Vec<String>, Failure> {
    let parse = |(index, line): (usize, &String)| match Rule::read(line) {
        Ok(rule) => in_tenant(rule, tenant),
        Err(error) => Err(Failure::new(Exit::Usage, format!("--rule {}: {error}", index + 1))),
    };
    lines.iter().enumerate().map(parse).collect()
}

/// Appends those of the rules that the ACL does not have yet.
pub(super) async fn append(api: &Api, mut new: Vec<String>) -> Result<(), Failure> {
    if new.is_empty() {
        return Ok(());
    }
    let api = api.cluster_wide().await;
    let list: RuleList = api.get(PATH).await?;
    new.retain(|rule| !is_in_force(&list, rule));
    let RuleList { revision, mut rules, warnings, .. } = list;
    warnings::mute(&warnings);
    if !new.is_empty() {
        let mut has_overridable = false;
        for rule in &new {
            has_overridable |= is_overridable(&rules, rule);
            rules.push(rule.clone());
        }
        Request::set_rules(&rules, Some(revision)).execute(&api).await?;
        if has_overridable {
            out::say(OVERRIDABLE);
        }
    }
    for rule in new {
        out::say(&format!("added ACL rule: {}", out::printable(&rule)));
    }
    Ok(())
}

/// Whether the list has the rule already. A void deny rule does not count, so that adding it again is refused.
fn is_in_force(list: &RuleList, rule: &str) -> bool {
    let quoted = format!("rule `{}`", auth::lint::abridged(rule));
    let is_void =
        rule.starts_with("deny ") && list.warnings.iter().any(|warning| warning.starts_with(&quoted));
    !is_void && list.rules.iter().any(|stored| stored == rule)
}

/// The node refuses a deny rule that an earlier one overrides for all its clients, but not for only some.
fn is_overridable(earlier: &[String], appended: &str) -> bool {
    appended.starts_with("deny ") && earlier.iter().any(|rule| rule.starts_with("allow "))
}

fn no_such_rule(number: usize, count: usize) -> Failure {
    Failure::new(Exit::NotFound, format!("there is no rule number {number}; there are {count} rules"))
}

async fn set(api: &Api, rules: Vec<String>, revision: Option<u64>, format: Format) -> Result<(), Failure> {
    let list: RuleList = Request::set_rules(&rules, revision).send(api).await?;
    show(&list, format)
}

fn show(list: &RuleList, format: Format) -> Result<(), Failure> {
    out::show(format, list, table)?;
    list.warnings.iter().for_each(|warning| warnings::warn(warning));
    Ok(())
}

/// Whether requests without a tenant reach the cluster's ACL, and not that of the key's tenant.
async fn is_operator(cluster_wide: &Api) -> bool {
    cluster_wide.get::<Me>("/api/v1/me").await.is_ok_and(|me| me.tenant.is_none())
}

/// Lists what an operator's `rules add --tenant` has added. Stdout has only the tenant's own list, because `rules set`
/// reads it back.
async fn note_cluster_rules(api: &Api) -> Result<(), Failure> {
    let Some(tenant) = api.tenant() else { return Ok(()) };
    let api = api.cluster_wide().await;
    if !is_operator(&api).await {
        return Ok(());
    }
    let RuleList { rules, .. } = api.get(PATH).await?;
    let names_tenant = |text: &str| Rule::read(text).is_ok_and(|rule| rule.tenant() == Some(tenant.name()));
    let rows: Vec<_> = (1..)
        .zip(rules)
        .filter(|(_, rule)| names_tenant(rule))
        .map(|(number, rule): (usize, _)| [number.to_string(), rule])
        .collect();
    if !rows.is_empty() {
        out::say(&format!(
            "note: that is {tenant}'s own list. The cluster's ACL (`rookery rules ls`) also has these rules for it:\n{}",
            out::table(["#", "RULE"], rows).trim_end()
        ));
    }
    Ok(())
}

fn table(list: &RuleList) -> String {
    let rows = list.rules.iter().zip(1..).map(|(rule, number)| [number.to_string(), rule.clone()]);
    out::table(["#", "RULE"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_rules_ls_can_be_read_back() {
        let lines =
            ["allow user \"a b\" publish x # y", "deny any #", "allow any $SYS/# #", "allow any \"#\" \"a\""];
        let rules: Vec<Rule> = lines.iter().map(|line| line.parse().expect("a rule")).collect();
        let list = RuleList { rules: rules.iter().map(ToString::to_string).collect(), ..RuleList::default() };
        let json = out::rendered(Format::Json, &list, table).expect("JSON");
        for shown in [list.rules.join("\n"), table(&list), json] {
            assert_eq!(parse_file(&shown).as_ref(), Ok(&rules), "{shown}");
        }
    }

    #[test]
    fn all_invalid_lines_are_reported() {
        let wrong = parse_file("# rules\nallow any # # all\n\npermit any #\n7allow any #\n")
            .expect_err("two are wrong");
        assert_eq!(wrong.iter().map(|(line, _)| *line).collect::<Vec<_>>(), [4, 5]);
        let wrong =
            parse_file(r#"{"revision": 1, "rules": ["allow any #", "permit any #"]}"#).expect_err("invalid");
        assert!(wrong[0].1.starts_with("rules[1]: "), "{wrong:?}");
    }
}
