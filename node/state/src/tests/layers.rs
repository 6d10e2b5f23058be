//! The top-level modules depend one way. The map in `lib.rs` is the order: a module may use only those below it.
//!
//! The `broker` crate includes this file too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The tokens of one file, without comments, literals and `#[cfg(test)]` items.
struct Source {
    /// The path of its module below the crate root.
    module: Vec<String>,
    tokens: Vec<String>,
}

impl Source {
    fn new(module: Vec<String>, text: &str) -> Self {
        Self { module, tokens: without_test_items(&tokenize(text)) }
    }

    /// The names that follow any of these keywords.
    fn declared(&self, keywords: &[&str]) -> Vec<&str> {
        let pairs = self.tokens.windows(2).filter(|pair| keywords.contains(&&*pair[0]));
        pairs.map(|pair| &*pair[1]).collect()
    }

    /// The first segment below the crate root of each `crate::` and `super::` path.
    fn root_names(&self) -> Vec<String> {
        let mut names = Vec::new();
        // Inline modules, each with the index at which it ends.
        let mut inline: Vec<(&String, usize)> = Vec::new();
        let mut at = 0;
        while at < self.tokens.len() {
            inline.retain(|(_, end)| at < *end);
            match &self.tokens[at..] {
                [keyword, name, open, ..] if keyword == "mod" && open == "{" => {
                    inline.push((name, group_end(&self.tokens, at + 2)));
                }
                [start, colons, ..] if (start == "crate" || start == "super") && colons == "::" => {
                    let scope = self.module.iter().chain(inline.iter().map(|(name, _)| *name));
                    let scope: Vec<String> = scope.cloned().collect();
                    let paths = parse_paths(&self.tokens, &mut at);
                    names.extend(paths.iter().filter_map(|path| resolve(&scope, path).into_iter().next()));
                    continue;
                }
                _ => {}
            }
            at += 1;
        }
        names
    }

    /// The type and the name of each non-private method in an inherent `impl` block.
    fn methods(&self) -> Vec<(&str, &str)> {
        let mut methods = Vec::new();
        for (at, token) in self.tokens.iter().enumerate() {
            let is_item = at == 0 || ["}", ";", "]"].contains(&&*self.tokens[at - 1]);
            if token != "impl" || !is_item {
                continue;
            }
            let open = at + self.tokens[at..].iter().position(|token| token == "{").expect("a body");
            let Some(name) = inherent_type(&self.tokens[at + 1..open]) else { continue };
            let body = &self.tokens[open..group_end(&self.tokens, open)];
            for window in body.windows(3) {
                if window[1] == "fn" && ["pub", ")", "const"].contains(&&*window[0]) {
                    methods.push((name, &*window[2]));
                }
            }
        }
        methods
    }

    fn calls(&self, method: &str) -> bool {
        self.tokens.windows(2).any(|pair| (pair[0] == "." || pair[0] == "::") && pair[1] == method)
    }
}

/// Words, `::`, and single punctuation characters.
fn tokenize(text: &str) -> Vec<String> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let length = ignored_length(rest).unwrap_or_else(|| {
            let length = match first {
                _ if rest.starts_with("::") => 2,
                _ if is_word(first) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
                _ => first.len_utf8(),
            };
            tokens.push(rest[..length].to_owned());
            length
        });
        rest = rest[length..].trim_start();
    }
    tokens
}

/// The length of the comment, string or character literal that `text` starts with.
fn ignored_length(text: &str) -> Option<usize> {
    for (open, close) in
        [("//", "\n"), ("/*", "*/"), ("r#\"", "\"#"), ("r\"", "\""), ("'\\'", "'"), ("'\\", "'")]
    {
        if let Some(rest) = text.strip_prefix(open) {
            return Some(rest.find(close).map_or(text.len(), |at| open.len() + at + close.len()));
        }
    }
    let mut chars = text.char_indices();
    match chars.next()?.1 {
        '"' => loop {
            match chars.next()? {
                (_, '\\') => _ = chars.next(),
                (at, '"') => return Some(at + 1),
                _ => {}
            }
        },
        // Without the closing quote it is a lifetime.
        '\'' => chars.nth(1).filter(|(_, c)| *c == '\'').map(|(at, _)| at + 1),
        _ => None,
    }
}

