//! Tests that compare the documents with the repository: links, paths, commands, flags and reasons exist.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use clap::Command;

use crate::cli;

struct Document {
    path: PathBuf,
    text: String,
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Every Markdown file, except the changelog: it names commands that no longer exist.
fn documents() -> Vec<Document> {
    let mut open: Vec<PathBuf> = ["docs", "deploy", "e2e"].map(|folder| repository().join(folder)).into();
    let mut paths = vec![repository().join("README.md"), repository().join("CONTRIBUTING.md")];
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(&folder).expect("a readable folder") {
            let path = entry.expect("a readable entry").path();
            match path.extension() {
                _ if path.is_dir() => open.push(path),
                Some(extension) if extension == "md" => paths.push(path),
                _ => {}
            }
        }
    }
    paths.sort();
    let read = |path: PathBuf| Document { text: fs::read_to_string(&path).expect("a readable document"), path };
    paths.into_iter().map(read).collect()
}

/// The text without code blocks, and the lines of the code blocks. A line that is indented, or that follows a backslash,
/// continues the line before.
fn split(text: &str) -> (String, Vec<String>) {
    let (mut prose, mut code, mut fence) = (String::new(), Vec::<String>::new(), None);
    for line in text.lines() {
        let indent = line.len() - line.trim_start().len();
        match fence {
            _ if line.trim_start().starts_with("```") => fence = if fence.is_none() { Some(indent) } else { None },
            None => prose.extend([line, "\n"]),
            Some(margin) => match code.last_mut().filter(|last| indent > margin || last.ends_with('\\')) {
                Some(last) => last.extend([" ", line.trim()]),
                None => code.push(line.trim().to_owned()),
            },
        }
    }
    (prose, code)
}

/// What stands between backquotes.
fn quoted(prose: &str) -> impl Iterator<Item = &str> {
    prose.split('`').skip(1).step_by(2)
}

/// The name by which code hosts link to a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

fn has_anchor(path: &Path, name: &str) -> bool {
    let text = fs::read_to_string(path).unwrap_or_default();
    let (prose, _) = split(&text);
    let mut headings = prose.lines().filter(|line| line.starts_with('#'));
    headings.any(|line| anchor(line.trim_start_matches('#')) == name)
}

fn broken_links(document: &Document) -> Vec<String> {
    let (prose, _) = split(&document.text);
    let links = prose.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(link, _)| link);
    let is_broken = |link: &&str| {
        let (file, name) = link.split_once('#').unwrap_or((link, ""));
        let target = match file {
            "" => document.path.clone(),
            file => document.path.with_file_name(file),
        };
        !link.contains("://") && (!target.exists() || !name.is_empty() && !has_anchor(&target, name))
    };
    links.filter(is_broken).map(str::to_owned).collect()
}

fn missing_paths(document: &Document) -> Vec<String> {
    let (prose, _) = split(&document.text);
    let is_missing = |text: &&str| {
        let tops = ["src/", "docs/", "deploy/", "e2e/", "proto/", "testdata/"];
        let is_path = tops.iter().any(|top| text.starts_with(top)) && !text.contains([' ', '*', '<', '{', '…']);
        is_path && !repository().join(text.trim_end_matches('/')).exists()
    };
    quoted(&prose).filter(is_missing).map(str::to_owned).collect()
}

/// What of a line such as `hanse cluster list|accept [--dir DIR]` the program does not know.
fn unknown(line: &str, program: &Command) -> Vec<String> {
    let Some(rest) = line.strip_prefix("hanse ") else { return Vec::new() };
    let is_name = |word: &str| word.chars().all(|c| c.is_ascii_lowercase() || c == '-') && !word.starts_with('-');
    let ends = |word: &&str| word.starts_with('#') || *word == "kubectl";
    let mut words = rest.split_whitespace().take_while(|word| !ends(word)).peekable();
    let (mut commands, mut unknown) = (vec![program], Vec::new());
    while let Some(word) = words.next_if(|word| commands[0].has_subcommands() && word.split('|').all(is_name)) {
        let find =
            |name: &str| commands.iter().find_map(|command| command.find_subcommand(name)).ok_or(name.to_owned());
        match word.split('|').map(find).collect::<Result<Vec<_>, _>>() {
            Ok(found) => commands = found,
            Err(name) => return vec![name],
        }
    }
    for word in words {
        for flag in word.split("--").skip(1) {
            let name: String = flag.chars().take_while(|c| c.is_ascii_lowercase() || *c == '-').collect();
            let has = |command: &&Command| command.get_arguments().any(|known| known.get_long() == Some(&name));
            if !name.is_empty() && !commands.iter().any(has) {
                unknown.push(format!("--{name}"));
            }
        }
    }
    unknown
}

