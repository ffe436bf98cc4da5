//! Architecture checks on the source tree: module layering and isolation of the state machines.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Returns all Rust files below `directory`.
fn source_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).expect("the directory is readable") {
        let path = entry.expect("the directory entry is readable").path();
        if path.is_dir() {
            files.extend(source_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).expect("the file is readable")
}

/// Returns the identifier at the start of `text`.
fn leading_identifier(text: &str) -> String {
    text.chars()
        .take_while(|c| c.is_alphanumeric() || *c == '_')
        .collect()
}

/// Maps each module of a crate to the other modules that it uses outside of tests. `root_file` is
/// the path of the crate's `lib.rs` or `main.rs` in the repository.
///
/// The graph has one vertex for each top-level module and one for each submodule of `protocol`.
fn module_graph(root_file: &str) -> BTreeMap<String, BTreeSet<String>> {
    let root_file = Path::new(crate::ROOT).join(root_file);
    let root = read(&root_file);
    let src = root_file.parent().expect("the file is in a directory");
    let mut graph: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for path in source_files(src) {
        let relative = path.strip_prefix(src).expect("the file is in src");
        let relative = relative.with_extension("");
        let names: Vec<&str> = relative.iter().filter_map(|name| name.to_str()).collect();
        if is_test_file(&relative) || path == root_file {
            continue;
        }
        let module = match names[..] {
            ["protocol", submodule, _, ..] => submodule,
            _ => names[0],
        };

        // As many steps up as the module is deep also lead to the crate root.
        let depth = names.iter().filter(|name| **name != "mod").count();
        let text = read(&path).replace(&"super::".repeat(depth), "crate::");
        let used = used_modules(&text, &root);
        graph.entry(module.into()).or_default().extend(used);
    }
    let all: BTreeSet<String> = graph.keys().cloned().collect();
    for (module, used) in &mut graph {
        used.retain(|other| other != module && all.contains(other));
    }
    graph
}

/// Returns `true` if the file at `relative`, a path below `src`, holds only tests.
fn is_test_file(relative: &Path) -> bool {
    let path = relative.with_extension("");
    path.iter().any(|name| name == "tests" || name == "vectors")
}

/// Returns the lines of a source file without its comments and its test module.
fn production_lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    let starts_tests = |pair: &[&str]| {
        pair[0] == "#[cfg(test)]" && pair[1].contains("mod ") && pair[1].ends_with('{')
    };
    let end = lines
        .windows(2)
        .position(starts_tests)
        .unwrap_or(lines.len());
    lines.truncate(end);
    lines.retain(|line| !line.trim_start().starts_with("//"));
    lines
}

/// Returns the top-level modules and submodules of `protocol` that the production code of a source
/// file refers to through `crate::` paths. `root` is the text of the crate's root file.
fn used_modules(text: &str, root: &str) -> Vec<String> {
    let code = production_lines(text).join(" ");
    let paths = code.split("crate::").skip(1).flat_map(|rest| {
        let group = rest.strip_prefix('{').and_then(|rest| rest.split_once(';'));
        group.map_or(vec![rest], |(group, _)| group.split(',').collect())
    });

    let mut modules = Vec::new();
    // A trailing comma in a group leaves a piece that starts with its brace.
    for path in paths.map(str::trim_start).filter(|it| !it.starts_with('}')) {
        // Exported macros, whose names start with `__`, can only live at the crate root.
        let name = leading_identifier(path);
        let is_defined = |keyword| !name.is_empty() && root.contains(&format!("{keyword} {name}"));
        assert!(
            is_defined("mod") || is_defined("fn") || name.starts_with("__"),
            "an import from the crate root hides its module: {path:.60}"
        );

        modules.push(match path.strip_prefix("protocol::") {
            Some(rest) if rest.starts_with(char::is_lowercase) => leading_identifier(rest),
            _ => name,
        });
    }
    modules
}