/// The index after the bracket that closes the one at `open`.
fn group_end(tokens: &[String], open: usize) -> usize {
    let mut at = open + 1;
    loop {
        match &*tokens[at] {
            "(" | "[" | "{" => at = group_end(tokens, at),
            ")" | "]" | "}" => return at + 1,
            _ => at += 1,
        }
    }
}

fn without_test_items(tokens: &[String]) -> Vec<String> {
    let attribute = tokenize("#[cfg(test)]");
    let mut kept = Vec::new();
    let mut at = 0;
    while at < tokens.len() {
        if tokens[at..].starts_with(&attribute) {
            at = item_end(tokens, at);
        } else {
            kept.push(tokens[at].clone());
            at += 1;
        }
    }
    kept
}

fn item_end(tokens: &[String], mut at: usize) -> usize {
    loop {
        match &*tokens[at] {
            "(" | "[" => at = group_end(tokens, at),
            "{" => return group_end(tokens, at),
            ";" => return at + 1,
            // The item was a field or a variant.
            "}" => return at,
            _ => at += 1,
        }
    }
}

/// Expands the path or `use` tree at `at`, and advances `at` past it.
fn parse_paths(tokens: &[String], at: &mut usize) -> Vec<Vec<String>> {
    let first = &tokens[*at];
    *at += 1;
    if first == "{" {
        let mut paths = Vec::new();
        loop {
            match &*tokens[*at] {
                "}" => break,
                "," => *at += 1,
                "as" => *at += 2,
                _ => paths.extend(parse_paths(tokens, at)),
            }
        }
        *at += 1;
        return paths;
    }
    if tokens[*at] != "::" {
        return vec![vec![first.clone()]];
    }
    *at += 1;
    let mut paths = parse_paths(tokens, at);
    paths.iter_mut().for_each(|path| path.insert(0, first.clone()));
    paths
}

/// The path from the crate root.
fn resolve(scope: &[String], path: &[String]) -> Vec<String> {
    let mut resolved = scope.to_vec();
    for segment in path {
        match &**segment {
            "crate" => resolved.clear(),
            "super" => _ = resolved.pop(),
            _ => resolved.push(segment.clone()),
        }
    }
    resolved
}

/// The type in the tokens between `impl` and its body. `None`: the block implements a trait.
fn inherent_type(header: &[String]) -> Option<&str> {
    let mut depth = 0;
    let mut name = None;
    for token in header {
        match &**token {
            "<" => depth += 1,
            ">" => depth -= 1,
            "for" if depth == 0 => return None,
            "where" => break,
            token if depth == 0 => name = Some(token),
            _ => {}
        }
    }
    name
}

/// The modules in the map of `lib.rs`, from the top down. They are its indented lines.
fn layers(lib: &str) -> Vec<&str> {
    let entries = lib.lines().filter_map(|line| line.strip_prefix("//!   "));
    entries.filter_map(|entry| entry.split_whitespace().next()).collect()
}

/// The module that each name at the crate root comes from.
fn origins(root: &Source) -> BTreeMap<String, String> {
    let modules = root.declared(&["mod"]).into_iter();
    let mut origins: BTreeMap<_, _> = modules.map(|name| (name.to_owned(), name.to_owned())).collect();
    for at in (0..root.tokens.len()).filter(|at| root.tokens[*at] == "use") {
        for path in parse_paths(&root.tokens, &mut (at + 1)) {
            let path = resolve(&[], &path);
            origins.insert(path[path.len() - 1].clone(), path[0].clone());
        }
    }
    origins
}

