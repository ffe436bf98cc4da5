//! How the library is built: which module knows which.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Where the library is. Programs below it are crates of their own.
fn library_and_programs() -> (PathBuf, PathBuf) {
    let src = Path::new(crate::ROOT).join("src");
    (src.clone(), src.join("bin"))
}

/// Modules by name, each with those that its files name, tests and comments apart.
fn modules() -> BTreeMap<String, BTreeSet<String>> {
    let (src, programs) = library_and_programs();
    let mut folders = vec![src.clone()];
    let mut modules: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(folder)
            .expect("a folder")
            .map(|entry| entry.expect("an entry").path())
        {
            if path.is_dir() {
                folders.extend((path != programs).then_some(path));
                continue;
            }
            let below = path
                .strip_prefix(&src)
                .expect("it lies there")
                .with_extension("");
            let names: Vec<&str> = below.iter().filter_map(|name| name.to_str()).collect();
            let is_for_tests = names
                .iter()
                .any(|name| matches!(*name, "tests" | "vectors"));
            if path.extension().is_none_or(|it| it != "rs") || is_for_tests || names == ["lib"] {
                continue;
            }
            // What stands below `protocol` is known by its own name.
            let at = usize::from(names[0] == "protocol" && names.len() > 2);
            modules
                .entry(names[at].into())
                .or_default()
                .extend(named(&fs::read_to_string(&path).expect("a text")));
        }
    }
    for (module, others) in &mut modules {
        others.remove(module);
    }
    let all: BTreeSet<String> = modules.keys().cloned().collect();
    modules
        .values_mut()
        .for_each(|others| others.retain(|other| all.contains(other)));
    modules
}

/// The modules behind `crate::`, up to where a file's tests begin.
fn named(text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    let begins_tests =
        |two: &[&str]| two[0] == "#[cfg(test)]" && two[1].contains("mod ") && two[1].ends_with('{');
    let end = lines
        .windows(2)
        .position(begins_tests)
        .unwrap_or(lines.len());
    let lines = lines[..end]
        .iter()
        .filter(|line| !line.trim_start().starts_with("//"));
    let is_part = |letter: char| letter.is_alphanumeric() || letter == '_';
    let behind = |line: &str| -> Vec<String> {
        let paths = line.split("crate::").skip(1);
        let paths = paths.map(|path| {
            path.strip_prefix("protocol::")
                .filter(|it| it.starts_with(char::is_lowercase))
                .unwrap_or(path)
        });
        paths
            .map(|path| path.chars().take_while(|it| is_part(*it)).collect())
            .collect()
    };
    let named: Vec<String> = lines.flat_map(|line| behind(line)).collect();
    assert!(
        named
            .iter()
            .all(|name| name.starts_with(char::is_lowercase)),
        "the root's names hide their modules: {named:?}"
    );
    named
}

#[test]
fn module_graph_is_acyclic() {
    let mut modules = modules();
    assert!(
        modules["node"].contains("link") && modules["lab"].contains("node"),
        "{modules:?}"
    );
    while !modules.is_empty() {
        let free: Vec<String> = modules
            .iter()
            .filter(|(_, others)| others.is_empty())
            .map(|(module, _)| module.clone())
            .collect();
        assert!(!free.is_empty(), "these go in circles: {modules:#?}");
        for module in free {
            modules.remove(&module);
            modules
                .values_mut()
                .for_each(|others| others.retain(|other| *other != module));
        }
    }
}

#[test]
fn no_module_imports_from_higher_layer() {
    let protocol = Path::new(crate::ROOT).join("src/protocol");
    let floor = |module: &str| match module {
        "host" | "lab" => 4,
        "tape" | "trace" => 3,
        "node" => 2,
        "dialect" | "protocol" => 1,
        _ => u8::from(protocol.join(module).is_dir()),
    };
    assert_eq!(["wire", "ledger"].map(floor), [0, 1]);
    for (module, others) in modules() {
        others
            .iter()
            .for_each(|other| assert!(floor(other) <= floor(&module), "{module} imports {other}"));
    }
}

#[test]
fn type_names_are_unique() {
    let mut places: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut folders = vec![Path::new(crate::ROOT).join("src")];
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(folder)
            .expect("a folder")
            .map(|entry| entry.expect("an entry").path())
        {
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|it| it == "rs") {
                for name in types(&fs::read_to_string(&path).expect("a text")) {
                    places
                        .entry(name)
                        .or_default()
                        .push(path.display().to_string());
                }
            }
        }
    }
    assert!(
        places.len() > 700
            && ["Node", "KeyId"]
                .iter()
                .all(|name| places.contains_key(*name)),
        "{}",
        places.len()
    );
    places.retain(|_, places| places.len() > 1);
    // The blocking handle has the name of the async one: a program uses one of them.
    let handles = places.remove("Community").expect("there are two");
    assert!(
        handles.iter().all(|path| path.contains("/host/")) && handles.len() == 2,
        "{handles:?}"
    );
    assert!(places.is_empty(), "{places:#?}");
}

/// The types that a file declares, those of a trait's implementation apart.
fn types(text: &str) -> Vec<String> {
    let name = |text: &str| {
        text.chars()
            .take_while(|letter| letter.is_alphanumeric())
            .collect::<String>()
    };
    let declared = text.lines().filter_map(|line| {
        let is_inner = line.starts_with(' ');
        let line = line.trim_start();
        let line = match line.strip_prefix("pub") {
            Some(rest) if rest.starts_with('(') => rest.split_once(") ")?.1,
            Some(rest) => rest.trim_start(),
            None => line,
        };
        let (kind, rest) = line.split_once(' ')?;
        (["struct", "enum", "trait"].contains(&kind) || kind == "type" && !is_inner)
            .then(|| name(rest))
    });
    // Hashes are declared by a macro, behind their comments and attributes.
    let hashes = text.split("\nhash_id! {\n").skip(1).filter_map(|block| {
        block
            .lines()
            .map(str::trim_start)
            .find(|line| !line.starts_with("//") && !line.starts_with('#'))
            .map(name)
    });
    declared.chain(hashes).collect()
}

#[test]
fn state_machines_interact_only_through_router() {
    let folder = Path::new(crate::ROOT).join("src/node/machines");
    let mut seen = 0;
    for path in fs::read_dir(folder)
        .expect("a folder")
        .map(|entry| entry.expect("an entry").path())
    {
        let own = path
            .file_stem()
            .and_then(|name| name.to_str())
            .expect("a name");
        if matches!(own, "README" | "mod" | "between") {
            continue;
        }
        let text: String = fs::read_to_string(&path)
            .expect("a text")
            .split_whitespace()
            .collect();
        assert!(
            !text.contains("Machines"),
            "{own} takes all machines at once"
        );
        for rest in text.split("self.machines").skip(1) {
            let is_lent =
                matches!(own, "admissions" | "applicant") && rest.starts_with(".ledger.as_deref()");
            assert!(
                rest.starts_with(&format!(".{own}")) || is_lent,
                "{own} names another machine: {rest:.40}"
            );
            seen += 1;
        }
    }
    assert!(seen > 20, "{seen}");
}