#[test]
fn module_graph_is_acyclic() {
    for (root_file, user, used) in [
        ("src/lib.rs", "node", "link"),
        ("src/lib.rs", "sim", "node"),
        ("crates/interbot-chat/src/lib.rs", "import", "karma"),
        ("crates/interbot-cli/src/main.rs", "doctor", "run"),
    ] {
        let graph = module_graph(root_file);
        assert!(graph[user].contains(used), "{graph:?}");
        assert_acyclic(graph);
    }
}

fn assert_acyclic(mut graph: BTreeMap<String, BTreeSet<String>>) {
    while !graph.is_empty() {
        let leaves: BTreeSet<String> = graph
            .iter()
            .filter(|(_, used)| used.is_empty())
            .map(|(module, _)| module.clone())
            .collect();
        assert!(!leaves.is_empty(), "cyclic dependencies: {graph:#?}");
        graph.retain(|module, _| !leaves.contains(module));
        for used in graph.values_mut() {
            used.retain(|module| !leaves.contains(module));
        }
    }
}

#[test]
fn no_module_imports_from_higher_layer() {
    let protocol = Path::new(crate::ROOT).join("src/protocol");
    let layer = |module: &str| match module {
        "internal" => 6,
        "sim" => 5,
        "client" => 4,
        "node" | "machine" => 3,
        "api" => 2,
        "protocol" => 1,
        _ => u8::from(protocol.join(module).is_dir()),
    };
    assert_eq!(["wire", "membership"].map(layer), [0, 1]);
    for (module, used) in module_graph("src/lib.rs") {
        for other in used {
            assert!(layer(&other) <= layer(&module), "{module} imports {other}");
        }
    }
}

/// Returns the modules among `modules` that the production code in `text` names in a path or
/// renames in an import, however it reaches them.
fn named_modules<'a>(text: &str, modules: &[&'a str]) -> Vec<&'a str> {
    let code = production_lines(text).join(" ");
    let is_named = |module: &&str| {
        code.match_indices(*module).any(|(start, _)| {
            let (before, after) = (&code[..start], &code[start + module.len()..]);
            let is_import = before.trim_end().ends_with([':', '{', ',']);
            !before.ends_with(|c: char| c.is_alphanumeric() || c == '_')
                && (after.starts_with("::") || is_import && after.starts_with(" as "))
        })
    };
    modules.iter().copied().filter(is_named).collect()
}

#[test]
fn named_modules_finds_every_form_of_import() {
    for (text, is_found) in [
        ("use crate::protocol::heads::Heads;", true),
        ("use crate::protocol::{OpenLink, heads::Heads};", true),
        ("use super::super::heads::Heads;", true),
        ("use super::heads;\nfn read(_: &heads::Heads) {}", true),
        ("use super::{\n    heads as gossip,\n};", true),
        ("/// See [`crate::protocol::heads::Heads`].", false),
        ("let heads = relayed_heads::count();", false),
    ] {
        assert_eq!(
            named_modules(text, &["heads"]) == ["heads"],
            is_found,
            "{text}"
        );
    }
}

/// Checks that no state machine uses the types of another, so that only the router connects them.
#[test]
fn state_machines_interact_only_through_router() {
    let protocol = Path::new(crate::ROOT).join("src/protocol");
    let directories: Vec<String> = fs::read_dir(&protocol)
        .expect("the directory is readable")
        .map(|entry| entry.expect("the directory entry is readable"))
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().into_string().expect("the name is UTF-8"))
        .collect();
    let modules: Vec<&str> = directories.iter().map(String::as_str).collect();
    assert!(modules.contains(&"broadcast") && modules.contains(&"heads"));
    let mut violations = Vec::new();
    // The link table is no state machine. It holds the node's links.
    for machine in modules.iter().filter(|module| **module != "link_table") {
        for path in source_files(&protocol.join(machine)) {
            let relative = path.strip_prefix(&protocol).expect("the file is below");
            if is_test_file(relative) {
                continue;
            }
            let mut others = named_modules(&read(&path), &modules);
            others.retain(|other| other != machine);
            if !others.is_empty() {
                violations.push(format!("{} uses {others:?}", relative.display()));
            }
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}