fn violations(lib: &str, sources: &[Source]) -> BTreeSet<String> {
    let layers = layers(lib);
    let root = Source::new(Vec::new(), lib);
    let mut listed = layers.clone();
    let mut declared = root.declared(&["mod"]);
    listed.sort_unstable();
    declared.sort_unstable();
    assert_eq!(listed, declared, "the map in lib.rs lists each module once");

    let depth = |module: &str| layers.iter().position(|layer| *layer == module);
    let origins = origins(&root);
    let aliases = root.declared(&["type"]);
    let mut type_depths = BTreeMap::<_, Vec<_>>::new();
    for source in sources {
        for name in source.declared(&["struct", "enum"]) {
            type_depths.entry(name).or_default().push(depth(&source.module[0]));
        }
    }
    let mut violations = BTreeSet::new();
    for source in sources {
        let layer = &source.module[0];
        let module = source.module.join("::");
        for name in source.root_names() {
            match origins.get(&name) {
                Some(origin) if depth(origin) >= depth(layer) => {}
                Some(origin) => _ = violations.insert(format!("{module} uses {name} of {origin}")),
                None if aliases.contains(&&*name) => {}
                None => _ = violations.insert(format!("{module} uses {name}, which lib.rs does not name")),
            }
        }

        // A method that extends a lower module's type can be called without an import.
        for (type_name, method) in source.methods() {
            let depths = type_depths.get(type_name).into_iter().flatten().copied();
            let Some(type_depth) = depths.filter(|other| *other >= depth(layer)).min() else { continue };
            if type_depth == depth(layer) {
                continue;
            }
            for caller in sources {
                let caller_depth = depth(&caller.module[0]);
                if depth(layer) < caller_depth && caller_depth <= type_depth && caller.calls(method) {
                    let caller = caller.module.join("::");
                    violations.insert(format!("{caller} calls {type_name}::{method} of {layer}"));
                }
            }
        }
    }
    violations
}

/// Appends the modules that `parent` declares, and their descendants.
fn load_children(parent: &Source, sources: &mut Vec<Source>) {
    for declaration in parent.tokens.windows(3).filter(|tokens| tokens[0] == "mod" && tokens[2] == ";") {
        let module = [&parent.module[..], &declaration[1..2]].concat();
        let base = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(PathBuf::from_iter(&module));
        let text = std::fs::read_to_string(base.with_extension("rs"))
            .or_else(|_| std::fs::read_to_string(base.join("mod.rs")))
            .expect("a declared module has a file");
        let source = Source::new(module, &text);
        load_children(&source, sources);
        sources.push(source);
    }
}

#[test]
fn no_module_depends_on_a_higher_one() {
    let lib = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/src/lib.rs"));
    let mut sources = Vec::new();
    load_children(&Source::new(Vec::new(), lib), &mut sources);
    let violations = violations(lib, &sources);
    assert!(violations.is_empty(), "upward dependencies, by the map in lib.rs: {violations:#?}");
}

#[test]
fn every_form_of_upward_dependency_is_reported() {
    let count = |low: &str| {
        let lib = "//!   high\n//!   low\nmod high; mod low; pub use high::{High, inner::Inner};";
        let high = "use crate::low::Low; impl Low { pub fn extension(&self) {} }";
        let low = format!("pub struct Low; const QUOTE: char = '\"'; {low}");
        let sources =
            [Source::new(vec!["high".into()], high), Source::new(vec!["low".into(), "child".into()], &low)];
        violations(lib, &sources).len()
    };
    for upward in [
        "use crate::high::High;",
        "use crate::{low::Low, Inner as Renamed};",
        "use crate::*;",
        "use super::super::high;",
        "mod inline { use super::super::super::High; }",
        "fn f<'a>(_: &'a crate::High) {}",
        "fn f(low: Low) { low.extension(); }",
        "#[cfg(test)] mod tests; use crate::High;",
    ] {
        assert_eq!(count(upward), 1, "{upward}");
    }
    for allowed in [
        "use super::high;",
        "mod inline { use super::super::high; }",
        "/// [`crate::High`]\nconst TEXT: &str = \"\\\"crate::High\";",
        "#[cfg(test)] mod tests { use crate::High; }",
    ] {
        assert_eq!(count(allowed), 0, "{allowed}");
    }
}