fn program() -> Command {
    let mut program = cli::definition();
    // Hands global flags down to the commands.
    program.build();
    program
}

/// One line for each document and fault.
fn faults(find: impl Fn(&Document) -> Vec<String>) -> String {
    let of = |document: Document| {
        let name = document.path.strip_prefix(repository()).unwrap_or(&document.path).display().to_string();
        find(&document).into_iter().map(move |fault| format!("\n{name}: {fault}"))
    };
    documents().into_iter().flat_map(of).collect()
}

#[test]
fn links_and_paths_of_the_documents_resolve() {
    let broken = faults(|document| [broken_links(document), missing_paths(document)].concat());
    assert!(broken.is_empty(), "documents name what does not exist:{broken}");
}

#[test]
fn commands_and_flags_of_the_documents_exist() {
    let program = program();
    let unknown = faults(|document| {
        let (prose, code) = split(&document.text);
        let lines = quoted(&prose).map(str::to_owned).chain(code);
        lines
            .flat_map(|line| unknown(&line, &program).into_iter().map(move |word| format!("{word} in {line}")))
            .collect()
    });
    assert!(unknown.is_empty(), "documents name commands or flags that do not exist:{unknown}");
}

#[test]
fn every_reason_of_a_placement_is_documented() {
    let source = fs::read_to_string(repository().join("src/model/placement.rs")).expect("a readable source file");
    let (_, function) = source.split_once("fn reason(").expect("Why::reason");
    let (function, _) = function.split_once("\n    }\n").expect("its end");
    let page = fs::read_to_string(repository().join("docs/reference/placement.md")).expect("a readable document");
    let (_, table) = page.split_once("## Reasons").expect("the table of reasons");
    let missing: Vec<&str> = function.split('"').skip(1).step_by(2).filter(|reason| !table.contains(*reason)).collect();
    assert!(function.contains("=> \"") && missing.is_empty(), "docs/reference/placement.md lacks {missing:?}");
}

#[test]
fn every_known_failure_names_tests_that_exist() {
    let files = ["src", "e2e"].into_iter().flat_map(|folder| super::sources(&repository().join(folder)));
    let source: String = files.map(|path| fs::read_to_string(path).expect("a readable source file")).collect();
    let functions: BTreeSet<&str> = source.split("fn ").filter_map(|rest| rest.split('(').next()).collect();
    let exists = |name: &str| functions.contains(name) || repository().join(format!("testdata/{name}.txt")).exists();
    let page = fs::read_to_string(repository().join("docs/failures.md")).expect("a readable document");
    let rows: Vec<&str> = page.lines().filter(|line| line.starts_with("| ") && !line.ends_with("| tests |")).collect();
    assert!(!rows.is_empty());
    for row in rows {
        let tests: Vec<&str> = quoted(row.rsplit('|').nth(1).unwrap_or_default()).collect();
        assert!(!tests.is_empty(), "docs/failures.md names no test in {row}");
        tests.iter().for_each(|name| assert!(exists(name), "docs/failures.md names {name}, which does not exist"));
    }
}

#[test]
fn unknown_commands_and_flags_are_found() {
    let program = program();
    for (line, expected) in [
        ("hanse hub invite --dir /var/lib/hanse   # --no-flag", vec![]),
        ("hanse cluster list|accept|revoke", vec![]),
        ("hanse bench store [--json] [--peer etcd]", vec![]),
        ("hanse COMMAND --help", vec![]),
        ("hanse hub --join hanse-replica1.… --dir DIR", vec![]),
        ("hanse explain APP [--kubeconfig FILE|--directory DIR]", vec!["--directory"]),
        ("hanse cluster lose eu", vec!["lose"]),
    ] {
        assert_eq!(unknown(line, &program), expected, "{line}");
    }
}

#[test]
fn code_blocks_are_joined_and_anchors_found() {
    let text =
        "# Run a `hub`\n```sh\nhanse hub --dir DIR \\\n  --listen X\n```\n   ```\n   hanse a\n   hanse b\n   ```\n";
    let (prose, code) = split(text);
    assert_eq!((prose.as_str(), code[0].as_str()), ("# Run a `hub`\n", "hanse hub --dir DIR \\ --listen X"));
    assert_eq!(code[1..], ["hanse a", "hanse b"]);
    assert_eq!(anchor(" Run a `hub`"), "run-a-hub");
}
